"""When it is counted what containers wrote, and who is above the limit."""

import asyncio
from dataclasses import dataclass, field

import pytest

from edge.model import MIB, Resources
from node.reconcile import storage_limits
from node.reconcile.storage_limits import MEASURE_INTERVAL, LayerUsage, StorageLimiter
from tests.support.fake_runtime import FakeRuntime
from tests.support.replicas import HOST, a_container, a_replica, a_workload, exited

LAST = LayerUsage(size=10 * MIB, free=500 * MIB, at=1000.0, duration=0.1)


@pytest.mark.parametrize(
    ("looks", "now", "is_due"),
    [
        ((500,), 1100.0, False),
        ((410,), 1100.0, False),  # 90 MiB were left to write
        ((409,), 1100.0, True),
        ((450, 900, 859), 1100.0, True),  # somebody else made room in between
        ((409,), 1009.0, False),  # counting takes a hundredth of a core at most
        ((900,), 1100.0, False),
        ((900,), 1000.0 + MEASURE_INTERVAL, True),
    ],
)
def test_it_is_counted_when_the_limit_may_be_reached(looks, now, is_due):
    """An idle device reads no folders."""
    count = LAST
    for free in looks:
        count = storage_limits.with_free_space(count, free * MIB)
    assert storage_limits.is_due(count, 100 * MIB, now) is is_due


def test_only_what_runs_and_has_a_limit_is_watched():
    """The limit is that of the version that runs, also if it came later."""
    limited = a_workload(resources=Resources(ephemeral_storage=MIB))
    one, other = a_replica(workload=limited), a_replica("web/web.2")
    made = a_container(a_replica(), 1)
    containers = [made, a_container(other, 2)]
    assert storage_limits.container_limits([one, other], containers, HOST) == {made.id: MIB}
    assert storage_limits.container_limits([one], [exited(made)], HOST) == {}


@dataclass
class Device:
    """A device with one container."""

    room: int = 500 * MIB
    now: float = 1000.0
    woken: int = 0
    runtime: FakeRuntime = field(default_factory=FakeRuntime)

    def __post_init__(self) -> None:
        """Let the container write up to 1 MiB."""
        self.limits = StorageLimiter(
            runtime=self.runtime,
            free=lambda: self.room,
            clock=lambda: self.now,
            on_excess=self.wake,
        )
        self.limits.watch({"c1": MIB})

    def wake(self) -> None:
        """Count how often somebody has to act."""
        self.woken += 1

    def write(self, size: int) -> None:
        """Have the container write."""
        self.runtime.size += size
        self.room -= size

    def check(self) -> None:
        """Look once."""
        asyncio.run(self.limits.check())


def test_who_writes_too_much_is_named_until_it_is_gone():
    """With what it wrote, and what it may write."""
    device = Device()
    device.check()
    assert not device.limits.violations
    device.write(3 * MIB)
    device.check()
    device.check()
    assert "wrote 3 MiB" in device.limits.violations["c1"]
    assert "its limit is 1 MiB" in device.limits.violations["c1"]
    assert device.woken == 1
    device.limits.watch({"c2": MIB})
    assert not device.limits.violations


def test_podman_is_left_alone_while_the_disk_takes_little():
    """Its service has to start for each question."""
    device = Device()
    device.check()
    device.write(MIB // 2)
    device.check()
    assert device.runtime.asked == [("written", "c1")]
    device.limits.watch({"c1": MIB // 4})  # a new version allows less
    device.check()
    assert len(device.runtime.asked) == 2
    assert device.limits.violations
