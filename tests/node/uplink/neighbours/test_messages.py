"""Every message fits into one of the mesh, and older programs pass over it."""

import pytest

from netmesh import wire
from node.lease import protocol
from node.rollout import budget_messages
from node.uplink.neighbours import messages
from node.uplink.neighbours.messages import ChunkReply, ChunkRequest, CompareReply, CompareRequest

LARGEST = 2**53 - 1
STREAM = f"deployment/{'w' * 63}"
HELD = tuple((f"{number}/{STREAM}", (LARGEST,) * 3) for number in range(200))
FULL = next(messages.paginate(HELD))
ALL = (
    CompareRequest(LARGEST, FULL),
    CompareReply(LARGEST, tuple(stream for stream, _ in FULL)),
    ChunkRequest(LARGEST, STREAM, (LARGEST,) * 3, 1024 * 1024),
    ChunkReply(LARGEST, bytes(messages.MARK_BYTES), bytes(messages.CHUNK_BYTES)),
)


@pytest.mark.parametrize("message", ALL, ids=lambda each: type(each).__name__)
def test_the_longest_message_arrives_and_means_nothing_to_others(message):
    """Leases and permits are read from the same datagrams."""
    body = messages.encode(message)
    assert len(body) <= wire.BODY_MAX
    assert messages.decode(body) == message
    assert protocol.decode(body) is None
    assert budget_messages.decode_message(body) is None


def test_pages_have_everything_in_its_order():
    """Whatever is held, however long its name."""
    short = tuple((f"control/{number}", ()) for number in range(100))
    for held in (HELD, short, ()):
        assert tuple(each for page in messages.paginate(held) for each in page) == held


@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x91\xa7compare", bytes(601)])
def test_what_is_no_message_is_none(body):
    """A neighbour may send anything."""
    assert messages.decode(body) is None
