"""Buffers devices' replies to remote calls (exec, logs, cp) until `edgectl` fetches them.

Each call has a buffer, its mailbox. A fetched frame stays until the next request acknowledges it,
so a broken connection loses nothing. A full mailbox is closed; a device that respects the call's
flow control never fills one.
"""

import asyncio
from collections import deque
from dataclasses import dataclass, field
from http import HTTPStatus

from edge.errors import RequestError
from edge.remote import channel, frames

REMOTE_CALLS_MAX = 1024
"""The maximum number of remote calls (exec, logs, cp) that may be open at once.

If all their reply buffers were full, they would take 512 MiB. In normal use they take a few MiB.
"""
REPLY_BUFFER_MAX_BYTES = 512 * 1024
"""The size limit of one remote call's reply buffer. Flow control keeps a device below it."""
WIDE_CALLS_MAX = 32
WIDE_CALL_WEIGHT = channel.WIDE_WINDOW_BYTES // channel.NARROW_WINDOW_BYTES
"""A call with a wide window takes the buffers of this many calls, and counts as that many."""
LARGE_FRAME_BYTES = channel.CHUNK_BYTES_MAX // 2
"""A device sends frames of this size only on a fast link."""
REMOTE_CALL_IDLE_TIMEOUT = 90.0
"""Seconds until a remote call that `edgectl` no longer polls is closed. A poll lasts up to 60 s."""
RECONNECT_GRACE_SECONDS = 3.0
"""Maximum seconds between a device connecting and announcing that it is online."""
OUTGOING_QUEUE_MAX = 64


@dataclass(slots=True, kw_only=True)
class ReplyBuffer:
    """The buffer of a device's unacknowledged reply frames for one remote call (exec, logs)."""

    node: str
    opened_at: float
    fetched_at: float
    waiting: deque[bytes] = field(default_factory=deque)
    last: int = 0
    """The sequence number of the newest reply frame in the buffer."""
    size: int = 0
    has_frames: asyncio.Event = field(default_factory=asyncio.Event)


@dataclass(frozen=True, slots=True)
class OutgoingRemoteCallFrame:
    """A data frame of a remote call (exec, logs) that is queued for sending to a device."""

    node: str
    frame: bytes


class ReplyBuffers:
    """The reply buffers of all remote calls (exec, logs) that this hub relays to devices."""

    def __init__(self) -> None:
        self.boxes: dict[bytes, ReplyBuffer] = {}
        self.wide: set[bytes] = set()
        """The calls whose client may grant the device a wide window."""
        self.to_devices: asyncio.Queue[OutgoingRemoteCallFrame] = asyncio.Queue(OUTGOING_QUEUE_MAX)

    @property
    def _free_buffers(self) -> int:
        return REMOTE_CALLS_MAX - len(self.boxes) - (WIDE_CALL_WEIGHT - 1) * len(self.wide)

    def open(self, call: bytes, node: str, now: float) -> None:
        """Create a remote call's reply buffer; raise `RequestError` if too many calls are open."""
        for call_id, mailbox in list(self.boxes.items()):
            if not 0.0 <= now - mailbox.fetched_at < REMOTE_CALL_IDLE_TIMEOUT:
                self.close_buffer(call_id)
        if self._free_buffers <= 0:
            problem = f"{len(self.boxes)} remote calls are already open; try again later"
            raise RequestError(HTTPStatus.SERVICE_UNAVAILABLE, "busy", problem)
        self.boxes.setdefault(call, ReplyBuffer(node=node, opened_at=now, fetched_at=now))

    def close_buffer(self, call: bytes) -> None:
        """Remove a remote call's reply buffer, and wake any request that waits on it."""
        self.wide.discard(call)
        if mailbox := self.boxes.pop(call, None):
            mailbox.has_frames.set()

    def close_device_calls(self, node: str, now: float) -> None:
        """Close the remote calls (exec, logs) to a device that disconnected or reconnected.

        Their data may have been lost. Calls that have just started stay open, because they may use
        the new connection.
        """
        for call, mailbox in list(self.boxes.items()):
            if mailbox.node == node and now - mailbox.opened_at > RECONNECT_GRACE_SECONDS:
                self.close_buffer(call)

    def find(self, call: bytes, node: str) -> ReplyBuffer:
        """Return a remote call's reply buffer; raise `RequestError` if there is none."""
        mailbox = self.boxes.get(call)
        if mailbox is None or mailbox.node != node:
            problem = "the call has ended, or the device or the hub has reconnected; try again"
            raise RequestError(HTTPStatus.NOT_FOUND, "no-call", problem)
        return mailbox

    def put(self, node: str, payload: bytes) -> bool:
        """Buffer a device's reply to a remote call; return whether that call is still open."""
        call = payload[: frames.CALL_ID_BYTES]
        mailbox = self.boxes.get(call)
        if mailbox is None or mailbox.node != node:
            return False
        has_room = len(self.wide) < WIDE_CALLS_MAX and self._free_buffers >= WIDE_CALL_WEIGHT
        if len(payload) >= LARGE_FRAME_BYTES and has_room:
            self.wide.add(call)
        weight = WIDE_CALL_WEIGHT if call in self.wide else 1
        if mailbox.size + len(payload) > weight * REPLY_BUFFER_MAX_BYTES:
            self.close_buffer(call)
            return False
        mailbox.waiting.append(payload)
        mailbox.last += 1
        mailbox.size += len(payload)
        mailbox.has_frames.set()
        return True

    def fetch(self, mailbox: ReplyBuffer, after: int, now: float) -> tuple[bytes, ...]:
        """Return the reply frames after sequence number ``after``, and discard the earlier ones."""
        mailbox.fetched_at = now
        while mailbox.waiting and mailbox.last - len(mailbox.waiting) < after:
            mailbox.size -= len(mailbox.waiting.popleft())
        if not mailbox.waiting:
            mailbox.has_frames.clear()
        return tuple(mailbox.waiting)
