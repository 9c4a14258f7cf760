"""Multiplexes stdin, stdout, stderr, resizes and the exit code in an ``exec`` stream.

The first byte of each chunk gives its type.
"""

from edge.errors import WireError
from edge.remote.bodies import SIDE_MAX, Size

INPUT, OUTPUT, ERRORS, RESIZED, ENDED = (bytes([each]) for each in range(5))
CONTENT_MAX = 16 * 1024 - 1
"""Bytes of output per chunk, leaving one for the type."""


def resized(size: Size) -> bytes:
    """Return the chunk that announces a new terminal size."""
    sides = (size.columns, size.rows)
    return RESIZED + b"".join(each.to_bytes(2, "big") for each in sides)


def size(content: bytes) -> Size:
    """Decode a terminal size; raise `WireError` if it is invalid."""
    columns, rows = (int.from_bytes(content[at : at + 2], "big") for at in (0, 2))
    if len(content) != 4 or not (0 < columns <= SIDE_MAX and 0 < rows <= SIDE_MAX):  # noqa: PLR2004 - two sides
        raise WireError("cannot resize the terminal: invalid size")
    return Size(columns=columns, rows=rows)


def ended(code: int) -> bytes:
    """Return the final chunk, which carries the exit code."""
    return ENDED + str(code).encode()


def exit_code(content: bytes) -> int:
    """Decode the exit code in a final chunk."""
    if not content.isdigit():
        raise WireError("cannot read the command's exit code")
    return int(content[:9])
