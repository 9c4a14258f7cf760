"""Small state files with a SHA-256 trailer line, to detect corruption.

JSON with a flipped bit may still parse, and a wrong version number, timestamp or key would make the
device reject valid documents or lose its identity. The checksum is not a signature: anyone who can
write to the disk can forge it.
"""

import hashlib
from pathlib import Path

from edge.errors import StoreError
from edge.util import files

TRAILER_PREFIX = b"\nsha256 "
TRAILER_SUFFIX = b"\n"
DIGEST_LENGTH = 64
TRAILER_BYTES = len(TRAILER_PREFIX) + DIGEST_LENGTH + len(TRAILER_SUFFIX)


def write(path: Path, content: bytes) -> None:
    """Write the content and its checksum to a file durably; raise `StoreError` on failure."""
    files.write(path, content + _trailer(content))


def read_and_verify(path: Path, *, at_most: int) -> bytes | None:
    """Return the file's content without its checksum, or None if it is missing.

    ``at_most`` limits the content, in bytes. Raises `StoreError` on a checksum
    mismatch.
    """
    data = files.read(path, at_most=at_most + TRAILER_BYTES)
    if data is None:
        return None
    content = data[:-TRAILER_BYTES]
    trailer = data[-TRAILER_BYTES:]
    if trailer != _trailer(content):
        raise StoreError(f"cannot use {path}: it is damaged")
    return content


def _trailer(content: bytes) -> bytes:
    return TRAILER_PREFIX + hashlib.sha256(content).hexdigest().encode() + TRAILER_SUFFIX
