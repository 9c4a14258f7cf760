"""Multiplexes stdin, stdout, stderr, resizes and the exit code in an ``exec`` stream.

The first byte of each chunk gives its type.
"""

from edge.errors import WireError
from edge.remote.bodies import TERMINAL_SIZE_MAX, TerminalSize

STDIN, STDOUT, STDERR, RESIZE, EXIT = (bytes([each]) for each in range(5))
CHUNK_CONTENT_MAX = 16 * 1024 - 1
"""The most output bytes in one chunk, which also has one byte for its type."""


def encode_resize(size: TerminalSize) -> bytes:
    """Return the chunk that announces a new terminal size."""
    sides = (size.columns, size.rows)
    return RESIZE + b"".join(each.to_bytes(2, "big") for each in sides)


def decode_resize(content: bytes) -> TerminalSize:
    """Decode a terminal size; raise `WireError` if it is invalid."""
    columns, rows = (int.from_bytes(content[at : at + 2], "big") for at in (0, 2))
    is_valid = 0 < columns <= TERMINAL_SIZE_MAX and 0 < rows <= TERMINAL_SIZE_MAX
    if len(content) != 4 or not is_valid:  # noqa: PLR2004 - two bytes per side
        raise WireError("cannot resize the terminal: invalid size")
    return TerminalSize(columns=columns, rows=rows)


def encode_exit_code(code: int) -> bytes:
    """Return the final chunk, which carries the exit code."""
    return EXIT + str(code).encode()


def decode_exit_code(content: bytes) -> int:
    """Decode the exit code in a final chunk."""
    if not content.isdigit():
        raise WireError("cannot read the command's exit code")
    return int(content[:9])
