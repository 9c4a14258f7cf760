"""The wire format of document sync."""

import pytest

from netmesh import wire
from node.lease import protocol
from node.rollout import budget_messages
from node.uplink.neighbours import messages
from node.uplink.neighbours.messages import (
    ChunkReply,
    ChunkRequest,
    VersionsReply,
    VersionsRequest,
)

LARGEST = 2**53 - 1
STREAM = f"deployment/{'w' * 63}"
VERSIONS = tuple((f"{number}/{STREAM}", (LARGEST,) * 3) for number in range(200))
FULL = next(messages.paginate_document_versions(VERSIONS))
ALL = (
    VersionsRequest(LARGEST, FULL),
    VersionsReply(LARGEST, tuple(stream for stream, _ in FULL)),
    ChunkRequest(LARGEST, STREAM, (LARGEST,) * 3, 1024 * 1024),
    ChunkReply(LARGEST, bytes(messages.DOCUMENT_BATCH_DIGEST_BYTES), bytes(messages.CHUNK_BYTES)),
)


@pytest.mark.parametrize("message", ALL, ids=lambda each: type(each).__name__)
def test_largest_message_fits_and_is_ignored_by_other_decoders(message):
    """Leases and permits are read from the same datagrams."""
    body = messages.encode(message)
    assert len(body) <= wire.APP_MESSAGE_BYTES_MAX
    assert messages.decode(body) == message
    assert protocol.decode(body) is None
    assert budget_messages.decode_message(body) is None


def test_pagination_keeps_all_streams_in_order():
    short = tuple((f"control/{number}", ()) for number in range(100))
    for versions in (VERSIONS, short, ()):
        assert (
            tuple(each for page in messages.paginate_document_versions(versions) for each in page)
            == versions
        )


@pytest.mark.parametrize("body", [b"", b"\xc1", b"\x91\xa7compare", bytes(601)])
def test_invalid_bytes_decode_to_none(body):
    assert messages.decode(body) is None
