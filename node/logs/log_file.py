"""Reads one container's log across log rotations.

conmon starts a new file when one is full and deletes the old one. The reader keeps up
to `OPEN_FILES_MAX` files open, so no lines are lost while the link to the operator is
slower than the container. A cursor (``mark``) identifies its file by the time of the
first line, so it stays valid after a restart of either side.

A burst can fill and delete a file before the reader or the daemon has seen it (`node.logs.gaps`).
"""

import os
from contextlib import closing, suppress
from pathlib import Path

from node.containers import log_config
from node.containers.log_config import LogLocations
from node.containers.log_rotation import CURRENT_SUFFIX, PREVIOUS_SUFFIX
from node.logs import gaps, records
from node.logs.open_file import READ_SIZE, OpenLogFile

OPEN_FILES_MAX = 8
"""The most rotated log files that a reader keeps open. Deleted ones still use disk space."""
TAIL_MAX_BYTES = 64 * 1024
"""The most text that `read_last_lines` keeps of a line, which may never end."""


class RotatingLogReader:
    """Reads the rotating log at one path; `close` it after use."""

    def __init__(self, path: Path) -> None:
        """Open the existing files, positioned at the start."""
        self._path = path
        self._files: list[OpenLogFile] = []
        self.has_gap = False
        """Whether lines before the last `read` were rotated away before they could be read."""
        self.missing = 0
        """The number of those lines, which is never known."""
        for ending in (PREVIOUS_SUFFIX, CURRENT_SUFFIX, ""):
            self._add(path.with_name(f"{path.name}{ending}"))

    def check_rotation(self) -> None:
        """If the log has rotated, open the new log file."""
        self._add(self._path)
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

    def _add(self, path: Path) -> None:
        with suppress(OSError):  # nothing was written yet, or its container is gone
            if not self._files or not self._files[-1].is_same_file_as_path(path):
                self._append(OpenLogFile(os.open(path, os.O_RDONLY | os.O_CLOEXEC)))

    def _append(self, file: OpenLogFile) -> None:
        if self._files:
            first = file.first_time()
            if first is None:  # conmon is about to write it, and the next check opens it again
                os.close(file.fd)
                return
            end = self._files[-1].describe_end(is_renamed=self._is_renamed(self._files[-1]))
            file.follows_gap = end is None or gaps.is_gap(end, first)
        self._files.append(file)

    def _is_renamed(self, file: OpenLogFile) -> bool:
        with suppress(FileNotFoundError):
            return file.is_same_file_as_path(Path(f"{self._path}{PREVIOUS_SUFFIX}"))
        return False

    def _drop(self, count: int) -> None:
        for file in self._files[:count]:
            os.close(file.fd)
        del self._files[:count]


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
