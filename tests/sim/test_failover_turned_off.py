"""An update turns a replica's failover off, and a later one may turn it on again."""

import pytest

from edge.ctl.output.exits import ExitCode
from edge.sim import network
from tests.sim.test_commands import SERVICE, deploy, world

__all__ = ["world"]
pytestmark = pytest.mark.long


@pytest.mark.parametrize("together", [True, False])
@pytest.mark.parametrize("world", [{"a": 3}], indirect=True)
def test_standby_keeps_its_term_while_failover_is_off(world, together) -> None:
    def set_failover(mode: str) -> None:
        workloads = dict.fromkeys(("db", "web"), SERVICE | {"failover": mode})
        assert deploy(world, workloads, together=together) == ExitCode.OK
        world.run_for(10)

    set_failover("strict")
    owners = {each.node for each in world.container_runs}
    standby = world.nodes[min(world.nodes.keys() - owners)]
    (holder,) = {each.node for each in world.container_runs if each.slot == "shop/web.1"}
    world.nodes[holder].daemon.site.failover.ownership.raise_term("shop/web.1", 7)
    world.run_for(10)  # only a term that has won the lease is kept
    set_failover("none")
    standby.cut_power()
    standby.boot()
    world.run_for(10)
    assert standby.daemon.site.failover.ownership.dormant["shop/web.1"] >= 7
    set_failover("strict")
    assert standby.daemon.site.failover.ownership.current_term("shop/web.1") >= 7
    assert {each.node for each in world.container_runs} == owners


@pytest.mark.parametrize("old", ["strict", "available"])
def test_standby_that_misses_the_end_of_failover_starts_no_second_copy(world, old) -> None:
    assert deploy(world, {"db": SERVICE | {"failover": old}}) == ExitCode.OK
    (first,) = world.run_for(5).container_runs
    standbys = sorted(world.nodes.keys() - {first.node})
    world.network.cut_links(network.links_between_groups(standbys, [network.BROKER]))
    assert deploy(world, {"db": SERVICE | {"failover": "none"}}) == ExitCode.OK
    assert {each.node for each in world.run_for(60).container_runs} == {first.node}


@pytest.mark.parametrize("world", [{"a": 3}], indirect=True)
def test_takeover_that_waits_for_the_lease_ends_with_the_failover(world) -> None:
    def set_failover(mode: str) -> None:
        service = SERVICE | {"failover": mode}
        workloads = {"db": service | {"serves": ["80:8081"]}, "web": service}
        rollout = {"healthy_for": "10s"}
        assert deploy(world, workloads, together=True, rollout=rollout) == ExitCode.OK

    set_failover("strict")
    owners = {(each.slot, each.node) for each in world.run_for(10).container_runs}
    standby = world.nodes[min(world.nodes.keys() - {node for _, node in owners})]
    site = standby.daemon.site
    # As after a takeover race, the standby has yet to see the winner's claim.
    others = sorted(world.nodes.keys() - {standby.name})
    links = network.links_between_groups([standby.name], others)
    world.network.cut_links(links)
    world.run_for(5)
    site.failover.ownership.take_over("shop/db.1", site.failover.me, site.clock())
    site.wakeup.set()  # an idle loop would notice the change only at its next poll
    assert "shop/db.1" in world.run_for(2).nodes[standby.name].daemon.agent.assigned
    world.kernel.after(3, lambda: world.network.restore_links(links))
    set_failover("none")
    assert {(each.slot, each.node) for each in world.run_for(40).container_runs} == owners
    assert not standby.daemon.agent.assigned
