"""A new revision reaches a site whose failover the hub does not know of."""

from dataclasses import replace

import msgspec
import pytest

from edge import envelope
from edge.names import Slot
from edge.rollout.shapes import Rollout, Wave
from edge.tools.sim import fleet, network
from edge.tools.sim.scenario import generators
from edge.tools.sim.simulation import Simulation
from hub.api import bundle_rows
from hub.fleet import devices
from hub.intake import decision
from node.bundles import progress
from node.failover.owners import ReplicaOwner

SLOT = Slot("web/web.1")
WEB = generators.fake_workload("web", "available", 1)
ONE_WAVE = Rollout(strategy="rolling", waves=(Wave(share=10_000),))


class Site:
    """Three devices without an uplink; `taker` runs the replica of `first`, which is off."""

    def __init__(self, workload=WEB, *, has_assignments: bool = True) -> None:
        quiet = replace(generators.healthy_scenario(1), busy=(), link_quality=network.GOOD_LAN)
        everywhere = generators.fake_workload("log", "none", every="*")  # all get an assignment
        deployments = {"web": (workload,), "log": (everywhere,)}
        if not has_assignments:
            del deployments["log"]
        self.world = Simulation(replace(quiet, sites={"a": 3}, deployments=deployments))
        self.nodes = self.world.nodes
        self.uplinks = network.links_between_groups(self.nodes, [network.HUB, network.BROKER])
        self.run(10)
        ((self.first, _),) = self.running()
        self.world.network.cut_links(self.uplinks)
        self.nodes[self.first].cut_power()
        self.run(15)
        ((self.taker, _),) = self.running()

    def run(self, seconds: float) -> None:
        self.world.run(self.world.kernel.now + seconds)

    def running(self) -> list[tuple[str, int]]:
        runs = (each for each in self.world.container_runs if each.slot == SLOT)
        return [(each.node, each.version) for each in runs if each.is_running]

    def owners(self) -> set[str]:
        """Return the owners that the running daemons have recorded."""
        daemons = (each.daemon for each in self.nodes.values() if each.daemon)
        ids = (each.site.failover.ownership.owner_device_id(SLOT) for each in daemons)
        return {self.world.environment.names.get(each, "") for each in ids}

    def taker_progress(self) -> str:
        daemon = self.nodes[self.taker].daemon
        return progress.device_state(daemon.agent, daemon.reconciler.core.statuses)

    def deploy(self, **changes) -> bytes:
        changed = msgspec.structs.replace(WEB, env={"MENU": "new"})
        document, _ = fleet.signed_deployment("web", (changed,), 2)
        document = msgspec.structs.replace(document, **changes)
        self.world.monitor.signed["web", 2] = document
        data = fleet.sign_as_operator(document)
        problem = self.world.hub.submit(data)
        assert not problem
        return data

    def import_bundle(self, *names: str) -> None:
        state, now = self.world.hub.state, self.world.hub.now
        members = [*devices.device_statuses(state.ledger, state.device_liveness_data, now).values()]
        ids = frozenset(each.device for each in members)
        decided = decision.compute_scheduling_decision(state, now, ids)
        key = fleet.signing_key("hub")
        signed = tuple(decision.sign_document(each, key) for each in decided.documents_to_sign)
        decision.apply_scheduling_decision(state, decided, signed)
        export = bundle_rows.site_export(state, members, {})
        for each in export.devices:
            if each.name in names:
                for batch in each.batches:
                    self.deliver(each.name, *(export.documents[number] for number in batch))

    def deliver(self, name: str, *documents: bytes) -> None:
        daemon = self.nodes[name].daemon
        daemon.agent.rollouts.is_catching_up = False
        daemon.agent.receive(envelope.bundle(documents))
        daemon.handle_desired_change()

    def assert_fails_over(self) -> None:
        ((owner, revision),) = self.running()
        assert self.owners() == {owner}
        self.nodes[owner].cut_power()
        self.run(15)
        ((successor, successor_revision),) = self.running()
        assert (self.owners(), successor_revision) == ({successor}, revision)
        violations = self.world.monitor.violations
        assert not violations


@pytest.mark.parametrize("changes", [{}, {"rollout": ONE_WAVE, "fallback": 1}])
def test_bundle_updates_a_replica_on_the_device_that_took_it_over(changes) -> None:
    site = Site()
    site.deploy(**changes)
    site.import_bundle(*site.nodes.keys() - {site.first})
    site.run(20)
    assert (site.running(), site.taker_progress()) == ([(site.taker, 2)], "updated")
    site.nodes[site.first].boot()
    site.import_bundle(site.first)
    site.run(20)
    site.assert_fails_over()


def test_taken_over_replica_waits_for_its_wave_also_after_a_restart() -> None:
    site = Site()
    waves = (Wave(nodes=(site.first,)), Wave(share=10_000))
    site.deploy(rollout=Rollout(strategy="canary", waves=waves), fallback=1)
    runs = site.world.container_runs
    count = len(runs)
    site.import_bundle(site.taker)
    site.run(5)
    site.nodes[site.taker].kill_daemon()
    site.nodes[site.taker].start_daemon()
    site.run(20)
    assert (site.running(), len(runs)) == ([(site.taker, 1)], count)
    assert site.taker_progress() == "waiting"


def test_revision_that_arrives_before_the_hub_knows_of_the_takeover_stops_nothing() -> None:
    site = Site()
    site.deliver(site.taker, site.deploy())
    site.run(5)
    assert site.running() == [(site.taker, 1)]
    site.world.network.restore_links(site.uplinks)
    site.run(40)
    assert [revision for _, revision in site.running()] == [2]
    site.nodes[site.first].boot()
    site.run(20)
    site.assert_fails_over()


@pytest.mark.parametrize("change", [{"replicas": 0}, {"require": {"role": "other"}}])
def test_revision_stops_a_takeover_on_a_device_that_never_had_an_assignment(change: dict) -> None:
    site = Site(has_assignments=False)
    site.deliver(site.taker, site.deploy(workloads=(msgspec.structs.replace(WEB, **change),)))
    site.world.network.restore_links(site.uplinks)
    site.run(20)
    assert site.running() == []


def test_taken_over_replica_that_no_longer_fails_over_waits_for_the_switch() -> None:
    """The edit needs a layout switch, which only the hub can order. A bundle changes nothing."""
    site = Site()
    site.deploy(workloads=(generators.fake_workload("web", "none", 1),))
    site.import_bundle(site.taker)
    site.run(5)
    assert site.running() == [(site.taker, 1)]
    site.world.network.restore_links(site.uplinks)
    site.nodes[site.first].boot()
    site.run(60)
    assert site.running() == [(site.taker, 2)]
    *earlier, last = (each for each in site.world.container_runs if each.slot == SLOT)
    assert all(each.ended_at <= last.began_at for each in earlier)
    assert {each.version for each in earlier} == {1}
    violations = site.world.monitor.violations
    assert not violations


@pytest.mark.parametrize("mode", ["available", "strict"])
def test_owners_converge_after_a_takeover_was_given_up(mode: str) -> None:
    """The assigned device never learns of the takeover, and continues in the lower term."""
    site = Site(generators.fake_workload("web", mode, 1, lease=5.0))
    (third,) = site.nodes.keys() - {site.first, site.taker}
    site.nodes[third].cut_power()
    taker = site.nodes[site.taker].daemon
    taker.site.failover.ownership.owners[SLOT] = ReplicaOwner(device="", term=2)
    taker.agent.assigned.clear()
    taker.handle_desired_change()
    site.run(1)
    site.nodes[site.taker].cut_power()
    for each in (site.first, site.taker, third):
        site.nodes[each].boot()
    site.run(40)
    site.assert_fails_over()


@pytest.mark.long
@pytest.mark.parametrize("changes", [{}, {"rollout": ONE_WAVE, "fallback": 1}])
def test_former_owner_does_not_start_the_revision_that_it_last_knew(changes) -> None:
    strict = generators.fake_workload("web", "strict", 1)
    site = Site(strict)
    site.world.network.restore_links(site.uplinks)
    site.run(40)
    site.deploy(workloads=(msgspec.structs.replace(strict, env={"MENU": "new"}),), **changes)
    site.run(40)
    assert site.running() == [(site.taker, 2)]
    site.world.network.cut_links(site.uplinks)
    (third,) = site.nodes.keys() - {site.first, site.taker}
    site.nodes[site.taker].cut_power()
    site.nodes[third].cut_power()
    earlier = len(site.world.container_runs)
    site.nodes[site.first].boot()
    site.run(15)
    site.nodes[third].boot()
    site.run(40)
    site.world.network.restore_links(site.uplinks)
    site.run(40)
    assert len(site.running()) == 1
    assert {e.version for e in site.world.container_runs[earlier:] if e.slot == SLOT} == {2}
