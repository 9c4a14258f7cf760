"""Reads one container's log across log rotations.

conmon starts a new file when one is full and deletes the old one. The reader keeps up
to `OPEN_FILES_MAX` files open, so no lines are lost while the link to the operator is
slower than the container. A cursor (``mark``) identifies its file by the time of the
first line, so it stays valid after a restart of either side.

A burst can fill and delete a file before the reader or the daemon has seen it. Each file therefore
follows a gap, unless `node.containers.log_counter` shows that it is the direct successor.
"""

import os
from contextlib import closing, suppress
from pathlib import Path

from node.containers import log_config
from node.containers.log_config import CURRENT_SUFFIX, PREVIOUS_SUFFIX, LogLocations
from node.containers.log_counter import LogFileCounter
from node.logs import records
from node.logs.open_file import READ_SIZE, OpenLogFile

OPEN_FILES_MAX = 8
"""The most rotated log files that a reader keeps open. Deleted ones still use disk space."""
TAIL_MAX_BYTES = 64 * 1024
"""The most text that `read_last_lines` keeps of a line, which may never end."""


class RotatingLogReader:
    """Reads the rotating log at one path; `close` it after use."""

    def __init__(self, path: Path, counter: LogFileCounter | None = None) -> None:
        """Open the existing files, positioned at the start. Only a ``counter`` rules out gaps."""
        self._path = path
        self._counter = counter
        self._number = counter.kept.get(path) if counter else None
        """The number of the newest open file, if known. It may be too low, but not too high."""
        self._files: list[OpenLogFile] = []
        self.has_gap = False
        """Whether lines before the last `read` were rotated away before they could be read."""
        self.missing = 0
        """The number of those lines, which is never known."""
        for ending in (PREVIOUS_SUFFIX, CURRENT_SUFFIX):
            with suppress(OSError):
                file = _open(Path(f"{path}{ending}"))
                file.follows_gap = bool(self._files) and not self._files[-1].is_continued
                self._files.append(file)
        self.check_rotation()
        if self._files:
            self._files[0].follows_gap = self._count() > len(self._files)

    def check_rotation(self) -> None:
        """If the log has rotated, open the new log file."""
        number = self._count()
        with suppress(OSError):  # nothing was written yet, or its container is gone
            is_open = self._files and self._files[-1].is_same_file_as_path(self._path)
            if is_open or self._append(_open(self._path)):
                self._number = number
        if len(self._files) > OPEN_FILES_MAX:
            self._drop(1)
            self.has_gap = True

    def close(self) -> None:
        """Close all files."""
        self._drop(len(self._files))

    @property
    def cursor(self) -> str:
        """Return a cursor for resuming at the current read position, or "" if the log is empty."""
        return self._files[0].mark if self._files else ""

    def resume_from_cursor(self, mark: str) -> None:
        """Resume reading after a saved cursor; set ``has_gap`` if that log file was deleted."""
        for index, file in enumerate(self._files):
            if file.resume(mark):
                self._drop(index)
                return
        self.has_gap = True

    def skip_to_last(self, lines: int) -> None:
        """Seek to the last ``lines`` lines."""
        for index in reversed(range(len(self._files))):
            is_enough, count = self._files[index].skip_to_last(lines)
            if is_enough:
                self._drop(index)
                return
            lines -= count

    def skip_before(self, at: int) -> None:
        """Seek to the first line written at ``at`` or later."""
        while self._files and self._files[0].skip_before(at) and len(self._files) > 1:
            self._drop(1)
        if self._files and not self._files[0].offset:
            self.has_gap = self._files[0].follows_gap and (self._files[0].first_time() or 0) > at

    def stop_at_current_end(self) -> None:
        """Stop reading at the current end of the log."""
        for file in self._files:
            file.end = file.size

    def read(self, at_most: int = READ_SIZE) -> bytes:
        """Return the next complete records, or b"" if there are none yet."""
        while self._files:
            content = self._files[0].read(at_most)
            if content or len(self._files) == 1:
                return content
            self._drop(1)  # finished: a newer file exists
            self.has_gap |= self._files[0].follows_gap
        return b""

    def _append(self, file: OpenLogFile) -> bool:
        """Add the log's new file; return False if conmon has yet to write its first line."""
        if self._files:
            # Once it has a line, its rename has ended, and so it has been counted.
            if file.first_time() is None:
                os.close(file.fd)
                return False
            file.follows_gap = self._number != self._count() - 1
        self._files.append(file)
        return True

    def _count(self) -> int:
        return self._counter.count(self._path) if self._counter else 0

    def _drop(self, count: int) -> None:
        for file in self._files[:count]:
            os.close(file.fd)
        del self._files[:count]


def _open(path: Path) -> OpenLogFile:
    return OpenLogFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC))


def find_path(folders: LogLocations, container: str) -> Path | None:
    """Return a container's log file, or None. A recreated container appends to the same file."""
    pattern = log_config.log_file_glob(container)
    return next((path for folder in folders for path in Path(folder).glob(pattern)), None)


def read_last_lines(path: Path, count: int) -> bytes:
    """Return a log's last ``count`` lines with their fragments joined, plus any unfinished line."""
    lines = []
    unfinished: dict[bool, bytes] = {}  # by stream
    with closing(RotatingLogReader(path)) as reader:
        reader.stop_at_current_end()
        reader.skip_to_last(count)
        while content := reader.read():
            for record in filter(None, map(records.parse_record, content.split(b"\n"))):
                text = (unfinished.pop(record.is_error, b"") + record.text)[-TAIL_MAX_BYTES:]
                if record.is_end:
                    lines.append(text)
                else:
                    unfinished[record.is_error] = text
    return b"".join(each + b"\n" for each in (*lines, *unfinished.values()))
