"""Finds the logs on this device: those of its containers, and its event log.

It uses the daemon's last container list and reads the files directly, so logs stay
readable while Podman hangs or is busy.
"""

from collections.abc import Callable, Iterable
from functools import partial
from itertools import takewhile
from pathlib import Path

from msgspec import Struct

from node.containers.log_config import LogLocations
from node.containers.log_counter import LogFileCounter
from node.containers.podman_api import run_in_thread
from node.containers.replica import Container
from node.containers.runtime import Runtime
from node.device.event import Event
from node.device.journal import Journal
from node.logs import log_file, records
from node.logs.log_file import RotatingLogReader
from node.logs.messages import DEVICE_LOG_NAME
from node.logs.records import NANOS_PER_SECOND

PODMAN_LOG_PATH = "userdata/ctr.log"
"""The default path of a container's log, relative to Podman's folder for that container."""
SHORT_CONTAINER_ID_LENGTH = 12


class EventLogReader:
    """Reads the device's event journal as if it were a container log."""

    def __init__(self, journal: Journal) -> None:
        self.has_gap = False
        self.missing = 0
        """The number of events that the journal dropped before the last `read`."""
        self._journal = journal
        self._position = journal.events[0].seq - 1 if journal.events else journal.last_seq
        self._end: int | None = None

    @property
    def cursor(self) -> str:
        """Return the sequence number of the last event read."""
        return str(self._position)

    def check_rotation(self) -> None:
        """Do nothing: the journal does not rotate under a reader."""

    def close(self) -> None:
        """Do nothing: no files are open."""

    def resume_from_cursor(self, mark: str) -> None:
        """Resume reading events after a saved cursor."""
        self._position = int(mark) if mark.isdecimal() else 0

    def skip_to_last(self, lines: int) -> None:
        """Seek to the last ``lines`` events."""
        self._position = max(self._position, self._journal.last_seq - lines)

    def skip_before(self, at: int) -> None:
        """Seek to the first event at ``at`` (nanoseconds) or later."""
        old = takewhile(lambda each: each.at * NANOS_PER_SECOND < at, self._journal.events)
        self._position = max([self._position, *(each.seq for each in old)])

    def stop_at_current_end(self) -> None:
        """Stop reading at the newest current event."""
        self._end = self._journal.last_seq

    def read(self) -> bytes:
        """Return the next events as log records, or b"" if there are none yet."""
        if self._position >= self._journal.last_seq:
            return b""
        newer = [e for e in self._journal.events if self._is_next(e)]
        if newer:
            self.missing = newer[0].seq - self._position - 1
            self.has_gap = self.missing > 0
        self._position = max([self._position, *(each.seq for each in newer)])
        return b"".join(records.format_record(each.at, _format_event(each)) for each in newer)

    def _is_next(self, event: Event) -> bool:
        return event.seq > self._position and (self._end is None or event.seq <= self._end)


def _format_event(event: Event) -> str:
    """Format an event as a single line, even if its text has line breaks."""
    words = " ".join(filter(None, (event.kind, event.subject, event.text)))
    return words.replace("\n", " ")


LogReader = RotatingLogReader | EventLogReader
"""A seekable reader of a container's log or of the device's event log."""


class LogSource(Struct, frozen=True, kw_only=True):
    """An available log, and the function that opens it."""

    name: str
    slot: str
    open: Callable[[], LogReader]


class LogCatalog(Struct, frozen=True, kw_only=True):
    """Locates the logs of this device."""

    containers: Callable[[], Iterable[Container]]
    """Returns the last observed containers."""
    journal: Journal
    store: Path
    """The folder in which Podman keeps containers."""
    folders: LogLocations
    counter: LogFileCounter

    def find(self, slot: str = "") -> tuple[LogSource, ...]:
        """Return the logs of one replica's containers, or all logs."""
        if slot:
            matching = [each for each in self.containers() if each.slot == slot]
            return tuple(filter(None, map(self._source, matching)))
        own = LogSource(name=DEVICE_LOG_NAME, slot="", open=lambda: EventLogReader(self.journal))
        return (own, *filter(None, map(self._source, self.containers())))

    def has_log(self, name: str) -> bool:
        """Return whether a log still exists, even if its container has not been observed yet."""
        return log_file.find_path(self.folders, name) is not None

    def _source(self, container: Container) -> LogSource | None:
        if path := log_file.find_path(self.folders, container.name):
            return self._file_source(container, container.name, path)
        # An earlier release left the log where Podman keeps the container.
        for path in self.store.glob(f"*-containers/{container.id}/{PODMAN_LOG_PATH}"):
            return self._file_source(container, container.id[:SHORT_CONTAINER_ID_LENGTH], path)
        return None

    def _file_source(self, container: Container, name: str, path: Path) -> LogSource:
        opener = partial(RotatingLogReader, path, self.counter)
        return LogSource(name=name, slot=container.slot, open=opener)


async def read_tail(
    runtime: Runtime, folders: LogLocations, container: Container, lines: int
) -> bytes:
    """Return the last lines of a container's log, read directly from its file.

    Podman's API is used only if there is no such file, as for a container that an earlier release
    created. That API returns the fragments of a long line in reverse order.
    """
    if path := log_file.find_path(folders, container.name):
        return await run_in_thread(log_file.read_last_lines, path, lines)
    return await runtime.log(container.id, lines=lines)
