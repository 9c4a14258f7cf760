"""Reading a log stream, and resuming after a lost connection."""

from collections.abc import Iterator

from edge.errors import EdgeError, RequestError, Unreachable
from edge.remote.bodies import DeviceLogsRequest
from edge.tools.ctl.logs.lines import LogTarget
from edge.tools.ctl.logs.log_reader import LogReader, LogUpdate
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from node.logs import messages
from node.logs.messages import EndOfExistingLogs, LogChunk
from tests.support.logs import line

LOST = Unreachable("cannot reach the hub")
REFUSED = CommandExit(ExitCode.NOT_ALLOWED, "n1: beyond the scope")


class FakeDevice:
    """Sends scripted messages for each call; an error ends the call."""

    def __init__(self, *calls: list[bytes | EdgeError]) -> None:
        self.calls = iter(calls)
        self.asked: list[DeviceLogsRequest] = []
        self.now: Iterator[bytes | EdgeError] = iter(())

    def call(self, _: LogTarget, asked: DeviceLogsRequest) -> FakeDevice:
        self.asked.append(asked)
        self.now = iter(next(self.calls))
        return self

    def take(self) -> bytes | None:
        item = next(self.now, None)
        if isinstance(item, EdgeError):
            raise item
        return item

    def close(self) -> None:
        """Do nothing."""


def read_updates(device: FakeDevice, *, follow: bool = True) -> list[LogUpdate]:
    """Return all updates that a reader emits for a device."""
    updates: list[LogUpdate] = []
    asked = DeviceLogsRequest(lines=5, follow=follow)
    LogReader(LogTarget("n1"), asked, device.call, updates.append).run()
    return updates


def encoded_chunk(text: str, mark: str) -> bytes:
    """Return a message with one line, or with the part of one before a ``+``."""
    record = line(1, text)
    if text.endswith("+"):
        record = record.replace(b" F ", b" P ").replace(b"+\n", b"\n")
    return messages.encode(LogChunk(source="abc", mark=mark, packed=messages.compress(record)))


def test_resumes_without_losing_or_repeating_lines():
    device = FakeDevice(
        [encoded_chunk("one", "1"), encoded_chunk("tw+", "2"), LOST], [encoded_chunk("o", "3")]
    )
    updates = read_updates(device)
    assert [each.text for update in updates for each in update.lines] == [b"one", b"two"]
    assert [each.after for each in device.asked] == [{}, {"abc": "2"}]
    assert "retrying" in "".join(each.notice for each in updates)
    assert updates[-1].is_over


def test_does_not_retry_a_rejection():
    (end,) = read_updates(FakeDevice([REFUSED]))
    assert (end.end, end.is_over) == (REFUSED, True)


def test_ends_when_the_hub_no_longer_accepts_the_key():
    removed = RequestError(403, "not-authorised", "support key helpdesk was removed")
    (end,) = read_updates(FakeDevice([removed], []))
    assert (end.end, end.is_over) == (removed, True)


def test_retries_a_login_that_a_restart_of_the_hub_interrupted():
    updates = read_updates(FakeDevice([RequestError(403, "expired", "unknown nonce")], []))
    assert [each.end for each in updates] == [None, None]


def test_does_not_retry_without_follow():
    (end,) = read_updates(FakeDevice([LOST]), follow=False)
    assert end.end is LOST


def test_flushes_a_partial_line_at_the_end():
    updates = read_updates(FakeDevice([encoded_chunk("name?+", "1")]), follow=False)
    assert [each.text for update in updates for each in update.lines] == [b"name?"]


def test_emits_the_device_clock_when_caught_up():
    updates = read_updates(FakeDevice([messages.encode(EndOfExistingLogs(now=9.0))]), follow=False)
    assert [each.clock for each in updates] == [9.0, None]


def test_marks_a_gap_between_its_lines_and_joins_no_line_across_it():
    packed = messages.compress(line(2, "later"))
    gap = messages.encode(LogChunk(source="abc", packed=packed, has_gap=True, missing=37))
    updates = read_updates(FakeDevice([encoded_chunk("cut+", "1"), gap]), follow=False)
    before, mark, after = (each for update in updates for each in update.lines)
    assert (before.text, after.text) == (b"cut", b"later")
    assert mark.is_gap
    assert b"37" in mark.text
    assert before.at <= mark.at <= after.at
