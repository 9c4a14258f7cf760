"""Streams the logs that an operator requested, reading the sources round-robin.

A source that never stops writing cannot starve the others. Files with unsent lines stay
open while the link to the operator is congested (`node.logs.log_file`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

from edge.remote.bodies import DeviceLogsRequest, ReplicaLogsRequest
from node.logs import messages
from node.logs.messages import EndOfExistingLogs, LogChunk
from node.logs.records import NANOS_PER_SECOND
from node.logs.sources import LogCatalog, LogReader, LogSource

POLL_INTERVAL = 0.1
"""Seconds between checks for new lines in follow mode."""
FINISHED_PREFIX = "finished "
"""Precedes the cursor of a log that was read to its end, after its container had gone."""
type Clock = Callable[[], float]
type SendBytes = Callable[[bytes], Awaitable[None]]


async def stream_logs(
    request: DeviceLogsRequest, catalog: LogCatalog, clock: Clock, send: SendBytes
) -> None:
    """Send the requested logs; in follow mode, until cancelled."""
    session = LogSession(request, catalog, clock())
    try:
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(_watch(session))
            await _stream(session, clock, send)
            watching.cancel()
    finally:
        session.close()


async def _stream(session: LogSession, clock: Clock, send: SendBytes) -> None:
    has_caught_up = False
    while True:
        has_read = False
        for chunk in session.next_chunks():
            await send(messages.encode(chunk))
            await asyncio.sleep(0)  # a chatty log must not block the daemon
            has_read = True
        if has_read:
            continue
        if not has_caught_up:
            await send(messages.encode(EndOfExistingLogs(now=clock())))
            has_caught_up = True
        if not session.request.follow:
            return
        await asyncio.sleep(POLL_INTERVAL)


async def _watch(session: LogSession) -> None:
    while session.request.follow:
        await asyncio.sleep(POLL_INTERVAL)
        session.open_new_log_files()


class LogSession:
    """The state of one `edgectl logs` request: its open logs and their read positions."""

    def __init__(self, request: DeviceLogsRequest, catalog: LogCatalog, now: float) -> None:
        """Open the logs at the requested start position."""
        self.request = request
        self._slot = request.slot if isinstance(request, ReplicaLogsRequest) else ""
        self._catalog = catalog
        self._logs: dict[str, tuple[LogSource, LogReader]] = {}
        self._present: frozenset[str] = frozenset()
        """The names of the logs that existed at the last check."""
        self._closed_cursors = {
            name: mark.removeprefix(FINISHED_PREFIX) for name, mark in request.after.items()
        }
        """Log name → last read position, for closed logs whose container may be recreated."""
        self._unannounced: set[str] = set()
        """The names of the logs for which nothing has been sent to the client yet."""
        for _, log in self._open_new(is_continuation=bool(request.after)):
            self._seek_to_start(log, now)
        self._deleted = [
            name
            for name, mark in request.after.items()
            if name not in self._present and not catalog.has_log(name)
            if not mark.startswith(FINISHED_PREFIX)
        ]
        """The logs that were deleted with their containers while the client was disconnected."""

    def open_new_log_files(self) -> None:
        """Open rotated files and the logs of newly started containers."""
        self._open_new(is_continuation=True)
        for _, log in self._logs.values():
            log.check_rotation()

    def next_chunks(self) -> Iterator[LogChunk]:
        """Yield the next batch of records from each log that has unread records."""
        while self._deleted:
            name = self._deleted.pop()
            yield LogChunk(source=name, slot=self._slot, mark=FINISHED_PREFIX, has_gap=True)
        for source, log in list(self._logs.values()):
            content = log.read()
            mark = log.cursor
            is_finished = not content and source.name not in self._present
            if is_finished:
                self._close_finished(source, log)
                mark = FINISHED_PREFIX + mark
            if content or is_finished or log.has_gap or source.name in self._unannounced:
                self._unannounced.discard(source.name)
                chunk = LogChunk(
                    source=source.name,
                    slot=source.slot,
                    mark=mark,
                    packed=messages.compress(content),
                    has_gap=log.has_gap,
                    missing=log.missing,
                )
                log.has_gap = False  # first: another gap may open while this chunk is sent
                yield chunk

    def close(self) -> None:
        """Close all files."""
        for _, log in self._logs.values():
            log.close()
        self._logs.clear()

    def _open_new(self, *, is_continuation: bool) -> list[tuple[LogSource, LogReader]]:
        """Open the logs that have appeared since the last check, and return them."""
        sources = self._catalog.find(self._slot)
        newer = [(e, e.open()) for e in sources if e.name not in self._logs]
        self._present = frozenset(each.name for each in sources)
        for source, log in newer:
            if mark := self._closed_cursors.pop(source.name, ""):
                log.resume_from_cursor(mark)
            elif is_continuation:
                log.skip_before(0)  # marks the first lines if they are already lost
        self._logs |= {source.name: (source, log) for source, log in newer}
        self._unannounced.update(source.name for source, _ in newer)
        return newer

    def _close_finished(self, source: LogSource, log: LogReader) -> None:
        """Close a fully read log whose container is gone."""
        self._closed_cursors[source.name] = log.cursor
        log.close()
        del self._logs[source.name]

    def _seek_to_start(self, log: LogReader, now: float) -> None:
        """Seek a log to the requested start; after a reconnect, a new log is read in full."""
        if not self.request.after:
            if self.request.lines is not None:
                log.skip_to_last(self.request.lines)
            if self.request.since is not None:
                log.skip_before(int((now - self.request.since) * NANOS_PER_SECOND))
        if not self.request.follow:
            log.stop_at_current_end()
