"""What goes through the stream of a command in a container."""

import pytest

from edge.errors import WireError
from edge.remote import exec_stream
from edge.remote.bodies import TerminalSize


def test_a_size_comes_out_as_it_went_in():
    """Editors draw by it."""
    size = TerminalSize(columns=211, rows=52)
    assert exec_stream.decode_resize(exec_stream.encode_resize(size)[1:]) == size


@pytest.mark.parametrize("content", [b"", bytes(4), b"\xff" * 4, b"\0\1\0\1\0"])
def test_no_terminal_has_such_a_size(content):
    """A program would divide by it."""
    with pytest.raises(WireError):
        exec_stream.decode_resize(content)


def test_an_exit_code_comes_out_as_it_went_in():
    """Scripts decide by it."""
    assert exec_stream.decode_exit_code(exec_stream.encode_exit_code(137)[1:]) == 137


@pytest.mark.parametrize("content", [b"", b"-1", "²".encode(), b"x"])
def test_what_is_no_exit_code_is_refused(content):
    """0 would be a lie."""
    with pytest.raises(WireError):
        exec_stream.decode_exit_code(content)
