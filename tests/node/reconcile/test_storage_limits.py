"""Enforcement of the limit on a container's writable layer."""

import asyncio
from dataclasses import dataclass, field

import pytest

from edge.model import MIB, Resources
from node.reconcile import storage_limits
from node.reconcile.storage_limits import (
    DISK_USAGE_SCAN_INTERVAL,
    StorageLimiter,
    WritableLayerUsage,
)
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import HOST, a_container, a_replica, a_workload, exited

LAST = WritableLayerUsage(size=10 * MIB, free=500 * MIB, at=1000.0, duration=0.1)


@pytest.mark.parametrize(
    ("readings", "now", "is_due"),
    [
        ((500,), 1100.0, False),
        ((410,), 1100.0, False),  # 90 MiB were left to write
        ((409,), 1100.0, True),
        ((450, 900, 859), 1100.0, True),  # other files were deleted in between
        ((409,), 1009.0, False),  # measuring may use at most 1 % of a core
        ((900,), 1100.0, False),
        ((900,), 1000.0 + DISK_USAGE_SCAN_INTERVAL, True),
    ],
)
def test_layer_is_measured_when_the_limit_may_be_reached(readings, now, is_due):
    count = LAST
    for free in readings:
        count = storage_limits.update_usage_estimate(count, free * MIB)
    assert storage_limits.is_measurement_due(count, 100 * MIB, now) is is_due


def test_only_running_containers_with_a_limit_are_watched():
    limited = a_workload(resources=Resources(ephemeral_storage=MIB))
    one, other = a_replica(workload=limited), a_replica("web/web.2")
    built = a_container(a_replica(), 1)
    containers = [built, a_container(other, 2)]
    assert storage_limits.container_limits([one, other], containers, HOST) == {built.id: MIB}
    assert storage_limits.container_limits([one], [exited(built)], HOST) == {}


@dataclass
class Device:
    """A device with one container."""

    space: int = 500 * MIB
    now: float = 1000.0
    woken: int = 0
    runtime: FakeRuntime = field(default_factory=FakeRuntime)

    def __post_init__(self) -> None:
        """Let the container write up to 1 MiB."""
        self.limits = StorageLimiter(
            runtime=self.runtime,
            free=lambda: self.space,
            clock=lambda: self.now,
            on_excess=self.wake,
        )
        self.limits.set_limits({"c1": MIB})

    def wake(self) -> None:
        self.woken += 1

    def write(self, size: int) -> None:
        self.runtime.size += size
        self.space -= size

    def check(self) -> None:
        asyncio.run(self.limits.check())


def test_violation_is_reported_until_the_container_is_gone():
    device = Device()
    device.check()
    assert not device.limits.violations
    device.write(3 * MIB)
    device.check()
    device.check()
    assert "wrote 3 MiB" in device.limits.violations["c1"]
    assert "its limit is 1 MiB" in device.limits.violations["c1"]
    assert device.woken == 1
    device.limits.set_limits({"c2": MIB})
    assert not device.limits.violations


def test_small_disk_growth_causes_no_measurement():
    """Each query starts Podman's service."""
    device = Device()
    device.check()
    device.write(MIB // 2)
    device.check()
    assert device.runtime.asked == [("written", "c1")]
    device.limits.set_limits({"c1": MIB // 4})  # a new version allows less
    device.check()
    assert len(device.runtime.asked) == 2
    assert device.limits.violations
