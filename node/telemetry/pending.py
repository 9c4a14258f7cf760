"""Metrics not yet sent: one aggregation window for the device and for each workload.

Each has its own send interval. The device goes first, but not twice in a row; then the workload
that has waited longest. So none starves when the bandwidth budget is too small for all.
"""

import math

from msgspec import Struct, field

from edge.telemetry import aggregation
from edge.telemetry.aggregation import MetricsWindow

DEVICE_METRICS_KEY = ""
REPORTED_WORKLOADS_MAX = 256
"""The most workloads per device whose metrics are sent. The rest are dropped."""


class PendingMetrics(Struct, kw_only=True):
    """The metrics of each workload, aggregated since they were last sent to the hub."""

    interval: float
    """Seconds between two messages for the same workload."""
    windows: dict[str, MetricsWindow] = field(default_factory=dict)
    _sent_at: dict[str, float] = field(default_factory=dict)

    def add(self, workload: str, sample: MetricsWindow) -> None:
        """Merge a new sample into a workload's unsent, aggregated metrics."""
        before = self.windows.get(workload)
        if before is not None:
            self.windows[workload] = aggregation.merge_windows(before, sample)
        elif len(self.windows) < REPORTED_WORKLOADS_MAX:
            self.windows[workload] = sample

    def next_workload_to_send(self, now: float) -> str | None:
        """Return the workload whose metrics are due to be sent next, or None."""
        was_device_last = next(reversed(self._sent_at), None) == DEVICE_METRICS_KEY
        first = None if was_device_last else DEVICE_METRICS_KEY
        waiting = [
            (name != first, self._sent_at.get(name, -math.inf), name)
            for name in self.windows
            if now >= self._sent_at.get(name, -math.inf) + self.interval
        ]
        return min(waiting)[2] if waiting else None

    def mark_sent(self, workload: str, now: float) -> None:
        """Discard a workload's aggregated metrics after they were sent."""
        self.windows.pop(workload, None)
        self._sent_at.pop(workload, None)  # moves it to the end of the order
        self._sent_at[workload] = now
        if len(self._sent_at) > REPORTED_WORKLOADS_MAX:
            del self._sent_at[next(iter(self._sent_at))]

    def pop_windows_longer_than(self, seconds: float) -> list[tuple[str, MetricsWindow]]:
        """Remove and return the unsent metrics windows that span at least ``seconds``."""
        windows = [each for each in self.windows.items() if each[1].lasts >= seconds]
        for workload, _ in windows:
            del self.windows[workload]
        return windows
