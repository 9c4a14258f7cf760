"""Linux's notifications about the files in a folder; see inotify(7)."""

import os
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from edge.util import syscalls

IN_MOVED_TO = 0x80
IN_CREATE = 0x100
IN_DELETE = 0x200
IN_Q_OVERFLOW = 0x4000
EVENT_HEADER = struct.Struct("iIII")  # watch, mask, cookie, length of the name
EVENT_BUFFER_BYTES = 16 * 1024


def open_queue() -> int:
    """Return the descriptor of a new, non-blocking queue of events."""
    return syscalls.call_libc("inotify_init1", os.O_NONBLOCK | os.O_CLOEXEC)


def watch(fd: int, folder: Path, mask: int) -> int:
    """Watch a folder, and return the ID of the watch. Repeating the call returns the same ID."""
    return syscalls.call_libc("inotify_add_watch", fd, bytes(folder), mask)


def read_events(fd: int) -> Iterator[tuple[int, int, str]]:
    """Yield the watch's ID, the mask and the file name of each queued event."""
    with suppress(BlockingIOError):
        while events := os.read(fd, EVENT_BUFFER_BYTES):
            end = 0
            while end < len(events):
                watch_id, mask, _, length = EVENT_HEADER.unpack_from(events, end)
                start = end + EVENT_HEADER.size
                end = start + length
                yield watch_id, mask, os.fsdecode(events[start:end].rstrip(b"\0"))
