"""The device's end of a remote call: a two-way byte stream with flow control."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager

from edge.errors import Unreachable
from edge.remote import channel
from edge.remote.channel import DataChunk, RemoteCallChannel, RemoteCallResult

FramePublisher = Callable[[bytes], Awaitable[bool]]
"""Sends an encrypted frame to the hub; returns whether it arrived."""


@asynccontextmanager
async def run_in_background(work: Coroutine[object, object, None]) -> AsyncIterator[None]:
    """Run a coroutine for the duration of a ``with`` block, without wrapping errors in a group."""
    try:
        async with asyncio.TaskGroup() as tasks:
            task = tasks.create_task(work)
            yield
            task.cancel()
    except BaseExceptionGroup as group:
        raise group.exceptions[0] from None


class CallStream:
    """The two-way byte stream of a remote call, between its handler and the operator's client."""

    def __init__(self, sealed: RemoteCallChannel, publish: FramePublisher) -> None:
        """``sealed`` encrypts and decrypts the frames, and ``publish`` sends them to the hub."""
        self._channel = sealed
        self._publish = publish
        self._chunks: deque[bytes | None] = deque()
        self._arrived = asyncio.Event()
        self._has_credit = asyncio.Event()
        self._send_lock = asyncio.Lock()  # numbered frames must be sent in order

    async def send(self, content: bytes) -> None:
        """Send bytes as flow control allows, in chunks of at most `channel.CHUNK_BYTES_MAX`.

        Raises `Unreachable` if the hub cannot be reached, which ends the call.
        """
        for chunk in channel.split_chunks(content):
            while not await self._try_send(chunk):
                await self._has_credit.wait()

    async def take(self) -> bytes | None:
        """Return the next chunk from the operator, None when no more will come."""
        while not self._chunks:
            self._arrived.clear()
            await self._arrived.wait()
        chunk = self._chunks[0]
        if chunk is None:
            return None
        self._chunks.popleft()
        async with self._send_lock:
            if credit := self._channel.mark_chunk_read(chunk):
                await self._send_frame(credit)
        return chunk

    async def send_final_result(self, result: RemoteCallResult) -> None:
        """Send the remote call's final result; nothing can be sent afterwards."""
        async with self._send_lock:
            await self._send_frame(self._channel.encode_call_result(result))

    def receive(self, part: bytes) -> RemoteCallResult | None:
        """Handle an encrypted frame from the operator; return it if it ends the remote call.

        Raises `WireError` for a frame that violates the protocol.
        """
        message = self._channel.receive(part)
        match message:
            case DataChunk(content):
                self._chunks.append(content)
            case channel.EndOfStream():
                self._chunks.append(None)
            case channel.FlowCreditGranted():
                self._has_credit.set()
            case RemoteCallResult():
                return message
            case None:
                pass
        self._arrived.set()
        return None

    async def _try_send(self, chunk: bytes) -> bool:
        async with self._send_lock:
            if not self._channel.can_send(chunk):
                self._has_credit.clear()
                return False
            await self._send_frame(self._channel.encode_chunk(chunk))
            return True

    async def _send_frame(self, part: bytes) -> None:
        if not await self._publish(part):
            raise Unreachable("cannot continue the remote call: the hub is unreachable")
