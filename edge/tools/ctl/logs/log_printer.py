"""Reads several logs concurrently and prints their lines in time order."""

import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from itertools import groupby
from queue import Empty, Full, Queue

from msgspec import Struct, field, structs

from edge.api.nodes import ReplicaRow
from edge.errors import EdgeError
from edge.remote.bodies import DeviceLogsRequest, ReplicaLogsRequest
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.logs.lines import LogLine, LogTarget
from edge.tools.ctl.logs.log_merger import REORDER_DELAY, LogMerger
from edge.tools.ctl.logs.log_reader import LogReader, LogStream, LogUpdate
from edge.tools.ctl.output.exits import ExitCode, exit_code_for
from edge.tools.ctl.remote import call_client

QUEUE_SIZE = 64
"""The size of the print queue. When a slow terminal fills it, reading from devices pauses."""
FLUSH_INTERVAL = 0.05
"""Seconds between checks for buffered log lines that are ready to print."""
POLL_TIMEOUT = 20.0
"""Seconds that one long poll for changes to the replica list may wait."""
RETRY_DELAY = 5.0
REPLICA_WATCH_DELAY = 1.0
"""The longest delay in seconds before watching for new replicas, so that logs come first."""
REPEAT_INTERVAL = 20.0
"""Seconds within which the same problem is not printed again."""
ReplicaRows = tuple[ReplicaRow, ...]


class LogPrinter(Struct, kw_only=True):
    """Reads and prints all logs of one `edgectl logs` command or console page."""

    fleet: Fleet
    request: DeviceLogsRequest
    format_line: Callable[[LogLine], bytes]
    """Formats a line for printing, including the newline."""
    find_targets: Callable[[ReplicaRows], tuple[LogTarget, ...]]
    """Returns the logs to read, given the current replicas."""
    write: Callable[[bytes], None]
    prints_retries: bool = True
    """Whether to report an interrupted log."""
    is_cancelled: Callable[[], bool] = lambda: False
    _has_ended: bool = False
    _updates: Queue[LogUpdate | ReplicaRows] = field(default_factory=lambda: Queue(QUEUE_SIZE))
    _readers: dict[LogTarget, LogReader] = field(default_factory=dict)
    _has_begun: threading.Event = field(default_factory=threading.Event)
    _silenced_until: dict[str, float] = field(default_factory=dict)
    _code: ExitCode = ExitCode.OK

    def run(self, targets: tuple[LogTarget, ...]) -> ExitCode:
        """Print until every log has ended; return the exit code."""
        # Fetch device keys and prompt for the passphrase before any thread starts.
        for target in targets:
            call_client.verify_enrolment(self.fleet, target.node)
        _ = self.fleet.operator_key
        is_alone = len(targets) == 1 and bool(targets[0].slot)
        delay = 0.0 if is_alone else REORDER_DELAY
        merger = LogMerger(started_at=time.monotonic(), awaited=set(targets), delay=delay)
        for target in targets:
            self._start_reader(target, self.request)
        if self.request.follow:
            threading.Thread(target=self._watch, name="replicas", daemon=True).start()
        try:
            while self._readers and not self.is_cancelled():
                self._drain_updates(merger)
                self._print(merger.pop_ready_lines(time.monotonic()))
            self._print(merger.pop_ready_lines(time.monotonic(), is_over=True))
        finally:
            self._has_ended = True
            for log in self._readers.values():
                log.close()
        return self._code

    def _start_reader(self, target: LogTarget, request: DeviceLogsRequest) -> None:
        reader = LogReader(target, request, self._call, self._enqueue)
        self._readers[target] = reader
        threading.Thread(target=reader.run, name="log", daemon=True).start()

    def _call(self, target: LogTarget, request: DeviceLogsRequest) -> LogStream:
        if not target.slot:
            return call_client.open_call(self.fleet, target.node, "logs", request)
        body = ReplicaLogsRequest(slot=target.slot, **structs.asdict(request))
        return call_client.open_call(self.fleet, target.node, "log", body)

    def _watch(self) -> None:
        """Queue the replica list whenever it changes, as replicas move or are added."""
        self._has_begun.wait(REPLICA_WATCH_DELAY)
        hub = self.fleet.new_hub_client()
        etag = ""
        while not self._has_ended:
            try:
                rows, etag = hub.list_replicas_if_changed("", etag, POLL_TIMEOUT if etag else 0.0)
            except EdgeError:
                time.sleep(RETRY_DELAY)
            else:
                if rows is not None:
                    self._enqueue(tuple(rows))
        hub.close()

    def _enqueue(self, update: LogUpdate | ReplicaRows) -> None:
        """Wait for room in the queue, unless it is no longer read."""
        while not self._has_ended:
            with suppress(Full):
                self._updates.put(update, timeout=RETRY_DELAY)
                return

    def _drain_updates(self, merger: LogMerger) -> None:
        """Wait briefly for an update, then handle all that are queued."""
        with suppress(Empty):
            for count in range(QUEUE_SIZE):
                update = self._updates.get(block=count == 0, timeout=FLUSH_INTERVAL)
                self._has_begun.set()
                if isinstance(update, LogUpdate):
                    self._handle_update(update, merger)
                else:
                    self._add_readers(update, merger.started_at)

    def _handle_update(self, update: LogUpdate, merger: LogMerger) -> None:
        merger.add(update.lines, time.monotonic())
        if update.clock is not None:
            merger.set_clock_offset(update.target.node, self.fleet.now() - update.clock)
            merger.mark_source_caught_up(update.target)
        if update.notice:
            if self.prints_retries:
                self._report(update.notice)
            merger.mark_source_caught_up(update.target)
        if update.is_over:
            merger.mark_source_caught_up(update.target)
            del self._readers[update.target]
        if update.end is not None:
            self._report(str(update.end))
            self._code = self._code or exit_code_for(update.end)

    def _report(self, problem: str) -> None:
        """Print a problem once, although each log of an offline device reports it."""
        now = time.monotonic()
        if now >= self._silenced_until.get(problem, 0.0):
            self.fleet.ui.print_message(f"edgectl: {problem}")
        self._silenced_until[problem] = now + REPEAT_INTERVAL

    def _add_readers(self, rows: ReplicaRows, started_at: float) -> None:
        """Start reading new replicas' logs, from the time that this command started."""
        with suppress(EdgeError):  # no replica is left, or the hub is down: retry later
            for target in self.find_targets(rows):
                if target not in self._readers:
                    call_client.verify_enrolment(self.fleet, target.node)
                    since = time.monotonic() - started_at
                    request = structs.replace(self.request, lines=None, since=since)
                    self._start_reader(target, request)

    def _print(self, lines: Iterable[LogLine]) -> None:
        for is_gap, group in groupby(lines, lambda line: line.is_gap):
            if is_gap:
                for line in group:
                    self.fleet.ui.print_message(f"edgectl: {line.text.decode()}")
            else:
                self.write(b"".join(map(self.format_line, group)))
