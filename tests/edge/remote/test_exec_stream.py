"""Resize and exit code chunks of an ``exec`` stream."""

import pytest

from edge.errors import WireError
from edge.remote import exec_stream
from edge.remote.bodies import TerminalSize


def test_a_terminal_size_round_trips():
    size = TerminalSize(columns=211, rows=52)
    assert exec_stream.decode_resize(exec_stream.encode_resize(size)[1:]) == size


@pytest.mark.parametrize("content", [b"", bytes(4), b"\xff" * 4, b"\0\1\0\1\0"])
def test_rejects_an_invalid_terminal_size(content):
    with pytest.raises(WireError):
        exec_stream.decode_resize(content)


def test_an_exit_code_round_trips():
    assert exec_stream.decode_exit_code(exec_stream.encode_exit_code(137)[1:]) == 137


@pytest.mark.parametrize("content", [b"", b"-1", "²".encode(), b"x"])
def test_rejects_an_invalid_exit_code(content):
    with pytest.raises(WireError):
        exec_stream.decode_exit_code(content)
