"""Limits a sender's unacknowledged bytes to what its link carries in one round trip.

Remote calls share a connection with heartbeats and leases, which wait behind any excess. As in FAST
TCP, the limit follows the measured delay, so it shrinks long before a router's queue is full.
"""

import math

from msgspec import Struct

QUEUE_DELAY = 0.04
"""Seconds by which a transfer may lengthen the round trip, plus the time to send one frame."""
PROBE_BYTES_MAX = 1024
"""With no more than this in flight, a frame measures the round trip of the idle link."""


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
    _in_flight: int = 0
    _limit: float = 0.0
    _idle_round_trip: float = math.inf

    @property
    def has_room(self) -> bool:
        return self._in_flight < max(self._limit, self.minimum)

    def add(self, size: int, now: float) -> SentFrame:
        self._in_flight += size
        return SentFrame(size, now, self._in_flight)

    def remove(self, frame: SentFrame) -> None:
        self._in_flight -= frame.size

    def adapt(self, frame: SentFrame, now: float) -> None:
        """Adjust the limit to the time that a frame's acknowledgement took."""
        round_trip = now - frame.sent_at
        if frame.in_flight <= PROBE_BYTES_MAX:  # the link may have changed since the last transfer
            self._idle_round_trip = round_trip
            self._limit = 0.0
            return
        self._idle_round_trip = min(self._idle_round_trip, round_trip)
        target = self._idle_round_trip + self.queue_delay
        # It at most doubles, because a traffic shaper lets a first burst through at once.
        estimate = frame.in_flight * target / max(round_trip, target / 2)
        self._limit = estimate if round_trip > target else max(self._limit, estimate)
