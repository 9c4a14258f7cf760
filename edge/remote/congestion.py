"""Limits a sender's unacknowledged bytes to what its link carries in one round trip.

Remote calls share a connection with heartbeats and leases, which wait behind any excess. As in FAST
TCP, the limit follows the measured delay, so it shrinks long before a router's queue is full.
"""

import math

from msgspec import Struct

from edge.remote.channel import CHUNK_BYTES_MAX, CHUNK_BYTES_MIN

QUEUE_DELAY = 0.04
"""Seconds by which a transfer may lengthen the round trip, plus the time to send 16 KiB."""
PROBE_BYTES_MAX = 1024
"""With no more than this in flight, a frame measures the round trip of the idle link."""
CHUNKS_IN_FLIGHT_MAX = 13
"""A broker allows 16 to 20 unacknowledged messages; the rest is for heartbeats and leases."""
LONG_LINK_LIMITS = ((CHUNK_BYTES_MAX, 576 * 1024), (CHUNK_BYTES_MAX // 2, 216 * 1024))
"""Each large chunk size, and the limit from which even a link with a long round trip uses it.

With half-sized chunks in flight, the limit reaches the first only from about 40 Mbit/s. On a slower
link, other messages would wait longer for a whole chunk, and for the queue of a larger window.
"""


class SentFrame(Struct, frozen=True):
    """A frame that has not been acknowledged yet."""

    size: int
    sent_at: float
    in_flight: int
    """The unacknowledged bytes when it was sent, including its own."""


class CongestionWindow(Struct, kw_only=True):
    """The bytes that one sender has in flight, and their limit."""

    minimum: int
    queue_delay: float = QUEUE_DELAY
    idle_round_trip: float = math.inf
    _in_flight: int = 0
    _limit: float = 0.0

    @property
    def chunk_bytes(self) -> int:
        """Return the size for the next chunk. Large ones cost less CPU time, but block a link."""
        chunks = (self.idle_round_trip + self.queue_delay) / (QUEUE_DELAY / 2)
        for size, limit in LONG_LINK_LIMITS:
            if self._limit >= min(limit, chunks * size):
                return size
        return CHUNK_BYTES_MIN

    @property
    def has_room(self) -> bool:
        """Return whether a chunk may be sent. A large one needs room for part of itself."""
        size = self.chunk_bytes
        limit = min(max(self._limit, self.minimum), CHUNKS_IN_FLIGHT_MAX * size)
        return self._in_flight + (size - CHUNK_BYTES_MIN) // 2 < limit

    def add(self, size: int, now: float) -> SentFrame:
        self._in_flight += size
        return SentFrame(size, now, self._in_flight)

    def remove(self, frame: SentFrame) -> None:
        self._in_flight -= frame.size

    def adapt(self, frame: SentFrame, now: float) -> None:
        """Adjust the limit to the time that a frame's acknowledgement took."""
        round_trip = now - frame.sent_at
        if frame.in_flight <= PROBE_BYTES_MAX:  # the link may have changed since the last transfer
            self.idle_round_trip = round_trip
            self._limit = 0.0
            return
        self.idle_round_trip = min(self.idle_round_trip, round_trip)
        target = self.idle_round_trip + self.queue_delay
        estimate = frame.in_flight * target / max(round_trip, target / 2)
        if 0 < (delay := round_trip - self.idle_round_trip) < self.queue_delay:
            # The link has sent the frame within that delay. On a long link, this grows faster.
            estimate = max(estimate, frame.in_flight + frame.size * (self.queue_delay / delay - 1))
        # It at most doubles, because a traffic shaper lets a first burst through at once.
        estimate = min(estimate, 2 * frame.in_flight)
        self._limit = estimate if round_trip > target else max(self._limit, estimate)
