"""Tracks which containers are created while Podman lists the containers.

A container may replace one of the same name. A listing from that time can show the old container,
or neither, so it must not decide whether the files and the address of that name are still needed.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import Lock


class CreationTracker:
    """Creations run in the event loop, and listings in threads."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._creating: list[str] = []
        self._listings: dict[object, set[str]] = {}

    @contextmanager
    def creating(self, name: str) -> Iterator[None]:
        """Note that a container's files are prepared, and the container is created."""
        with self._lock:
            self._creating.append(name)
            for names in self._listings.values():
                names.add(name)
        try:
            yield
        finally:
            with self._lock:
                self._creating.remove(name)

    @contextmanager
    def listing(self) -> Iterator[set[str]]:
        """Yield a set that collects the names whose creation overlaps with this block."""
        key = object()
        with self._lock:
            self._listings[key] = names = set(self._creating)
        try:
            yield names
        finally:
            with self._lock:
                del self._listings[key]
