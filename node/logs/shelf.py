"""Finds the logs on this device: of its containers, and its own.

Containers are those of the daemon's last look, and their files are read themselves, so
that a Podman which hangs or is busy keeps nobody from reading why.
"""

from collections.abc import Callable, Iterable
from itertools import takewhile
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from node.containers.logs import log_config
from node.containers.logs.log_config import Folders
from node.containers.replica import Container
from node.device.journal import Event, Journal
from node.logs import records
from node.logs.log_file import LogFile
from node.logs.messages import OWN
from node.logs.records import BILLION

THEIRS = "userdata/ctr.log"
"""A container's log in the folder that Podman has for it."""
ID_DIGITS = 12


class OwnLog:
    """The device's events, from one on."""

    def __init__(self, journal: Journal) -> None:
        """Begin with the oldest that is kept."""
        self.has_gap = False
        self._journal = journal
        self._read = 0
        self._end: int | None = None

    @property
    def mark(self) -> str:
        """Return the number of the last event that was read."""
        return str(self._read)

    def look(self) -> None:
        """Nothing is thrown away while it is read."""

    def close(self) -> None:
        """Nothing is open."""

    def resume(self, mark: str) -> None:
        """Go on behind a mark."""
        self._read = int(mark) if mark.isdecimal() else 0

    def skip_to_last(self, lines: int) -> None:
        """Go on with the last so many events."""
        self._read = max(self._read, self._journal.newest - lines)

    def skip_before(self, at: int) -> None:
        """Go on with the first event of that time or later."""
        old = takewhile(lambda each: each.at * BILLION < at, self._journal.events)
        self._read = max([self._read, *(each.seq for each in old)])

    def end_here(self) -> None:
        """Have reading end with what is there now."""
        self._end = self._journal.newest

    def read(self) -> bytes:
        """Return the next events, b"" where there are none yet."""
        if self._read >= self._journal.newest:
            return b""
        newer = [e for e in self._journal.events if self._is_next(e)]
        self._read = max([self._read, *(each.seq for each in newer)])
        return b"".join(records.written(each.at, _said(each)) for each in newer)

    def _is_next(self, event: Event) -> bool:
        return event.seq > self._read and (self._end is None or event.seq <= self._end)


def _said(event: Event) -> str:
    """Return an event as one line, whoever wrote its words."""
    words = " ".join(filter(None, (event.kind, event.subject, event.text)))
    return words.replace("\n", " ")


class Log(Protocol):
    """What can be read on: a container's log, or the device's own."""

    has_gap: bool

    @property
    def mark(self) -> str:
        """Return the place up to which it was read."""

    def look(self) -> None:
        """Hold what would be thrown away before it is read."""

    def close(self) -> None:
        """Let go of everything."""

    def resume(self, mark: str) -> None:
        """Go on behind a mark."""

    def skip_to_last(self, lines: int) -> None:
        """Go on with the last so many lines."""

    def skip_before(self, at: int) -> None:
        """Go on with the first line of that time (nanoseconds) or later."""

    def end_here(self) -> None:
        """Have reading end with what is there now."""

    def read(self) -> bytes:
        """Return the next records, b"" where there are none yet."""


class LogSource(Struct, frozen=True, kw_only=True):
    """A log that is there."""

    name: str
    slot: str
    open: Callable[[], Log]


class Shelf(Struct, frozen=True, kw_only=True):
    """Where the logs of this device are."""

    containers: Callable[[], Iterable[Container]]
    """Returns what runs here, by the last look."""
    journal: Journal
    store: Path
    """The folder in which Podman keeps containers."""
    folders: Folders

    def find(self, slot: str = "") -> tuple[LogSource, ...]:
        """Return the logs of a replica's containers, or all there are."""
        if slot:
            here = [each for each in self.containers() if each.slot == slot]
            return tuple(filter(None, map(self._source, here)))
        own = LogSource(name=OWN, slot="", open=lambda: OwnLog(self.journal))
        return (own, *filter(None, map(self._source, self.containers())))

    def _source(self, container: Container) -> LogSource | None:
        # One that is made anew under its name writes on in the same file.
        for folder in map(Path, self.folders):
            for path in folder.glob(log_config.pattern(container.name)):
                return _of(container, container.name, path)
        # An earlier release left the log where Podman keeps the container.
        for path in self.store.glob(f"*-containers/{container.id}/{THEIRS}"):
            return _of(container, container.id[:ID_DIGITS], path)
        return None


def _of(container: Container, name: str, path: Path) -> LogSource:
    return LogSource(name=name, slot=container.slot, open=lambda: LogFile(path))
