"""Opens the files of container logs as they appear, and notices those that it missed.

conmon deletes a full file at once, so polling would lose lines in a burst. An open file stays
readable after that.
"""

import os
from collections import Counter
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.util import inotify
from node.containers.log_config import CURRENT_SUFFIX, PREVIOUS_SUFFIX
from node.containers.log_rotation import FOLDER_MODE
from node.logs.forwarding import rules
from node.logs.forwarding.rules import LogName


class SourceFile(Struct, frozen=True):
    """One open file of a container's log."""

    log: LogName
    fd: int
    inode: int

    @property
    def is_deleted(self) -> bool:
        return os.fstat(self.fd).st_nlink == 0


class LogWatcher:
    """Watches one folder of container logs. `fd` is readable when a file has appeared."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
        self.fd = _watch_new_files(folder)
        self.files: dict[int, SourceFile] = {}
        """The open files by inode number, oldest first."""
        self._folder = folder
        self._opened_early: Counter[LogName] = Counter()
        """Files that the last scan opened before it had read their events."""

    def scan(self, producers: Collection[str]) -> set[str]:
        """Open the producers' new files; return the producers that had a file deleted unread."""
        created = self._read_events() - self._opened_early
        opened: Counter[LogName] = Counter()
        paths = self._folder.iterdir()
        names = {e.name.removesuffix(PREVIOUS_SUFFIX).removesuffix(CURRENT_SUFFIX) for e in paths}
        for name in sorted(names):
            if (log := rules.parse_log_name(name)) and log.producer in producers:
                for suffix in (PREVIOUS_SUFFIX, CURRENT_SUFFIX, ""):
                    with suppress(FileNotFoundError):
                        opened[log] += self._open(log, f"{name}{suffix}")
        self._opened_early = opened - created
        return {log.producer for log in created - opened if log.producer in producers}

    def release(self, file: SourceFile) -> None:
        os.close(self.files.pop(file.inode).fd)

    def close(self) -> None:
        for file in list(self.files.values()):
            self.release(file)
        os.close(self.fd)

    def _open(self, log: LogName, name: str) -> bool:
        """Open a file unless it is open already; return whether it is new."""
        fd = os.open(f"{self._folder}/{name}", os.O_RDONLY)
        inode = os.fstat(fd).st_ino
        if inode in self.files:
            os.close(fd)
            return False
        self.files[inode] = SourceFile(log, fd, inode)
        return True

    def _read_events(self) -> Counter[LogName]:
        """Return how many files each log has started since the last call."""
        created: Counter[LogName] = Counter()
        for _, _, name in inotify.read_events(self.fd):
            if log := rules.parse_log_name(name):
                created[log] += 1
        return created


def _watch_new_files(folder: Path) -> int:
    fd = None
    try:
        fd = inotify.open_queue()
        inotify.watch(fd, folder, inotify.IN_CREATE | inotify.IN_MOVED_TO)
    except OSError as error:
        if fd is not None:
            os.close(fd)
        raise OSError(error.errno, f"{error.strerror}; raise the fs.inotify limits") from error
    return fd
