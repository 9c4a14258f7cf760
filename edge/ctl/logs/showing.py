"""Reads several logs concurrently and prints their lines in time order."""

import threading
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from queue import Empty, Queue

from msgspec import Struct, field, structs

from edge.api.nodes import ReplicaRow
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.logs.lines import Line, Target
from edge.ctl.logs.listening import Listening, LogStream, News
from edge.ctl.logs.merging import MOMENT, Merging
from edge.ctl.output import terminal
from edge.ctl.output.exits import Exit, code_of
from edge.ctl.remote import calling
from edge.errors import EdgeError
from edge.remote.bodies import ReadLog, ReadLogs

WAITING_MAX = 64
"""Updates queued for a slow terminal; beyond that, the devices are slowed down."""
TICK = 0.05
"""Seconds between checks for buffered lines that are due."""
POLL = 20.0
"""Seconds of one long poll."""
AGAIN = 5.0
WATCH_AFTER = 1.0
"""Seconds before watching replicas, so that the hub serves the first lines first."""
Rows = tuple[ReplicaRow, ...]


class Showing(Struct, kw_only=True):
    """Reads and prints all logs of one `edgectl logs` command."""

    opened: Fleet
    asked: ReadLogs
    text: Callable[[Line], bytes]
    """Formats a line for printing, including the newline."""
    find: Callable[[Rows], tuple[Target, ...]]
    """Returns the logs to read, given the current replicas."""
    _updates: Queue[News | Rows] = field(default_factory=lambda: Queue(WAITING_MAX))
    _readers: dict[Target, Listening] = field(default_factory=dict)
    _has_begun: threading.Event = field(default_factory=threading.Event)
    _code: Exit = Exit.OK

    def run(self, targets: tuple[Target, ...]) -> Exit:
        """Print until every log has ended; return the exit code."""
        started = time.monotonic()
        # Fetch device keys and prompt for the passphrase before any thread starts.
        for target in targets:
            calling.device(self.opened, target.node)
        _ = self.opened.operator
        is_alone = len(targets) == 1 and bool(targets[0].slot)
        merger = Merging(
            begun_at=started,
            awaited=set(targets),
            moment=0.0 if is_alone else MOMENT,
        )
        for target in targets:
            self._start_reader(target, self.asked)
        if self.asked.follow:
            threading.Thread(target=self._watch, name="replicas", daemon=True).start()
        try:
            while self._readers:
                self._drain_updates(merger)
                self._print(merger.take(time.monotonic()))
            self._print(merger.take(time.monotonic(), is_over=True))
        finally:
            for log in self._readers.values():
                log.close()
        return self._code

    def _start_reader(self, target: Target, request: ReadLogs) -> None:
        reader = Listening(target, request, self._call, self._updates.put)
        self._readers[target] = reader
        threading.Thread(target=reader.run, name="log", daemon=True).start()

    def _call(self, target: Target, request: ReadLogs) -> LogStream:
        if not target.slot:
            return calling.call(self.opened, target.node, "logs", request)
        fields = structs.asdict(request)
        body = ReadLog(slot=target.slot, **fields)
        return calling.call(self.opened, target.node, "log", body)

    def _watch(self) -> None:
        """Queue the replica list whenever it changes, as replicas move or are added."""
        self._has_begun.wait(WATCH_AFTER)
        hub, etag = self.opened.another_hub(), ""
        while True:
            try:
                rows, etag = hub.replicas_since("", etag, POLL if etag else 0.0)
            except EdgeError:
                time.sleep(AGAIN)
            else:
                if rows is not None:
                    self._updates.put(tuple(rows))

    def _drain_updates(self, merger: Merging) -> None:
        """Wait briefly for an update, then handle all that are queued."""
        with suppress(Empty):
            update = self._updates.get(timeout=TICK)
            self._has_begun.set()
            for _ in range(WAITING_MAX):
                if isinstance(update, News):
                    self._handle_update(update, merger)
                else:
                    self._add_readers(update, merger.begun_at)
                update = self._updates.get_nowait()

    def _handle_update(self, update: News, merger: Merging) -> None:
        merger.add(update.lines, time.monotonic())
        if update.clock is not None:
            merger.set_clock(update.target.node, self.opened.now() - update.clock)
            merger.has_all(update.target)
        if update.remark:
            terminal.tell(f"edgectl: {update.remark}")
            merger.has_all(update.target)
        if update.is_over:
            merger.has_all(update.target)
            del self._readers[update.target]
        if update.end is not None:
            terminal.tell(f"edgectl: {update.end}")
            self._code = self._code or code_of(update.end)

    def _add_readers(self, rows: Rows, started_at: float) -> None:
        """Start reading new replicas' logs, from the time that this command started."""
        with suppress(EdgeError):  # no replica is left, or the hub is down: retry later
            for target in self.find(rows):
                if target not in self._readers:
                    calling.device(self.opened, target.node)
                    since = time.monotonic() - started_at
                    self._start_reader(
                        target, structs.replace(self.asked, lines=None, since=since)
                    )

    def _print(self, lines: Iterable[Line]) -> None:
        if content := b"".join(map(self.text, lines)):
            terminal.write(content)
