"""One folder that a collector mounts, with a copy of each log file that it may read.

A copy has the same bytes as its source, so its size is the position at which to resume, and there
is no other state. It only grows and is never renamed: collectors see no log rotation.
"""

import errno
import os
from collections.abc import Mapping
from pathlib import Path

from node.logs.forwarding import rules
from node.logs.forwarding.rules import CopyName
from node.logs.forwarding.watcher import SourceFile
from node.logs.open_file import FILE_FINGERPRINT_BYTES

FILE_MODE = 0o644  # collectors may run as any user; the parent folders are private
CHUNK_BYTES = 1024 * 1024
"""The most that is copied from one file before other files get their turn."""
COMPARED_BYTES = 4096


class CopyFolder:
    """Writes and deletes the copies in one folder. Methods block, and raise `OSError`."""

    def __init__(self, path: Path) -> None:
        self._path = path
        stored = (name for e in path.glob("*") if (name := rules.parse_copy_name(e.name)))
        self._names = dict.fromkeys(sorted(stored))
        """All copies, as an ordered set. The backlog is deleted from the front."""
        self._active: dict[SourceFile, tuple[CopyName, int]] = {}
        """The name and size of the copy of each open source."""

    def has_rotated_unseen(self, newest: SourceFile) -> bool:
        """Return whether there are copies of a log, but none of its newest file."""
        origins = {each.origin for each in self._names if each.log == newest.log}
        return bool(origins and os.fstat(newest.fd).st_size) and _origin(newest) not in origins

    def update(self, source: SourceFile) -> bool:
        """Copy the next chunk of a file; return whether the copy is up to date."""
        size = os.fstat(source.fd).st_size
        if size < FILE_FINGERPRINT_BYTES:
            return True
        if source not in self._active:
            self._active[source] = self._find_or_name_copy(source)
        name, offset = self._active[source]
        if offset < size:
            offset = self._append(name, source)
            self._active[source] = name, offset
        return offset >= size

    def finish(self, source: SourceFile) -> None:
        """Add a file's copy to the end of the backlog: even an old file may have new lines."""
        if source in self._active:
            name, _ = self._active.pop(source)
            self._names[name] = self._names.pop(name, None)

    def revoke(self, limits: Mapping[str, int]) -> None:
        """Delete the copies of all producers but these."""
        self._active = {k: e for k, e in self._active.items() if k.log.producer in limits}
        for name in [each for each in self._names if each.producer not in limits]:
            self._delete(name)

    def prune(self, limits: Mapping[str, int]) -> None:
        """Reduce the finished copies of each producer to its limit in bytes."""
        active = {name for name, _ in self._active.values()}
        finished = [each for each in self._names if each not in active]
        for producer, limit in limits.items():
            sizes = {each: self._size(each) for each in finished if each.producer == producer}
            for name in rules.expired_copies(sizes, limit):
                self._delete(name)

    def _find_or_name_copy(self, source: SourceFile) -> tuple[CopyName, int]:
        producer = source.log.producer
        origin = _origin(source)
        own = [each for each in self._names if each.producer == producer]
        last = max((each for each in own if each.origin == origin), default=None)
        if last and self._is_prefix(last, source):
            return last, self._size(last)
        name = CopyName(producer, max(own).sequence + 1 if own else 1, origin)
        self._names[name] = None
        return name, 0

    def _is_prefix(self, name: CopyName, source: SourceFile) -> bool:
        """Return whether a copy can be continued; a power cut may have cut the source short."""
        size = self._size(name)
        if not size:
            return True
        with (self._path / str(name)).open("rb") as copy:
            start = copy.seek(max(0, size - COMPARED_BYTES))
            return copy.read() == os.pread(source.fd, size - start, start)

    def _append(self, name: CopyName, source: SourceFile) -> int:
        """Extend a copy, and return its new size."""
        space = os.statvfs(self._path)
        if not rules.has_room(space.f_bavail * space.f_frsize, space.f_blocks * space.f_frsize):
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        path = self._path / str(name)
        if not path.exists():
            # A collector may give up on a file that the umask made unreadable for a moment.
            new = self._path / ".new"
            new.touch()
            new.chmod(FILE_MODE)
            new.rename(path)
        with path.open("r+b", buffering=0) as copy:
            offset = copy.seek(0, os.SEEK_END)
            return offset + os.sendfile(copy.fileno(), source.fd, offset, CHUNK_BYTES)

    def _size(self, name: CopyName) -> int:
        try:
            return (self._path / str(name)).stat().st_size
        except FileNotFoundError:
            return 0

    def _delete(self, name: CopyName) -> None:
        """Delete and empty a copy, so that a collector that has it open retains nothing."""
        path = self._path / str(name)
        if path.exists():
            with path.open("r+b") as copy:
                path.unlink()
                copy.truncate()
        self._names.pop(name, None)


def _origin(source: SourceFile) -> str:
    return source.log.origin(os.pread(source.fd, FILE_FINGERPRINT_BYTES, 0))
