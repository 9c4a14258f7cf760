"""Rotates container logs, and removes the logs of deleted containers.

The current file gets a second hard link, so its content survives when conmon discards
it; nothing is copied. conmon counts bytes from its own start, so this module also
bounds the log of a crash-looping container.
"""

import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from node.containers import log_config
from node.containers.log_config import CURRENT_SUFFIX, PREVIOUS_SUFFIX, SUFFIX, LogLocations
from node.containers.log_counter import LogFileCounter

FOLDER_MODE = 0o700
COLLECTOR_FOLDER_MODE = 0o755  # a collector may run as any user
CONTINUED_MODE = 0o400
"""Marks a previous file that the next kept file follows without a gap."""


class LogRotator:
    """Rotates and prunes the log files, which are named after their containers."""

    def __init__(self, folders: LogLocations) -> None:
        self._folders = tuple(map(Path, folders))
        self._known: frozenset[str] | None = None
        self.counter = LogFileCounter()

    def start_counting(self) -> None:
        """Count the files of new logs from their first. Call it before creating a container."""
        for folder in self._folders:
            self.counter.watch(folder)

    def prune(self, containers: Iterable[str]) -> None:
        """Remove the logs of containers that no longer exist.

        Call it before starting any container. A container created after ``containers`` was listed
        keeps its log.
        """
        existing = frozenset(containers)
        if self._known is None:
            for folder in self._folders:
                with suppress(OSError):  # the container's start will report the error
                    folder.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
            self._known = frozenset(log_config.parse_file_name(e.name)[0] for e in self._logs())
        for name in self._known - existing:
            for folder in self._folders:
                for each in folder.glob(f"{log_config.log_file_glob(name)}*"):
                    each.unlink(missing_ok=True)
        self._known = existing

    def rotate(self) -> None:
        """Rotate every container's log, keeping the previous file before conmon discards it."""
        kept = self.counter.kept
        for path in [each for each in kept if not _has_kept_file(each)]:
            del kept[path]
        for log in self._logs():
            path = Path(log)
            number = self.counter.count(path)
            with suppress(OSError):  # a full disk, or a log that is being recreated
                if not _is_rotated(log):
                    self._rotate(path, kept.pop(path, None))
                kept[path] = number

    def _rotate(self, log: Path, kept_number: int | None) -> None:
        current = Path(f"{log}{CURRENT_SUFFIX}")
        previous = Path(f"{log}{PREVIOUS_SUFFIX}")
        if log.stat().st_size > log_config.parse_file_name(log.name)[1]:
            # conmon keeps writing to it, and starts a new file by the next run.
            current.unlink(missing_ok=True)
            log.replace(previous)
            return
        if current.exists():
            if current.samefile(log):
                return
            current.replace(previous)
        os.link(log, current)
        if kept_number == self.counter.count(log) - 1 and previous.exists():
            previous.chmod(CONTINUED_MODE)

    def has_collector_folders(self) -> bool:
        return any(any(e.glob(f"{log_config.COLLECTORS_FOLDER}/*")) for e in self._folders)

    def _logs(self) -> list[os.DirEntry[str]]:
        logs: list[os.DirEntry[str]] = []
        for folder in self._folders:
            with suppress(OSError), os.scandir(folder) as entries:
                logs += (each for each in entries if each.name.endswith(SUFFIX))
        return logs


def create_collector_folders(folders: LogLocations, collector: str) -> None:
    """Create the folders that a collector's container mounts; write nothing if they exist."""
    for folder in folders:
        path = Path(log_config.collector_folder(folder, collector))
        if not path.exists() or path.stat().st_mode & 0o777 != COLLECTOR_FOLDER_MODE:
            for each in (Path(folder), path.parent, path):
                each.mkdir(FOLDER_MODE, parents=True, exist_ok=True)
            path.chmod(COLLECTOR_FOLDER_MODE)


def _is_rotated(log: os.DirEntry[str]) -> bool:
    """Return whether a log is within its size limit, and has its second hard link."""
    try:
        link = os.stat(f"{log.path}{CURRENT_SUFFIX}")  # noqa: PTH116 - cheaper, and called often
    except FileNotFoundError:
        return False
    is_small = link.st_size <= log_config.parse_file_name(log.name)[1]
    return is_small and os.path.samestat(link, log.stat())


def _has_kept_file(log: Path) -> bool:
    return any(os.access(f"{log}{each}", os.F_OK) for each in (CURRENT_SUFFIX, PREVIOUS_SUFFIX))
