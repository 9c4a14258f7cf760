"""Searches files and messages for a leaked secret, even if encoded or compressed."""

import base64
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path


def contains_secret(needle: bytes, content: bytes, depth: int = 4) -> bool:
    """Return whether ``content`` contains a value of 30 bytes or more.

    Also searches inside base64 and zlib data, nested up to ``depth`` levels.
    """
    if needle in content:
        return True
    parts = {*_decoded(content), *_unpacked(content)} if depth else ()
    return any(contains_secret(needle, each, depth - 1) for each in parts)


def _decoded(content: bytes) -> Iterator[bytes]:
    for alphabet, extra in ((rb"[A-Za-z0-9_-]{40,}", b"-_"), (rb"[A-Za-z0-9+/]{40,}", b"+/")):
        for word in re.findall(alphabet, content):
            whole = word[: len(word) - (len(word) % 4 == 1)]
            yield base64.b64decode(whole + b"=" * (-len(whole) % 4), altchars=extra)


def _unpacked(content: bytes) -> Iterator[bytes]:
    """Yield the content of each zlib stream, even a truncated one."""
    for begin in re.finditer(rb"\x78[\x01\x5e\x9c\xda]", content):
        with suppress(zlib.error):
            yield zlib.decompressobj().decompress(content[begin.start() :])


def content(path: Path) -> bytes:
    """Return a file's bytes, none when the running fleet removed it meanwhile."""
    try:
        return path.read_bytes()
    except OSError:  # also raised for /proc files of a process that just exited
        return b""
