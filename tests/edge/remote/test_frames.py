"""The frame format of remote calls."""

import pytest

from edge.errors import WireError
from edge.remote import frames
from edge.remote.frames import RemoteCallFrame

FRAME = RemoteCallFrame(call=bytes(range(16)), kind=frames.ENCRYPTED_FRAME, content=b"?")


def test_a_frame_round_trips():
    assert frames.decode(frames.encode(FRAME)) == FRAME


@pytest.mark.parametrize(
    "data",
    [
        b"",
        bytes(16),
        bytes(17),  # of kind 0
        bytes(16) + b"\x09",
        frames.encode(FRAME) + bytes(frames.FRAME_BYTES_MAX),
    ],
)
def test_rejects_a_frame_of_invalid_length_or_kind(data):
    with pytest.raises(WireError):
        frames.decode(data)
