"""One open log file: seeks by line count or time, and reads complete records."""

import os
import stat
from pathlib import Path

from msgspec import Struct

from node.containers.log_rotation import CONTINUED_MODE
from node.logs import records

READ_SIZE = 64 * 1024
RECORD_MAX_BYTES = 16 * 1024
"""The longest valid log record. conmon writes at most 8 KiB, so longer ones are corrupt."""
FILE_FINGERPRINT_BYTES = 35
"""Leading bytes that identify a file: the timestamp of its first line."""


class OpenLogFile(Struct):
    """A log file's descriptor and read offset."""

    fd: int
    offset: int = 0
    end: int | None = None
    """Offset at which reading stops, or None to follow new writes."""
    follows_gap: bool = False
    """Whether lines may be missing before this file."""

    @property
    def size(self) -> int:
        """Return the file's size in bytes."""
        return os.fstat(self.fd).st_size

    @property
    def is_continued(self) -> bool:
        """Return whether the daemon has noted that the next file that it kept follows directly."""
        return stat.S_IMODE(os.fstat(self.fd).st_mode) == CONTINUED_MODE

    @property
    def mark(self) -> str:
        """Return a cursor for resuming at the current read position, or "" if the file is empty."""
        head = os.pread(self.fd, FILE_FINGERPRINT_BYTES, 0).decode("ascii", "replace")
        return f"{head} {self.offset}" if head else ""

    def is_same_file_as_path(self, path: Path) -> bool:
        """Return whether ``path`` still refers to this open file, by comparing inodes."""
        return os.path.samestat(path.stat(), os.fstat(self.fd))

    def first_time(self) -> int | None:
        """Return the time of the first record, or None if there is none yet."""
        first = self._first_after(0, at=0)
        return first[1] if first else None

    def resume(self, mark: str) -> bool:
        """Seek to a saved cursor; return False if the cursor belongs to another log file."""
        head, _, offset = mark.rpartition(" ")
        is_here = bool(head) and self.mark.startswith(f"{head} ")
        if is_here and offset.isdecimal() and int(offset) <= self.size:
            self.offset = int(offset)
            return True
        return False

    def skip_to_last(self, lines: int) -> tuple[bool, int]:
        """Seek to the last ``lines`` lines; return whether that many exist, and the count."""
        count = 0
        position = self.size
        rest = b""
        while position > 0:
            start = max(0, position - READ_SIZE)
            content = os.pread(self.fd, position - start, start) + rest
            # Its first record may have begun in the block before.
            cut = (content.find(b"\n") + 1 or len(content)) if start else 0
            at, more = records.find_last_lines(content[cut:], lines - count)
            count += more
            if at:
                self.offset = start + cut + at
                return True, count
            position = start
            rest = content[:cut][:RECORD_MAX_BYTES]
        self.offset = 0
        return False, count

    def skip_before(self, at: int) -> bool:
        """Seek to the first line logged at time ``at`` or later; return True if there is none.

        This is a binary search, so it may find another line if the clock was set back.
        """
        low = 0
        high = self.size
        while high - low > READ_SIZE:
            middle = (low + high) // 2
            record = self._first_after(middle, at=0)
            if record is None or record[1] < at:
                low = middle
            else:
                high = middle
        first = self._first_after(low, at)
        self.offset = max(self.offset, first[0] if first else self.size)
        return first is None

    def read(self, at_most: int) -> bytes:
        """Return the next complete records, or b"" if there are none yet."""
        if self.end is not None:
            at_most = min(at_most, self.end - self.offset)
        content = os.pread(self.fd, at_most, self.offset)
        whole = content.rfind(b"\n") + 1
        if not whole and len(content) > RECORD_MAX_BYTES:
            whole = content.rfind(b"\0") + 1 or len(content)  # a record may follow NUL bytes
        self.offset += whole
        return content[:whole]

    def _first_after(self, start: int, at: int) -> tuple[int, int] | None:
        """Return offset and time of the first record past ``start`` logged at ``at`` or later."""
        offset = start
        rest = b""
        is_whole = start == 0
        while content := os.pread(self.fd, READ_SIZE, offset + len(rest)):
            *lines, rest = (rest + content).split(b"\n")
            for line in lines:
                record = records.parse_record(line) if is_whole else None
                if record is not None and record.at >= at:
                    return offset, record.at
                offset += len(line) + 1
                is_whole = True
            if len(rest) > RECORD_MAX_BYTES:
                skipped = rest.rfind(b"\0") + 1 or len(rest)
                offset += skipped
                rest = rest[skipped:]
        return None
