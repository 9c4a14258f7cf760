"""What travels from a device's logs to an operator."""

import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import WireError
from node.logs import messages
from node.logs.messages import LogCaughtUp, LogChunk, LogStreamDecoder

SAID = (LogChunk(source="abc", packed=messages.compress(b"x" * 99)), LogCaughtUp(now=1.0))


@given(st.integers(1, 30))
def test_answers_come_back_as_they_were(size):
    """However the stream was cut."""
    stream = b"".join(map(messages.encode, SAID))
    whole = LogStreamDecoder()
    parts = [stream[at : at + size] for at in range(0, len(stream), size)]
    assert tuple(each for part in parts for each in whole.feed(part)) == SAID
    assert messages.decompress(SAID[0]) == b"x" * 99


def test_a_device_cannot_fill_the_memory_of_an_operator():
    """A thousand bytes may stand for a million, or promise them."""
    bomb = LogChunk(source="abc", packed=zlib.compress(bytes(messages.RECORDS_MAX + 1)))
    for piece in (bomb, LogChunk(source="abc", packed=b"no zlib")):
        with pytest.raises(WireError, match="cannot unpack"):
            messages.decompress(piece)
    with pytest.raises(WireError, match="too much"):
        LogStreamDecoder().feed(bytes([255] * 4))


@given(st.binary(max_size=99))
def test_nonsense_is_an_error_with_a_name(body):
    """A device may be anybody's by now."""
    try:
        LogStreamDecoder().feed(len(body).to_bytes(4, "big") + body)
    except WireError:
        return
