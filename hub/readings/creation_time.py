"""Reads when a file was created, which `os.stat` does not report on Linux."""

import ctypes
import os
import struct
from pathlib import Path

AT_FDCWD = -100
STATX_BTIME = 0x800
STATX = struct.Struct("=I76xqI164x")
"""The fields ``stx_mask`` and ``stx_btime`` of statx(2)."""


def read_creation_time(path: Path) -> float | None:
    """Return a file's creation time; None if it is missing or the file system has no such time."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    buffer = ctypes.create_string_buffer(STATX.size)
    if statx is None or statx(AT_FDCWD, os.fsencode(path), 0, STATX_BTIME, buffer):
        return None
    mask, seconds, nanoseconds = STATX.unpack(buffer.raw)
    return seconds + nanoseconds / 1e9 if mask & STATX_BTIME and seconds else None
