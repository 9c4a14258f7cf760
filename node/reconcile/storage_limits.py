"""Enforces `ephemeral_storage`, the limit on a container's writable layer.

Ordinary file systems have no such quota, so Podman measures the layer, which means
reading all its files. It is measured when total disk use has grown by the container's
remaining allowance, and periodically in case other files were deleted meanwhile.
"""

import asyncio
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import EdgeError
from edge.model import MIB
from node.containers import container_spec
from node.containers.container_spec import Host
from node.containers.replica import Container, Replica
from node.containers.runtime import Runtime

LOOK_EVERY = 10.0
"""Seconds between checks of the free disk space, which are cheap."""
COUNT_EVERY = 6 * 3600.0
"""Seconds between measurements while disk use grows little."""
REST = 100.0
"""Pause after a measurement, in multiples of its duration: at most 1 % of a core."""


class Count(Struct, frozen=True, kw_only=True):
    """A container's last measured size, and the growth of disk use since then."""

    size: int
    at: float
    took: float = 0.0
    """Seconds."""
    free: int
    """Free bytes on the disk at the last check."""
    since: int = 0
    """Bytes by which disk use grew between checks; decreases are ignored."""


def looked(usage: Count, free: int) -> Count:
    """Return the usage updated with the current free disk space."""
    return replace(usage, free=free, since=usage.since + max(0, usage.free - free))


def is_due(usage: Count, limit: int, now: float) -> bool:
    """Return whether a container may have exceeded its limit and must be measured."""
    if now < usage.at + REST * usage.took:
        return False
    return usage.size + usage.since > limit or now >= usage.at + COUNT_EVERY


def limits(
    replicas: Iterable[Replica], containers: Iterable[Container], host: Host
) -> dict[str, int]:
    """Return the bytes that running containers may write, by ID."""
    limited = {
        (each.slot, container_spec.digest(each, host)): limit
        for each in replicas
        if (limit := each.workload.resources.ephemeral_storage)
    }
    return {
        each.id: limited[each.slot, each.spec]
        for each in containers
        if each.is_running and (each.slot, each.spec) in limited
    }


class StorageLimits(Struct, kw_only=True):
    """Finds the containers that exceed their storage limit."""

    runtime: Runtime
    free: Callable[[], int]
    """Returns the free disk space in bytes."""
    clock: Callable[[], float]
    """A monotonic clock."""
    on_excess: Callable[[], None]
    excess: Mapping[str, str] = field(default_factory=dict)
    """Container ID → message about its exceeded limit."""
    _limits: Mapping[str, int] = field(default_factory=dict)
    _counts: dict[str, Count] = field(default_factory=dict)

    def watch(self, limits: Mapping[str, int]) -> None:
        """Watch exactly these containers: ID → bytes that each may write."""
        self._limits = limits
        self.excess = {k: why for k, why in self.excess.items() if k in limits}
        self._counts = {k: each for k, each in self._counts.items() if k in limits}

    async def run(self) -> None:
        """Check the limits periodically until cancelled."""
        while True:
            await asyncio.sleep(LOOK_EVERY)
            if self._limits:
                await self.look()

    async def look(self) -> None:
        """Measure the containers that may be over their limit; record violations."""
        for container, limit in self._limits.items():
            if container in self.excess:
                continue
            with suppress(EdgeError):  # the next check retries
                size = await self._size(container, limit)
                if size > limit and container in self._limits:
                    self.excess = {**self.excess, container: _reason(size, limit)}
                    self.on_excess()

    async def _size(self, container: str, limit: int) -> int:
        """Return a container's size, measuring it again only if that is due."""
        free, now = self.free(), self.clock()
        if container in self._counts:
            usage = self._counts[container] = looked(self._counts[container], free)
            if not is_due(usage, limit, now):
                return usage.size
        size = await self.runtime.written(container)
        took = self.clock() - now
        self._counts[container] = Count(size=size, at=now, took=took, free=free)
        return size


def _reason(size: int, limit: int) -> str:
    """Return the message for an exceeded limit, worded like the out-of-memory one."""
    wrote = f"wrote {size / MIB:.0f} MiB outside of its volumes"
    return f"{wrote}, its limit is {limit / MIB:.4g} MiB"
