"""Streams the logs that an operator requested, reading the sources round-robin.

A source that never stops writing cannot starve the others. Files with unsent lines stay
open while the link to the operator is congested (`node.logs.log_file`).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

from edge.remote.bodies import ReadLog, ReadLogs
from node.logs import messages
from node.logs.messages import LogPiece, Pause
from node.logs.records import BILLION
from node.logs.shelf import Log, LogSource, Shelf

LOOK_EVERY = 0.1
"""Seconds between checks for new lines in follow mode."""
Clock = Callable[[], float]
Send = Callable[[bytes], Awaitable[None]]


async def serve(request: ReadLogs, catalog: Shelf, clock: Clock, send: Send) -> None:
    """Send the requested logs; in follow mode, until cancelled."""
    session = LogReading(request, catalog, clock())
    try:
        async with asyncio.TaskGroup() as group:
            watching = group.create_task(_watch(session))
            await _stream(session, clock, send)
            watching.cancel()
    finally:
        session.close()


async def _stream(session: "LogReading", clock: Clock, send: Send) -> None:
    has_caught_up = False
    while True:
        has_read = False
        for chunk in session.turn():
            await send(messages.encode(chunk))
            await asyncio.sleep(0)  # a chatty log must not block the daemon
            has_read = True
        if has_read:
            continue
        if not has_caught_up:
            await send(messages.encode(Pause(now=clock())))
            has_caught_up = True
        if not session.is_followed:
            return
        await asyncio.sleep(LOOK_EVERY)


async def _watch(session: "LogReading") -> None:
    while session.is_followed:
        await asyncio.sleep(LOOK_EVERY)
        session.look()


class LogReading:
    """The logs of one request, with the read position of each."""

    def __init__(self, request: ReadLogs, catalog: Shelf, now: float) -> None:
        """Open the logs at the requested start position."""
        self._request = request
        self._slot = request.slot if isinstance(request, ReadLog) else ""
        self._catalog = catalog
        self._logs: dict[str, tuple[LogSource, Log]] = {}
        self._present: frozenset[str] = frozenset()
        """The sources that existed at the last refresh."""
        self._closed_cursors: dict[str, str] = {}
        """Vanished source → its cursor, in case it comes back."""
        self._unannounced: set[str] = set()
        """Sources for which no chunk has been sent yet."""
        for source, log in self._open_new():
            self._seek_to_start(source, log, now)

    @property
    def is_followed(self) -> bool:
        """Return whether new lines are streamed as they are written."""
        return self._request.follow

    def look(self) -> None:
        """Open rotated files and the logs of newly started containers."""
        self._open_new()
        for _, log in self._logs.values():
            log.look()

    def turn(self) -> Iterator[LogPiece]:
        """Yield the next chunk of each source that has one."""
        for source, log in list(self._logs.values()):
            content = log.read()
            if not content and source.name not in self._present:
                self._close_finished(source, log)
            if content or log.has_gap or source.name in self._unannounced:
                self._unannounced.discard(source.name)
                yield LogPiece(
                    source=source.name,
                    slot=source.slot,
                    mark=log.mark,
                    packed=messages.packed(content),
                    has_gap=log.has_gap,
                )
                log.has_gap = False

    def close(self) -> None:
        """Close all files."""
        for _, log in self._logs.values():
            log.close()
        self._logs.clear()

    def _open_new(self) -> list[tuple[LogSource, Log]]:
        """Open and return the sources that are new."""
        sources = self._catalog.find(self._slot)
        newer = [(e, e.open()) for e in sources if e.name not in self._logs]
        self._present = frozenset(each.name for each in sources)
        for source, log in newer:
            if mark := self._closed_cursors.pop(source.name, ""):
                log.resume(mark)
        self._logs |= {source.name: (source, log) for source, log in newer}
        self._unannounced.update(source.name for source, _ in newer)
        return newer

    def _close_finished(self, source: LogSource, log: Log) -> None:
        """Close a fully read log whose container is gone."""
        self._closed_cursors[source.name] = log.mark
        log.close()
        del self._logs[source.name]

    def _seek_to_start(self, source: LogSource, log: Log, now: float) -> None:
        """Seek to the requested start; on resume, a new source is read in full."""
        if self._request.after:
            if mark := self._request.after.get(source.name):
                log.resume(mark)
        else:
            if self._request.lines is not None:
                log.skip_to_last(self._request.lines)
            if self._request.since is not None:
                log.skip_before(int((now - self._request.since) * BILLION))
        if not self._request.follow:
            log.end_here()
