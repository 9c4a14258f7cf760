"""Collects one sample of all metrics: the device's and those of each workload."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from edge.telemetry import aggregation
from edge.telemetry.aggregation import SeriesSummary
from node.desired.observed import ObservedState
from node.telemetry import system
from node.telemetry.pending import DEVICE_METRICS_KEY
from node.telemetry.system import CpuTime
from node.telemetry.workloads import ReplicaHealthStats, WorkloadSampler


@dataclass(slots=True, kw_only=True)
class MetricsCollector:
    """Samples metrics. Percentages cover the time since the previous sample."""

    cores: int
    disk: Callable[[], Path]
    """Returns the folder where images are kept."""
    observed_state: Callable[[], ObservedState]
    """Returns the last observed state of the containers."""
    probes: Mapping[str, float]
    """Replica ID → seconds that its last health check took."""
    clock_offset: Callable[[], float | None]
    """Returns how far the hub's clock was ahead, or None if that is unknown."""
    published: Callable[[], Mapping[str, Mapping[str, SeriesSummary]]] = dict
    """Returns the custom metrics that workloads published since the last call."""
    relayed_bytes: Callable[[], int] = int
    """Returns the mesh traffic through the broker so far."""
    _cpu: CpuTime | None = None
    _workloads: WorkloadSampler = field(init=False)

    def __post_init__(self) -> None:
        self._workloads = WorkloadSampler(cores=self.cores)

    def read(self, now: float) -> dict[str, dict[str, SeriesSummary]]:
        """Return metrics keyed by ``deployment/workload``; the device's own have the empty key."""
        reading = system.sample_system_metrics(self._cpu, self.disk())
        self._cpu = reading.cpu
        reading.values["mesh_relayed_bytes"] = self.relayed_bytes()
        offset = self.clock_offset()
        if offset is not None:
            reading.values["clock_offset_s"] = offset
        local = self.observed_state()
        restarts = {each.slot: each.restarts for each in local.statuses}
        health = ReplicaHealthStats(restarts=restarts, probes=self.probes)
        workloads = self._workloads.read(local.containers, health, now)
        values = {DEVICE_METRICS_KEY: reading.values, **workloads}
        metrics = {name: aggregation.add_metrics_sample({}, each) for name, each in values.items()}
        for name, series in self.published().items():
            metrics.setdefault(name, {}).update(series)
        return metrics
