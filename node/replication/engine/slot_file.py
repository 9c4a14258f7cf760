"""A small value in a file that is overwritten in place, which also works on a full disk.

The file has two checksummed slots. A write goes to the older one, so a torn write leaves the
previous value. It costs one block, where replacing a file costs 80 KiB on ext4.
"""

import errno
import hashlib
import os
import struct
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from edge.util import files

HEADER = struct.Struct(">QI32s")
"""The number of the write, the length of the value, and a checksum."""
SPARE_BYTES = 16 * 1024
"""By how much a value can grow without more disk space."""


class SlotFile(Struct, frozen=True):
    """A file that stores one value alternately in two areas, so a torn write loses nothing.

    Each area has ``slot_bytes``. Methods raise `OSError`.
    """

    path: Path
    slot_bytes: int

    def read(self) -> bytes | None:
        """Return the value, or None if the file is missing or damaged."""
        try:
            with self.path.open("rb") as file:
                return self._read_newest(file.fileno())[1]
        except FileNotFoundError:
            return None

    def write(self, value: bytes) -> None:
        """Replace the value durably."""
        if HEADER.size + len(value) > self.slot_bytes:
            raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
        files.make_folder(self.path.parent)
        descriptor = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, files.PRIVATE_MODE)
        with os.fdopen(descriptor, "r+b") as file:
            number = self._read_newest(descriptor)[0] + 1
            self._allocate(descriptor, HEADER.size + len(value))
            file.seek(number % 2 * self.slot_bytes)
            file.write(HEADER.pack(number, len(value), _checksum(number, value)) + value)
            file.flush()
            os.fdatasync(descriptor)
        if number == 1:
            files.sync_folder(self.path.parent)

    def _allocate(self, descriptor: int, length: int) -> None:
        allocated = os.fstat(descriptor).st_size - self.slot_bytes
        if allocated < min(self.slot_bytes, length + SPARE_BYTES):
            wanted = min(self.slot_bytes, length + 2 * SPARE_BYTES)
            with suppress(OSError):  # the value itself may still fit
                os.posix_fallocate(descriptor, 0, wanted)
                os.posix_fallocate(descriptor, self.slot_bytes, wanted)

    def _read_newest(self, descriptor: int) -> tuple[int, bytes | None]:
        newest: tuple[int, bytes | None] = (0, None)
        for offset in (0, self.slot_bytes):
            header = os.pread(descriptor, HEADER.size, offset).ljust(HEADER.size, b"\0")
            number, length, checksum = HEADER.unpack(header)
            value = os.pread(descriptor, min(length, self.slot_bytes), offset + HEADER.size)
            if number > newest[0] and checksum == _checksum(number, value):
                newest = (number, value)
        return newest


def _checksum(number: int, value: bytes) -> bytes:
    return hashlib.sha256(number.to_bytes(8) + value).digest()
