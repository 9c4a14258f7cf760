"""A site whose daemons start quickly soon works again after it boots with a device missing."""

from math import inf

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.device.node import SimDevice
from node.failover import restarts
from node.failover.boot_wait import BOOT_WAIT
from node.lease.limit import SHORT_GRACE_MAX
from node.lease.protocol import EXTENDED_LEASE_MAX, SHORT_EXTENSION_MAX
from tests.sim import commands
from tests.sim.leader_site import NODES, LeaderSite, open_site
from tests.sim.strict_group import GROUP, group_device

world = commands.world
__all__ = ["world"]
QUICK_START = 1.0
SLOW_START = 25.0
AGREEMENT_TIME = EXTENDED_LEASE_MAX + 15
RECOVERY_TIME = 5.0
"""Seconds for the election, the promotion and the first write."""


def set_start_time(device: SimDevice, seconds: float) -> None:
    """Let each daemon of a device time its start, which the simulator otherwise leaves out."""

    def record_start(started: SimDevice) -> None:
        started.daemon.site.needed_grace = restarts.grace_period(seconds)

    device.on_start = record_start
    record_start(device)


def agree(site: LeaderSite, slow: str = "") -> None:
    site.cut_hub()
    for name, device in site.world.nodes.items():
        set_start_time(device, SLOW_START if name == slow else QUICK_START)
    site.wait(AGREEMENT_TIME)


def boot_without(site: LeaderSite, dead: str) -> float:
    """Cut the site's power; return the seconds from the boot until a write is acknowledged."""
    for device in site.world.nodes.values():
        device.cut_power()
    site.wait(30)
    booted_at = site.now
    for name in NODES:
        if name != dead:
            site.world.nodes[name].boot()
    site.wait_for_write(BOOT_WAIT + 60)
    return site.now - booted_at


def restart_leader(site: LeaderSite, last_start: float, next_start: float) -> bool:
    """Restart the leader's daemon; return whether its program has kept running."""
    program = site.program
    site.world.nodes[site.leader].restart_slowly(last_start, next_start)
    site.wait(60)
    return site.program is program


@pytest.mark.parametrize("role", ["leader", "standby"])
@pytest.mark.parametrize("copies", [3, 2])
def test_site_writes_after_the_short_extension(copies, role) -> None:
    with open_site(copies) as site:
        agree(site)
        outage = boot_without(site, site.leader if role == "leader" else site.standbys[0])
        assert SHORT_EXTENSION_MAX < outage < SHORT_EXTENSION_MAX + RECOVERY_TIME


@pytest.mark.long
def test_site_with_a_slow_device_keeps_its_long_extensions() -> None:
    with open_site() as site:
        agree(site, slow=site.leader)
        assert restart_leader(site, SLOW_START, SLOW_START)
        assert boot_without(site, site.leader) > EXTENDED_LEASE_MAX


def test_limited_device_survives_a_restart_that_is_four_times_as_slow_as_allowed() -> None:
    with open_site() as site:
        agree(site)
        assert restart_leader(site, SLOW_START, 12.0)
        assert not {each.kind for each in site.world.trace.lines} & {"failed", "fenced"}


@pytest.mark.long
def test_slow_replacement_is_not_limited() -> None:
    with open_site() as site:
        for device in site.world.nodes.values():
            set_start_time(device, QUICK_START)
        site.wait(AGREEMENT_TIME)
        slow = site.standbys[0]
        set_start_time(site.world.nodes[slow], SLOW_START)
        site.replace_device(slow)
        site.wait_until_whole()
        site.wait(AGREEMENT_TIME)
        while site.leader != slow:
            site.inject("kill", site.leader, 10)
            site.wait(25)  # until the rebooted voter votes again
            site.wait_until_whole()
        assert restart_leader(site, SLOW_START, SLOW_START)


@pytest.mark.long
def test_restored_voters_outwait_the_limited_extension_of_a_silent_holder(world) -> None:
    assert commands.deploy(world, GROUP, together=True) == ExitCode.OK
    for device in world.nodes.values():
        set_start_time(device, QUICK_START)
    holder = group_device(world.run_for(AGREEMENT_TIME), 2)
    voters = [device for name, device in world.nodes.items() if name != holder]
    for device in voters:
        device.save_disk()
    world.nodes[holder].restart_slowly(SLOW_START, inf)
    world.run_for(2)
    for device in voters:
        device.restore_disk()
        device.boot()
    assert group_device(world.run_for(SHORT_GRACE_MAX - 4), 2) == holder
    assert group_device(world.run_for(30), 2) != holder
