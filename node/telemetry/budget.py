"""The uplink bandwidth budget for metrics: a token bucket of bytes per day.

A message costs its size on the wire. When the budget is low, a message is delayed rather than
dropped, and then covers a longer time span. A device with many workloads thus reports each less
often, and its data use stays the same.
"""

import math
from dataclasses import dataclass

from edge.util.units import DAY

BUCKET_CAPACITY_DAYS = 0.25
"""Days of unused bandwidth budget that can be saved up. The cap protects a monthly limit."""
MESSAGE_OVERHEAD_BYTES = 230
"""The TCP/IP, TLS and MQTT overhead of one message, including its acknowledgements.

tests/integration/test_mosquitto.py measures it.
"""


@dataclass(slots=True, kw_only=True)
class BandwidthBudget:
    """A token bucket of ``daily`` bytes per day; `math.inf` means unlimited."""

    daily: float
    reserved: float = 0.0
    """The bytes a day that application metrics use (`node.readings.schedule`)."""
    left: float = 0.0
    _at: float = math.nan

    def __post_init__(self) -> None:
        """Start with a full token bucket: a newly started device has new metrics to send."""
        self.left = self.capacity

    @property
    def capacity(self) -> float:
        """Return the bucket's size in bytes."""
        return self.daily * BUCKET_CAPACITY_DAYS

    def allows_sending(self, size: int, now: float, *, share: float = 1.0) -> bool:
        """Return whether the bandwidth budget allows sending ``size`` bytes now.

        The message must leave ``1 - share`` of the token bucket's capacity for other messages. A
        message larger than the capacity may be sent when the bucket is full.
        """
        if math.isinf(self.daily):
            return True
        elapsed = 0.0 if math.isnan(self._at) else max(0.0, now - self._at)
        self._at = now
        self.left = min(self.capacity, self.left + elapsed * (self.daily - self.reserved) / DAY)
        return self.left - self.capacity * (1.0 - share) >= min(size, self.capacity * share)

    def spend(self, size: int) -> None:
        """Deduct the size of a sent message."""
        if not math.isinf(self.daily):
            self.left -= size


def wire_size(topic: str, payload: bytes) -> int:
    """Return the bytes that a message and its acknowledgement take on the wire."""
    return MESSAGE_OVERHEAD_BYTES + len(topic) + len(payload)
