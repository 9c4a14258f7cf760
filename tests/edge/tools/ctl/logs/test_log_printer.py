"""The queue between the log readers and the terminal."""

from queue import Queue
from types import SimpleNamespace
from typing import cast

from edge.errors import Unreachable
from edge.remote.bodies import DeviceLogsRequest
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.logs.lines import LogLine, LogTarget
from edge.tools.ctl.logs.log_merger import LogMerger
from edge.tools.ctl.logs.log_printer import QUEUE_SIZE, LogPrinter, ReplicaRows
from edge.tools.ctl.logs.log_reader import LogUpdate
from edge.tools.ctl.remote import call_client


def test_no_line_is_lost_while_readers_keep_the_queue_full() -> None:
    updates: Queue[LogUpdate | ReplicaRows] = Queue()
    printer = LogPrinter(
        fleet=cast("Fleet", None),
        request=DeviceLogsRequest(lines=None, since=None, follow=False),
        format_line=lambda line: line.text,
        find_targets=lambda _: (),
        write=lambda _: None,
        _updates=updates,
    )
    lines = [LogLine(at=at, node="n1", slot="", text=b"line") for at in range(3 * QUEUE_SIZE)]
    for line in lines:
        updates.put(LogUpdate(target=LogTarget("n1"), lines=(line,)))
    merger = LogMerger(started_at=0.0, awaited=set(), delay=0.0)

    while not updates.empty():
        printer._drain_updates(merger)  # noqa: SLF001 - `run` needs a device

    assert list(merger.pop_ready_lines(0.0, is_over=True)) == lines


def test_an_offline_device_is_reported_once_for_all_its_logs(monkeypatch) -> None:
    def refuse(_fleet, node, *_):
        raise Unreachable(f"{node} is not connected")

    monkeypatch.setattr(call_client, "open_call", refuse)
    monkeypatch.setattr(call_client, "verify_enrolment", lambda *_: None)
    messages: list[str] = []
    fleet = SimpleNamespace(operator_key=None, ui=SimpleNamespace(print_message=messages.append))
    printer = LogPrinter(
        fleet=cast("Fleet", fleet),
        request=DeviceLogsRequest(lines=None, since=None, follow=False),
        format_line=lambda line: line.text,
        find_targets=lambda _: (),
        write=lambda _: None,
    )
    targets = (LogTarget(node, f"vet/{e}.1") for node in ("n1", "n2") for e in ("db", "web"))

    assert printer.run(tuple(targets))

    assert len(messages) == 2
