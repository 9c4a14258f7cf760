"""Counts the files that conmon starts for each log, which shows whether one was deleted unread.

conmon neither numbers its files nor its lines, and a burst can fill a file within a millisecond.
"""

import os
import weakref
from contextlib import suppress
from pathlib import Path

from edge.util import inotify
from node.containers.log_config import PREVIOUS_SUFFIX, SUFFIX

WATCHED_EVENTS = inotify.IN_CREATE | inotify.IN_MOVED_TO | inotify.IN_DELETE
UNKNOWN_STEP = 2
"""Added to a count if events may have been lost, so that the next file follows a gap."""


class LogFileCounter:
    """Numbers each log's files, from when its folder is first watched. Not thread-safe."""

    def __init__(self) -> None:
        self._queue: int | None = None
        self._counts: dict[tuple[int, str], int] = {}
        """(watch ID, file name) → how many files have had that name."""
        self.kept: dict[Path, int] = {}
        """Log → the number of the newest file that `node.containers.log_rotation` has kept."""

    def watch(self, folder: Path) -> int:
        """Start to count in a folder, and return the watch's ID; 0 if inotify fails."""
        with suppress(OSError):
            if self._queue is None:
                self._queue = inotify.open_queue()
                weakref.finalize(self, os.close, self._queue)
            return inotify.watch(self._queue, folder, WATCHED_EVENTS)
        return 0

    def count(self, log: Path) -> int:
        """Return the number of a log's current file."""
        watch_id = self.watch(log.parent)
        self._read_events()
        key = (watch_id, log.name)
        self._counts[key] = self._counts.get(key, 0) + (0 if watch_id else UNKNOWN_STEP)
        return self._counts[key]

    def _read_events(self) -> None:
        if self._queue is None:
            return
        for watch_id, mask, name in inotify.read_events(self._queue):
            if mask & inotify.IN_Q_OVERFLOW:
                self._counts = {key: count + UNKNOWN_STEP for key, count in self._counts.items()}
            elif mask & inotify.IN_DELETE:  # with its container
                self._counts.pop((watch_id, name.removesuffix(PREVIOUS_SUFFIX)), None)
            elif name.endswith(SUFFIX):
                self._counts[watch_id, name] = self._counts.get((watch_id, name), 0) + 1
