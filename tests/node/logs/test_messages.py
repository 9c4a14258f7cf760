"""The wire format in which a device streams logs to an operator."""

import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import WireError
from node.logs import messages
from node.logs.messages import EndOfExistingLogs, LogChunk, LogStreamDecoder

MESSAGES = (LogChunk(source="abc", packed=messages.compress(b"x" * 99)), EndOfExistingLogs(now=1.0))


@given(st.integers(1, 30))
def test_messages_round_trip_however_the_stream_is_split(size):
    stream = b"".join(map(messages.encode, MESSAGES))
    decoder = LogStreamDecoder()
    parts = [stream[at : at + size] for at in range(0, len(stream), size)]
    assert tuple(each for part in parts for each in decoder.feed(part)) == MESSAGES
    assert messages.decompress(MESSAGES[0]) == b"x" * 99


def test_rejects_oversized_and_invalid_data():
    bomb = LogChunk(source="abc", packed=zlib.compress(bytes(messages.CHUNK_MAX_BYTES + 1)))
    for chunk in (bomb, LogChunk(source="abc", packed=b"no zlib")):
        with pytest.raises(WireError, match="cannot unpack"):
            messages.decompress(chunk)
    with pytest.raises(WireError, match="too much"):
        LogStreamDecoder().feed(bytes([255] * 4))


@given(st.binary(max_size=99))
def test_arbitrary_bytes_raise_only_wire_error(body):
    try:
        LogStreamDecoder().feed(len(body).to_bytes(4, "big") + body)
    except WireError:
        return
