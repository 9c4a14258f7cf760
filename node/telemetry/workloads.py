"""Container metrics, read from /proc and cgroups instead of from Podman.

Asking Podman would start its service each time: 0.1 s of CPU for the content of a few small files.
Metrics are per workload: if a device runs two of its replicas, their usage is summed and the longer
health check duration is reported.
"""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from msgspec import Struct, field

from edge.util import files
from node.containers.replica import Container
from node.telemetry import cgroups, system

FS_ROOT = Path("/")
PROBE_MS_METRIC = "probe_ms"


class CpuUsage(Struct, frozen=True, kw_only=True):
    """The CPU seconds that a container had used at time ``at``."""

    at: float
    cpu: float


class ReplicaHealthStats(Struct, frozen=True, kw_only=True):
    """Restart counts and health check durations of replicas, by replica ID."""

    restarts: Mapping[str, int] = field(default_factory=dict)
    probes: Mapping[str, float] = field(default_factory=dict)
    """Seconds that each replica's last health check took."""


class WorkloadSampler(Struct, kw_only=True):
    """Samples container metrics, and keeps the last sample to compute CPU use."""

    cores: int
    root: Path = FS_ROOT
    _before: dict[str, CpuUsage] = field(default_factory=dict)

    def read(
        self, containers: Iterable[Container], health: ReplicaHealthStats, now: float
    ) -> dict[str, dict[str, float]]:
        """Return ``deployment/workload`` → metrics; ``now`` is monotonic."""
        metrics: dict[str, dict[str, float]] = {}
        before = self._before
        self._before = {}
        for container in containers:
            if not container.is_running:
                continue
            values = self._read(container, before.get(container.process_key), now)
            if container.slot in health.restarts:
                values["restarts"] = health.restarts[container.slot]
            if container.slot in health.probes:
                values[PROBE_MS_METRIC] = health.probes[container.slot] * system.MILLI_FACTOR
            totals = metrics.setdefault(f"{container.deployment}/{container.workload}", {})
            for key, value in values.items():
                total = totals.get(key, 0.0)
                totals[key] = max(total, value) if key == PROBE_MS_METRIC else total + value
        return metrics

    def _read(self, container: Container, before: CpuUsage | None, now: float) -> dict[str, float]:
        process = f"{self.root}/proc/{container.pid}"
        text = files.read_small_file_or_empty(f"{process}/cgroup")
        if container.id not in text:
            return {}  # it exited, and its PID was reused
        groups = cgroups.controller_paths(text)
        values = self._memory(groups) | self._written(groups) | self._network(process)
        cpu = self._cpu(groups)
        if cpu is None:
            return values
        self._before[container.process_key] = CpuUsage(at=now, cpu=cpu)
        if before and now > before.at:
            share = (cpu - before.cpu) / (now - before.at) / self.cores
            values["cpu_percent"] = 100.0 * max(0.0, share)
        return values

    def _cpu(self, groups: Mapping[str, tuple[str, ...]]) -> float | None:
        """Return the CPU seconds that a container has used since it started."""
        if text := self._file(groups, "cpuacct", "cpuacct.usage"):
            return int(text) / cgroups.NANOS_PER_SECOND
        used = cgroups.parse_stat_file_value(self._file(groups, "", "cpu.stat"), "usage_usec")
        return None if used is None else used / cgroups.MICROS_PER_SECOND

    def _memory(self, groups: Mapping[str, tuple[str, ...]]) -> dict[str, float]:
        """Return a container's memory use, without inactive file cache."""
        for name, file, cached in (
            ("memory", "memory.usage_in_bytes", "total_inactive_file"),
            ("", "memory.current", "inactive_file"),
        ):
            if used := self._file(groups, name, file):
                stat = self._file(groups, name, "memory.stat")
                reclaimable = cgroups.parse_stat_file_value(stat, cached) or 0
                return {"mem_used_bytes": max(0, int(used) - reclaimable)}
        return {}

    def _written(self, groups: Mapping[str, tuple[str, ...]]) -> dict[str, float]:
        """Return a container's bytes written to disk; cgroup v1 cannot count buffered writes."""
        text = self._file(groups, "", "io.stat")
        return {"disk_written_bytes": cgroups.parse_bytes_written(text)} if text else {}

    def _network(self, process: str) -> dict[str, float]:
        """Return a container's network byte counters; none if it uses host networking."""
        try:
            ours = os.readlink(f"{self.root}/proc/self/ns/net")  # noqa: PTH115 - cheaper
            is_own = os.readlink(f"{process}/ns/net") != ours  # noqa: PTH115
        except OSError:
            return {}
        text = files.read_small_file_or_empty(f"{process}/net/dev") if is_own else ""
        return {**system.sum_traffic(system.parse_network(text), ())} if text else {}

    def _file(self, groups: Mapping[str, tuple[str, ...]], controller: str, name: str) -> str:
        folders = groups.get(controller, ())
        texts = (files.read_small_file_or_empty(f"{self.root}/{each}/{name}") for each in folders)
        return next(filter(None, texts), "")
