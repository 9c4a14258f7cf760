"""Metrics not yet sent: one aggregation window for the device and for each workload.

Each has its own send interval. The device goes first, then the workload that has waited
longest, so none starves when the bandwidth budget is too small for all.
"""

import math

from msgspec import Struct, field

from edge.telemetry import stretches
from edge.telemetry.stretches import Stretch

DEVICE = ""
WORKLOADS_MAX = 256
"""Workloads whose metrics are sent; a device with more has bigger problems."""


class Pending(Struct, kw_only=True):
    """Aggregation windows that grow until sent, by ``deployment/workload``."""

    every: float
    """Seconds between two messages for the same workload."""
    held: dict[str, Stretch] = field(default_factory=dict)
    _sent_at: dict[str, float] = field(default_factory=dict)

    def add(self, workload: str, sample: Stretch) -> None:
        """Merge a new sample into a workload's window."""
        before = self.held.get(workload)
        if before is not None:
            self.held[workload] = stretches.joined(before, sample)
        elif len(self.held) < WORKLOADS_MAX:
            self.held[workload] = sample

    def due(self, now: float) -> str | None:
        """Return the workload whose message is due next, or None."""
        waiting = [
            (name != DEVICE, self._sent_at.get(name, -math.inf), name)
            for name in self.held
            if now >= self._sent_at.get(name, -math.inf) + self.every
        ]
        return min(waiting)[2] if waiting else None

    def told(self, workload: str, now: float) -> None:
        """Drop a workload's window after it was sent."""
        self.held.pop(workload, None)
        self._sent_at.pop(workload, None)  # moves it to the end of the order
        self._sent_at[workload] = now
        if len(self._sent_at) > WORKLOADS_MAX:
            del self._sent_at[next(iter(self._sent_at))]

    def take_long(self, seconds: float) -> list[tuple[str, Stretch]]:
        """Remove and return the windows of at least this many seconds."""
        windows = [each for each in self.held.items() if each[1].lasts >= seconds]
        for workload, _ in windows:
            del self.held[workload]
        return windows
