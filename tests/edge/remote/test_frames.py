"""What hub and broker see."""

import pytest

from edge.errors import WireError
from edge.remote import frames
from edge.remote.frames import CallFrame

FRAME = CallFrame(call=bytes(range(16)), kind=frames.SEALED, content=b"?")


def test_a_frame_comes_out_as_it_went_in():
    """The hub adds and takes nothing."""
    assert frames.decode(frames.encode(FRAME)) == FRAME


@pytest.mark.parametrize(
    "data",
    [
        b"",
        bytes(16),
        bytes(17),  # of kind 0
        bytes(16) + b"\x09",
        frames.encode(FRAME) + bytes(frames.FRAME_MAX),
    ],
)
def test_what_is_no_frame_is_refused(data):
    """Too short, too long, or of no kind."""
    with pytest.raises(WireError):
        frames.decode(data)
