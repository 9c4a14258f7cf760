"""The device's end of a remote call: a two-way byte stream with flow control."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager

from edge.errors import Unreachable
from edge.remote import channel, frames
from edge.remote.channel import (
    BATCH_INTERVAL,
    FAST_BATCH_INTERVAL,
    DataChunk,
    RemoteCallChannel,
    RemoteCallResult,
)
from edge.remote.congestion import CHUNKS_IN_FLIGHT_MAX, CongestionWindow, SentFrame
from edge.remote.frames import RemoteCallFrame

FRAMES_IN_FLIGHT_MAX = CHUNKS_IN_FLIGHT_MAX + 1
"""Leaves room for a keystroke beside a transfer, and 6 of a broker's 20 for leases and reports."""
WINDOW_MIN_BYTES = 4096
"""Lets keystrokes and log lines go without waiting for each other."""
KEYSTROKE_BYTES_MAX = 256
"""A chunk up to this size does not wait for the window, which another call's transfer may fill."""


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


class FramePublisher:
    """Publishes the frames of all of a device's calls, which share one congestion window."""

    def __init__(
        self, publish: Callable[[bytes], Awaitable[bool]], clock: Callable[[], float]
    ) -> None:
        self._publish = publish
        self._clock = clock
        self._window = CongestionWindow(minimum=WINDOW_MIN_BYTES)
        self._frames_in_flight = 0
        self._acknowledged = asyncio.Event()
        self._turn = asyncio.Lock()

    async def wait_for_room(self, size: int) -> int:
        """Wait for room in the congestion window; return how many of ``size`` bytes may be sent.

        Calls are served in order.
        """
        if size <= KEYSTROKE_BYTES_MAX and self._frames_in_flight < FRAMES_IN_FLIGHT_MAX:
            return size
        async with self._turn:
            while not self._window.has_room or self._frames_in_flight >= FRAMES_IN_FLIGHT_MAX:
                self._acknowledged.clear()
                await self._acknowledged.wait()
        return min(size, self._window.chunk_bytes)

    def send(self, frame: RemoteCallFrame) -> Coroutine[object, object, bool]:
        """Count a frame as in flight; return a coroutine that publishes it and reports success."""
        payload = frames.encode(frame)
        self._frames_in_flight += 1
        return self._deliver(payload, self._window.add(len(payload), self._clock()))

    async def _deliver(self, payload: bytes, sent: SentFrame) -> bool:
        try:
            if has_arrived := await self._publish(payload):
                self._window.adapt(sent, self._clock())
            return has_arrived
        finally:
            self._frames_in_flight -= 1
            self._window.remove(sent)
            self._acknowledged.set()


class CallStream:
    """The two-way byte stream of a remote call, between its handler and the operator's client."""

    def __init__(
        self,
        call: bytes,
        sealed: RemoteCallChannel,
        publisher: FramePublisher,
        may_widen: Callable[[], bool],
    ) -> None:
        """``may_widen`` returns whether the device can spare the memory for a wide window."""
        self.tasks = asyncio.TaskGroup()
        """Publishes the frames in their order. The handler must run inside this group."""
        self._call = call
        self._channel = sealed
        self._publisher = publisher
        self._chunks: deque[bytes | None] = deque()
        self._changed = asyncio.Event()
        self._has_lost_frame = False
        self._may_widen = may_widen
        self._credit_task: asyncio.Task[None] | None = None

    @property
    def is_wide(self) -> bool:
        return self._channel.is_wide

    async def send(self, content: bytes) -> None:
        """Send bytes as flow control allows, in chunks that suit the link.

        Raises `Unreachable` if an earlier frame did not reach the hub, which ends the call.
        """
        offset = 0
        while True:
            size = await self._publisher.wait_for_room(len(content) - offset)
            chunk = content[offset : offset + size]
            if not self._channel.can_send(chunk):
                await self._wait_for_change()
                continue
            self._start_sending(self._channel.encode_chunk(chunk))
            offset += size
            if offset == len(content):
                return

    async def take(self) -> bytes | None:
        """Return the next chunk from the operator, None when no more will come."""
        while not self._chunks:
            await self._wait_for_change()
        chunk = self._chunks[0]
        if chunk is None:
            return None
        self._chunks.popleft()
        if self._channel.can_widen and self._may_widen():
            self._channel.widen()
        if credit := self._channel.mark_chunk_read(chunk):
            self._start_sending(credit)
            if self._channel.is_fast and self._credit_task:
                self._credit_task.cancel()
                self._credit_task = None
        elif self._channel.owes_credit and not self._credit_task:
            self._credit_task = self.tasks.create_task(self._return_credit())
        return chunk

    async def send_final_result(self, result: RemoteCallResult) -> None:
        """Send the remote call's final result, and wait until it is published.

        Call this only after the stream's task group, `tasks`, has ended.
        """
        await self._await_delivery(self._send_record(self._channel.encode_call_result(result)))
        self._raise_if_broken()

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
            case RemoteCallResult():
                return message
            case channel.FlowCreditGranted() | None:
                pass
        self._changed.set()
        return None

    async def _return_credit(self) -> None:
        """Return credit before a whole step is due, since the sender measures the link by it.

        On a fast link, a whole step usually arrives first, and cancels this task.
        """
        if self._channel.is_fast:
            await asyncio.sleep(FAST_BATCH_INTERVAL)
        while self._channel.owes_credit and not self._has_lost_frame:
            self._start_sending(self._channel.encode_flow_credit())
            await asyncio.sleep(FAST_BATCH_INTERVAL if self._channel.is_fast else BATCH_INTERVAL)
        self._credit_task = None

    async def _wait_for_change(self) -> None:
        self._raise_if_broken()
        self._changed.clear()
        await self._changed.wait()

    def _start_sending(self, record: bytes) -> None:
        self._raise_if_broken()
        self.tasks.create_task(self._await_delivery(self._send_record(record)))

    def _send_record(self, record: bytes) -> Awaitable[bool]:
        frame = RemoteCallFrame(call=self._call, kind=frames.ENCRYPTED_FRAME, content=record)
        return self._publisher.send(frame)

    async def _await_delivery(self, delivery: Awaitable[bool]) -> None:
        if not await delivery:
            self._has_lost_frame = True
            self._changed.set()

    def _raise_if_broken(self) -> None:
        if self._has_lost_frame:
            raise Unreachable("cannot continue the remote call: the hub is unreachable")
