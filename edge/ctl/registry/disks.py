"""Whether a layer holds the disk of a virtual machine, from as little of it as tells.

A disk is the first file of its layer as a rule, so gigabytes cost one read. Where that
cannot be told here, the device finds out and says so.
"""

import io
import re
import tarfile
from collections.abc import Callable

READ_MAX = 64 * 1024 * 1024  # bytes of a layer; the base of a usual image has half
DISK = re.compile(r"(\.?/)?disk/[^./][^/]*")


class _Limited(io.BytesIO):
    """The beginning of a layer, as a file."""

    def __init__(self, read: Callable[[int], bytes], left: int) -> None:
        self._read, self._left = read, left

    def read(self, size: int | None = -1, /) -> bytes:
        if self._left <= 0:
            raise EOFError
        part = self._read(size or 0)
        self._left -= len(part)
        return part


def may_be_in(read: Callable[[int], bytes], at_most: int = READ_MAX) -> bool:
    """Return False for a layer that was read to its end, and has no file in /disk."""
    try:
        with tarfile.open(fileobj=_Limited(read, at_most), mode="r|*") as layer:
            return any(DISK.fullmatch(e.name) and not e.isdir() for e in layer)
    except (tarfile.TarError, EOFError):  # too long, or packed with zstd
        return True
