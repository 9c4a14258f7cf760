"""Which data is in use after a pulled cable or a split, and which device its neighbours follow."""

import pytest
from msgspec.structs import replace

from edge.tools.sim import network
from edge.tools.sim.device import runtime
from edge.tools.sim.scenario.faults import SimFault, parse_link_cut
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation
from node.failover import claims
from tests.sim.addresses import ADDRESS, Site
from tests.sim.data_helpers import (
    NODES,
    SYNC_LAG,
    database,
    diverged,
    fault,
    missing_rows,
    rows_on,
    running,
    writer,
)

SLOT = "db/db.1"


def site(*injected, devices=2, failover="available", seed=1, **changes):
    (workload,) = database(failover).workloads
    deployments = {"db": (replace(workload, **changes),)}
    scenario = Scenario(
        seed=seed, sites={"a": devices}, deployments=deployments, duration=300.0, faults=injected
    )
    return Simulation(scenario)


def unplug(node, until=90.0):
    return SimFault(kind="unplug", node=node, at=40.0, until=until)


def split(node, *also, until=90.0):
    hosts = [*NODES, network.HUB, network.BROKER, *also]
    return SimFault(kind="cut", pairs=network.links_of_host(node, hosts), at=40.0, until=until)


def successor(simulation):
    (name,) = set(running(simulation)) - {"n1"}
    return name


def owners(simulation):
    daemons = (each.daemon for each in simulation.nodes.values() if each.daemon)
    tables = (each.site.failover.ownership for each in daemons)
    return {(each.owner_device_id(SLOT), each.current_term(SLOT)) for each in tables}


@pytest.mark.parametrize(
    ("devices", "cut"),
    [
        (2, unplug("n1")),
        (3, unplug("n1")),
        (3, split("n1")),
        (2, split("n1", network.GATEWAY)),
        (2, fault("crash", "n1@40s-90s")),
        (3, fault("pause", "n1@40s-90s")),
    ],
)
def test_writes_of_the_better_connected_side_stay(devices, cut):
    simulation = site(cut, devices=devices).run(85.0)
    taker = successor(simulation)
    sold = rows_on(simulation, taker)
    simulation.run(120.0)
    assert writer(simulation) == taker
    assert sold <= rows_on(simulation, taker)


@pytest.mark.parametrize("rejoin", ["keep_taker", "keep_longest"])
@pytest.mark.long
def test_unplugged_standby_takes_over_nothing(rejoin):
    simulation = site(unplug("n2"), fault("kill", "n2@45s-50s"), rejoin=rejoin).run(120.0)
    assert {each.node for each in simulation.container_runs} == {"n1"}
    assert not diverged(simulation)


@pytest.mark.parametrize("cut", [split("n1"), split("n2", network.GATEWAY)])
@pytest.mark.long
def test_original_stays_unless_the_other_side_was_better_connected(cut):
    simulation = site(cut).run(130.0)
    assert writer(simulation) == "n1"
    assert diverged(simulation) == {"n2"}


@pytest.mark.long
def test_keep_original_still_prefers_an_unplugged_original():
    assert writer(site(unplug("n1"), rejoin="keep_original").run(130.0)) == "n1"


@pytest.mark.long
def test_winner_keeps_its_data_if_it_restarts_soon_after_the_split():
    simulation = site(split("n2", network.GATEWAY), fault("stop", "n1@98s")).run(140.0)
    assert diverged(simulation) == {"n2"}


def test_directly_cabled_pair_fails_over():
    simulation = site(fault("kill", "n1@40s"))
    simulation.network.cable_directly("n1", "n2")
    assert writer(simulation.run(70.0)) == "n2"


@pytest.mark.long
def test_unplugged_original_yields_to_the_copy_of_a_successor_that_has_died():
    cut = unplug("n1", until=110.0)
    taker = successor(site(cut, devices=3).run(85.0))
    simulation = site(cut, fault("kill", f"{taker}@105s"), devices=3).run(105.0 - SYNC_LAG)
    sold = rows_on(simulation, taker)
    simulation.run(170.0)
    assert sold <= rows_on(simulation, writer(simulation))


@pytest.mark.parametrize("stop_seconds", [0.3, 8.0])
@pytest.mark.parametrize("seed", [2, *(pytest.param(e, marks=pytest.mark.long) for e in (0, 1, 3))])
def test_former_primary_that_boots_first_does_not_roll_the_data_back(
    seed, stop_seconds, monkeypatch
):
    for name in ("CONTAINER_STOP_SECONDS", "SLOW_STOP_SECONDS"):
        monkeypatch.setattr(runtime, name, (stop_seconds, stop_seconds))
    cuts = (fault("kill", "n1@40s-100s"), fault("kill", "n2@90s-130s"))
    simulation = site(*cuts, parse_link_cut("hub@30s", NODES), seed=seed).run(125.0)
    assert not any(each.is_running and each.volumes for each in simulation.container_runs)
    sold = rows_on(simulation, "n2")
    simulation.run(170.0)
    assert sold <= rows_on(simulation, writer(simulation))


@pytest.mark.long
def test_strict_copy_is_not_promoted_without_its_lease():
    simulation = site(fault("kill", "n1@47s-90s"), failover="strict").run(140.0)
    assert not missing_rows(simulation)
    assert not diverged(simulation)


@pytest.mark.parametrize("seed", range(12, 0, -1))
@pytest.mark.long
def test_devices_agree_on_the_lease_holder_and_its_term_after_a_split(seed):
    cut = split("n1", until=80.0 + 1.3 * seed)
    simulation = site(cut, devices=3, failover="strict", seed=seed, lease=30.0).run(115.0)
    assert len(owners(simulation)) == 1


@pytest.mark.parametrize(("seed", "claim_at"), [(1, 93.0), (2, 93.0), (3, 0.0), (4, 0.0)])
@pytest.mark.long
def test_callers_return_only_after_the_losing_original_has_stopped(seed, claim_at, monkeypatch):
    """They are still connected to it, so it would acknowledge writes that are then set aside."""
    (db,) = database("available").workloads
    web = replace(db, name="web", volumes=(), replicate=None, replicas=2)
    deployments = {"db": (db,), "web": (web,)}
    scenario = Scenario(
        seed=seed, sites={"a": 2}, deployments=deployments, duration=120.0, faults=(unplug("n1"),)
    )
    simulation = Simulation(scenario).run(89.0)
    loser = simulation.nodes["n1"].daemon
    winner = simulation.nodes["n2"].daemon.site.failover

    def decode_with_delay(*entry, decode=claims.decode):
        claim = decode(*entry)
        return None if claim and claim.slot == SLOT and simulation.kernel.now < claim_at else claim

    monkeypatch.setattr(claims, "decode", decode_with_delay)
    monkeypatch.setattr(runtime, "SLOW_STOP_CHANCE", 1.0)

    def is_routed_to_loser():
        return any(winner.ownership.owner_device_id(f"web/web.{n}") != winner.me for n in (1, 2))

    for step in range(1000):
        simulation.run(90.0 + step / 50)
        has_original = any(e.slot == SLOT and e.is_running for e in loser.agent.observed.containers)
        assert not (has_original and is_routed_to_loser())
    assert is_routed_to_loser()


@pytest.mark.parametrize(("lone", "connected"), [("n1", "n2"), ("n2", "n1")])
@pytest.mark.long
def test_clients_of_a_pair_stay_on_the_side_that_reached_the_gateway(lone, connected):
    shop = Site(site(split(lone, network.GATEWAY, "client")).run(3.0))
    shop.set_address(ADDRESS)
    shop.simulation.run(89.0)
    assert shop.holders() == {lone, connected}
    for step in range(500):
        shop.simulation.run(90.0 + step / 50)
        assert shop.client.arp_cache[ADDRESS] == connected
    assert shop.holders() == {connected}
