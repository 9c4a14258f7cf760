"""Tracks a workload's CPU load and recommends scaling up or down.

- Scale up by one after `SCALE_UP_DELAY` above the target. Scale down by one after
  `SCALE_DOWN_DELAY` in which the remaining replicas would have stayed well below it.
  The delays prevent flapping.
- Only time covered by metrics counts; missing metrics change nothing.
- Reported usage is capped at the replicas' CPU limits, in case a device lies.

A tracker belongs to one set of replicas and is replaced when that set changes.
"""

from collections.abc import Mapping

from msgspec import Struct, field

SCALE_UP_DELAY = 90.0
SCALE_DOWN_DELAY = 1800.0
SCALE_DOWN_TARGET_FRACTION = 0.8
"""Scale down only if CPU usage would then stay below this fraction of the target.

The margin prevents the workload from scaling up again at once.
"""
SAMPLE_MAX_AGE = 1500.0
"""Seconds until a CPU sample is stale. Devices on a WAN uplink report only every 10 minutes."""


class CpuSample(Struct, frozen=True, gc=False):
    """Average CPU cores used by the replicas on one device, up to time ``at``."""

    at: float
    cores: float


class LoadTracker(Struct, kw_only=True):
    """Collects a workload's CPU samples and recommends a change in replica count."""

    replicas: Mapping[str, int]
    """The number of replicas assigned to each online device, by device name."""
    cpus: float
    """Cores that one replica may use."""
    target: float
    """Target CPU utilisation, as a fraction of the cores that a replica may use."""
    _samples: dict[str, CpuSample] = field(default_factory=dict)
    """The latest CPU sample of each device, oldest first."""
    _cores: float = 0.0
    _trend: int = 0
    _since: float = 0.0
    _until: float = 0.0

    def record_cpu_usage(self, node: str, cores: float, now: float) -> bool:
        """Record a device's CPU usage; return whether there is a new recommendation."""
        if node not in self.replicas:
            return False
        previous = self.recommended_change(now)
        was_known = self.cpu_utilisation(now) is not None
        sample = CpuSample(now, min(max(cores, 0.0), self.replicas[node] * self.cpus))
        self._cores += sample.cores - self._samples.pop(node, CpuSample(0.0, 0.0)).cores
        self._samples[node] = sample
        trend = self._current_trend(now)
        if not was_known:
            self._since = now
        elif trend != self._trend:
            self._since = self._until  # a sample averages the time before it
        self._trend = trend
        self._until = now
        return self.recommended_change(now) not in {0, previous}

    def cpu_utilisation(self, now: float) -> float | None:
        """Return the fraction of CPU in use; None unless all devices have reported."""
        if not self._samples or len(self._samples) < len(self.replicas):
            return None
        if not 0 <= now - next(iter(self._samples.values())).at <= SAMPLE_MAX_AGE:
            return None
        return max(self._cores, 0.0) / (sum(self.replicas.values()) * self.cpus)

    def recommended_change(self, now: float) -> int:
        """Return 1 to add a replica, -1 to remove one, or 0."""
        delay = SCALE_UP_DELAY if self._trend > 0 else SCALE_DOWN_DELAY
        is_due = self._until - self._since >= delay
        return self._trend if is_due and self.cpu_utilisation(now) is not None else 0

    def _current_trend(self, now: float) -> int:
        usage = self.cpu_utilisation(now)
        count = sum(self.replicas.values())
        if usage is None:
            return 0
        if usage > self.target:
            return 1
        return -1 if usage * count < SCALE_DOWN_TARGET_FRACTION * self.target * (count - 1) else 0
