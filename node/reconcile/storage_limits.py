"""Enforces `ephemeral_storage`, the limit on a container's writable layer.

Ordinary file systems have no such quota, so Podman measures the layer, which means reading all its
files. As that is slow, a container is measured only when total disk use has grown enough for it to
exceed its limit. It is also measured periodically, because deleted files can hide that growth.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import EdgeError
from edge.util.units import HOUR, MIB
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica
from node.containers.runtime import Runtime

DISK_POLL_INTERVAL = 10.0
"""Seconds between checks of the free disk space, which are cheap."""
DISK_USAGE_SCAN_INTERVAL = 6 * HOUR
"""Maximum seconds between measurements of a container's writable layer."""
SCAN_PAUSE_FACTOR = 100.0
"""Wait this many times as long as a size measurement took, to use at most 1 % of a CPU."""


class WritableLayerUsage(Struct, frozen=True, kw_only=True):
    """A container's last measured size, and the growth of disk use since then."""

    size: int
    at: float
    duration: float = 0.0
    """Seconds that the last measurement took."""
    free: int
    """Free bytes on the disk at the last check."""
    growth: int = 0
    """Bytes by which total disk use has grown since the measurement, ignoring decreases."""


def update_usage_estimate(usage: WritableLayerUsage, free: int) -> WritableLayerUsage:
    """Return a container's disk usage estimate, updated with the current free disk space."""
    return replace(usage, free=free, growth=usage.growth + max(0, usage.free - free))


def is_measurement_due(usage: WritableLayerUsage, limit: int, now: float) -> bool:
    """Return whether a container may have exceeded its limit and must be measured."""
    if now < usage.at + SCAN_PAUSE_FACTOR * usage.duration:
        return False
    return usage.size + usage.growth > limit or now >= usage.at + DISK_USAGE_SCAN_INTERVAL


def container_limits(
    replicas: Iterable[Replica], containers: Iterable[Container], host: HostSettings
) -> dict[str, int]:
    """Return the bytes that running containers may write, by ID."""
    limited = {
        (each.slot, container_spec.spec_digest(each, host)): limit
        for each in replicas
        if (limit := each.workload.resources.ephemeral_storage)
    }
    running = (each for each in containers if each.is_running)
    return {e.id: limited[e.slot, e.spec] for e in running if (e.slot, e.spec) in limited}


class StorageLimiter(Struct, kw_only=True):
    """Finds the containers that exceed their storage limit."""

    runtime: Runtime
    free: Callable[[], int]
    """Returns the free disk space in bytes."""
    clock: Callable[[], float]
    """A monotonic clock."""
    on_excess: Callable[[], None]
    violations: Mapping[str, str] = field(default_factory=dict)
    """Container ID → message about its exceeded limit."""
    _limits: Mapping[str, int] = field(default_factory=dict)
    _counts: dict[str, WritableLayerUsage] = field(default_factory=dict)

    def set_limits(self, limits: Mapping[str, int]) -> Mapping[str, str]:
        """Set the limits in bytes of the containers to watch, by ID; return their violations."""
        self._limits = limits
        self.violations = {k: why for k, why in self.violations.items() if k in limits}
        self._counts = {k: each for k, each in self._counts.items() if k in limits}
        return self.violations

    async def run(self) -> None:
        """Check the limits periodically until cancelled."""
        while True:
            await asyncio.sleep(DISK_POLL_INTERVAL)
            if self._limits:
                await self.check()

    async def check(self) -> None:
        """Measure the containers that may be over their limit; record violations."""
        for container, limit in self._limits.items():
            if container in self.violations:
                continue
            with suppress(EdgeError):  # the next check retries
                size = await self._size(container, limit)
                if size > limit and container in self._limits:
                    self.violations = {**self.violations, container: _reason(size, limit)}
                    self.on_excess()

    async def _size(self, container: str, limit: int) -> int:
        """Return a container's size, measuring it again only if that is due."""
        free = self.free()
        now = self.clock()
        if container in self._counts:
            usage = self._counts[container] = update_usage_estimate(self._counts[container], free)
            if not is_measurement_due(usage, limit, now):
                return usage.size
        size = await self.runtime.writable_layer_bytes(container)
        took = self.clock() - now
        self._counts[container] = WritableLayerUsage(size=size, at=now, duration=took, free=free)
        return size


def _reason(size: int, limit: int) -> str:
    """Return the message for an exceeded limit, worded like the out-of-memory one."""
    wrote = f"wrote {size / MIB:.0f} MiB outside of its volumes"
    return f"{wrote}, its limit is {limit / MIB:.4g} MiB"
