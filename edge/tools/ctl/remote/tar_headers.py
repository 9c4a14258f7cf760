"""Encodes and decodes the tar header of an ordinary file, several times faster than `tarfile`.

That is the ustar header of a regular file with a short ASCII name. `tarfile` handles all others.
"""

import re
import zlib
from tarfile import BLOCKSIZE, POSIX_MAGIC, REGTYPE, TarInfo
from typing import Any, Self, override

ORDINARY_HEADER = re.compile(
    rb"(.{100})([0-7]{7})\0([0-7]{7})\0([0-7]{7})\0([0-7]{11})\0([0-7]{11})\0([0-7]{6})\0 "
    rb"0\0{100}ustar\x0000(.{32})(.{32})[0\0]{16}\0{167}",
    re.DOTALL,
)
"""Captures name, mode, uid, gid, size, mtime, checksum, user name and group name."""
NUMBERS_FORMAT = "%07o\0%07o\0%07o\0%011o\0%011o\0"
CHECKSUM_OFFSET = 148
BLANK_CHECKSUM = b" " * 8
HEADER_END = (REGTYPE + bytes(100) + POSIX_MAGIC).ljust(BLOCKSIZE - CHECKSUM_OFFSET - 8, b"\0")


class FastTarInfo(TarInfo):
    """An archive entry with a fast path for ordinary headers."""

    __slots__ = ()

    def __copy__(self) -> Self:
        """Skip the slow copy that `TarFile.addfile` makes; no entry is changed afterwards."""
        return self

    @override
    def tobuf(self, *args: Any, **options: Any) -> bytes:
        has_extras = self.pax_headers or self.linkname or self.uname or self.gname
        if self.type == REGTYPE and isinstance(self.mtime, int) and not has_extras:
            numbers = (self.mode & 0o7777, self.uid, self.gid, self.size, self.mtime)
            start = self.name.ljust(100, "\0") + NUMBERS_FORMAT % numbers
            if len(start) == CHECKSUM_OFFSET and start.isascii() and min(numbers) >= 0:
                checksum = _sum_ascii(start.encode() + BLANK_CHECKSUM + HEADER_END)
                return b"%b%06o\0 %b" % (start.encode(), checksum, HEADER_END)
        return super().tobuf(*args, **options)

    @classmethod
    def _frombuf(cls, header: bytes, *args: str, **options: bool) -> TarInfo:
        """Override the method with which `tarfile` parses each header."""
        if header.isascii() and (match := ORDINARY_HEADER.fullmatch(header)):
            name, *numbers, user, group = match.groups()
            entry = cls(name.partition(b"\0")[0].decode())
            entry.mode, entry.uid, entry.gid, entry.size, entry.mtime, entry.chksum = [
                int(each, 8) for each in numbers
            ]
            entry.uname = user.partition(b"\0")[0].decode()
            entry.gname = group.partition(b"\0")[0].decode()
            rest = header[CHECKSUM_OFFSET + len(BLANK_CHECKSUM) :]
            if entry.chksum == _sum_ascii(header[:CHECKSUM_OFFSET] + BLANK_CHECKSUM + rest):
                return entry
        return super()._frombuf(header, *args, **options)  # type: ignore[misc, no-any-return]


def _sum_ascii(header: bytes) -> int:
    """Return the sum of the bytes. Adler-32 has it modulo 65,521, which 512 × 127 stays below."""
    return zlib.adler32(header, 0) & 0xFFFF
