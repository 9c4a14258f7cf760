"""The device returns credit early, and holds a bounded amount of a stalled upload."""

import asyncio
import os

import pytest

from edge.remote import channel, frames
from edge.remote.channel import RemoteCallChannel
from edge.remote.handshake import EphemeralKey
from node.remote.stream import CallStream, FramePublisher


class Upload:
    """An operator who is connected to a device's stream without delay."""

    def __init__(self, *, may_widen):
        ours = EphemeralKey(os.urandom(32))
        theirs = EphemeralKey(os.urandom(32))
        self.operator = RemoteCallChannel(key=ours.shared_key(theirs.public), is_device=False)
        device = RemoteCallChannel(key=theirs.shared_key(ours.public), is_device=True)
        publisher = FramePublisher(self._publish, asyncio.get_running_loop().time)
        self.stream = CallStream(bytes(16), device, publisher, lambda: may_widen)
        self.acknowledged = 0
        self.credits = 0

    async def _publish(self, payload):
        self.acknowledged += self.operator.receive(frames.decode(payload).content).read
        self.credits += 1
        return True

    def send(self, chunk):
        self.stream.receive(self.operator.encode_chunk(chunk))


@pytest.mark.parametrize("count", [1, 5])
async def test_every_whole_chunk_is_acknowledged(count):
    """A sender whose congestion window is full sends nothing more until then."""
    upload = Upload(may_widen=True)
    chunk = bytes(channel.CHUNK_BYTES_MIN)
    async with upload.stream.tasks:
        for _ in range(count):
            upload.send(chunk)
            await upload.stream.take()
            await asyncio.sleep(0)
    assert upload.acknowledged == count * channel.flow_credit_cost(chunk)


@pytest.mark.parametrize(("count", "expected"), [(1, 1), (6, 1), (7, 2), (12, 2)])
async def test_full_chunks_share_credits_and_the_rest_is_acknowledged(count, expected):
    upload = Upload(may_widen=True)
    chunk = bytes(channel.CHUNK_BYTES_MAX)
    async with upload.stream.tasks:
        for _ in range(1 + count):  # the first chunk widens the window
            upload.send(chunk)
            await upload.stream.take()
    assert upload.acknowledged == (1 + count) * channel.flow_credit_cost(chunk)
    assert upload.credits == 1 + expected


@pytest.mark.parametrize(
    ("may_widen", "window"),
    [(False, channel.NARROW_WINDOW_BYTES), (True, channel.WIDE_WINDOW_BYTES)],
)
async def test_a_stalled_reader_stops_the_upload_at_its_window(may_widen, window):
    upload = Upload(may_widen=may_widen)
    chunk = bytes(channel.CHUNK_BYTES_MAX)
    async with upload.stream.tasks:
        upload.send(chunk)
        await upload.stream.take()
    unread = 0
    while upload.operator.can_send(chunk):
        upload.send(chunk)
        unread += channel.flow_credit_cost(chunk)
    assert window - len(chunk) < unread <= window
