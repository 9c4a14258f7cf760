"""An update turns a replica's failover off, and a later one may turn it on again."""

from itertools import combinations

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from edge.tools.sim.results import invariants
from tests.sim import commands
from tests.sim.commands import ROLLOUT, SERVICE, deploy

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long


@pytest.mark.parametrize("together", [True, False])
@pytest.mark.parametrize("world", [{"a": 3}], indirect=True)
def test_failover_works_again_after_it_was_off(world, together) -> None:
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
    set_failover("strict")
    assert {each.node for each in world.container_runs} == owners
    world.nodes[holder].cut_power()
    running = [each.slot for each in world.run_for(40).container_runs if each.is_running]
    assert sorted(running) == ["shop/db.1", "shop/web.1"]


@pytest.mark.parametrize("old", ["strict", "available"])
def test_standby_that_misses_the_end_of_failover_starts_no_second_copy(world, old) -> None:
    assert deploy(world, {"db": SERVICE | {"failover": old}}) == ExitCode.OK
    (first,) = world.run_for(5).container_runs
    standbys = sorted(world.nodes.keys() - {first.node})
    world.network.cut_links(network.links_between_groups(standbys, [network.BROKER]))
    deploy(world, {"db": SERVICE | {"failover": "none"}}, "--now")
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


class StrictSite:
    """Runs a ``strict`` workload whose standbys have lost their uplinks."""

    def __init__(self, world, workloads: dict, settings: dict) -> None:
        self.world = world
        self.workloads = workloads
        self.settings = settings
        assert self.deploy("strict") == ExitCode.OK
        (owner,) = {e.node for e in world.run_for(15).container_runs if e.slot == "shop/db.1"}
        self.owner = world.nodes[owner]
        self.standbys = sorted(world.nodes.keys() - {owner})
        self.lan = network.links_between_groups(self.standbys, [owner])
        self.uplinks = network.links_between_groups(self.standbys, [network.BROKER])
        world.network.cut_links(self.uplinks)

    def deploy(self, mode: str, *options: str) -> int:
        workloads = {name: SERVICE | e | {"failover": mode} for name, e in self.workloads.items()}
        return deploy(self.world, workloads, *options, **self.settings)

    def has_run_twice(self) -> bool:
        pairs = combinations(self.world.container_runs, 2)
        now = self.world.kernel.now
        return any(a.slot == b.slot and invariants.find_overlap(a, b, now) for a, b in pairs)

    def runs_once(self) -> bool:
        running = [each.slot for each in self.world.container_runs if each.ended_at is None]
        return sorted(running) == [f"shop/{name}.1" for name in self.workloads]


SHAPES = {
    "plain": ({"db": {}}, {}),
    "served": ({"db": {"serves": ["80"]}}, {}),
    "rollout": ({"db": {"serves": ["80"]}}, {"rollout": ROLLOUT}),
    "group": ({"db": {}, "web": {}}, {"together": True}),
    "data": ({"db": {"volumes": ["data:/data"], "replicate": {"every": "10s"}}}, {}),
}


@pytest.fixture(params=SHAPES)
def site(world, request, monkeypatch) -> StrictSite:
    monkeypatch.setattr(runtime, "SLOW_STOP_CHANCE", 1.0)
    return StrictSite(world, *SHAPES[request.param])


def test_standbys_without_an_uplink_take_nothing_over_in_a_later_split(world, site) -> None:
    site.deploy("none", "--now")
    world.network.cut_links(site.lan)
    world.run_for(30)
    assert site.runs_once()
    assert not site.has_run_twice()


def test_returning_owner_waits_for_a_takeover_that_the_hub_has_missed(world, site) -> None:
    site.owner.cut_power()
    world.kernel.after(45, site.owner.boot)
    world.kernel.after(60, lambda: world.network.restore_links(site.uplinks))
    world.run_for(15)
    site.deploy("none")
    world.run_for(60)
    assert site.runs_once()
    assert not site.has_run_twice()


@pytest.mark.parametrize("options", ["", "--now"], ids=["gate", "now"])
def test_update_in_a_split_waits_until_the_split_ends(world, site, options) -> None:
    world.network.cut_links(site.lan)
    world.run_for(30)
    assert site.deploy("none", options) == ExitCode.TIMED_OUT
    world.network.restore_links(site.lan)
    world.network.restore_links(site.uplinks)
    world.run_for(90)
    assert site.runs_once()
    assert not any(each.is_strict for each in world.container_runs if each.is_running)
    assert not site.has_run_twice()
