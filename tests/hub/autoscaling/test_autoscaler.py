"""The real hub and real devices in virtual time; only the figures are invented."""

from collections import Counter
from dataclasses import replace

import pytest
from msgspec import structs

from edge import documents
from edge.model import Port, Resources, Scale
from edge.rollout.shapes import Limit, Rollout, Wave
from edge.sim import fleet, network
from edge.sim.network import GOOD_LAN
from edge.sim.scenario import generators
from edge.sim.simulation import Simulation
from hub.autoscaling import autoscaler

pytestmark = pytest.mark.slow


def shop(devices: int = 2, failover: str = "available", **more) -> Simulation:
    """One replica, of up to three."""
    more |= {"scale": Scale(max=3, cpu=70), "resources": Resources(cpus=0.5)}
    web = generators.fake_workload("web", failover, 1, **more)
    quiet = replace(
        generators.quiet_scenario(3), sites={"a": devices}, busy=(), link_quality=GOOD_LAN
    )
    return Simulation(replace(quiet, deployments={"shop": (web,)})).run(30.0)


def running(world: Simulation) -> list[str]:
    """The numbers of the slots, once for each container."""
    return sorted(each.slot[-1] for each in world.container_runs if each.is_running)


def load(world: Simulation, cores: float, minutes: int) -> None:
    """Let callers need so many cores; each device tells its part."""
    for _ in range(minutes):
        nodes = Counter(each.node for each in world.container_runs if each.is_running)
        for name, count in nodes.items():
            daemon = world.nodes[name].daemon
            used = 100 * cores * count / nodes.total() / daemon.agent.facts.cpus
            topic = f"edge/v1/{fleet.FLEET_NAME}/nodes/{name}/telemetry/workload/shop/web"
            said = b'{"cpu_percent":%f}' % used
            world.broker.publish(daemon.uplink.session, topic, said, retain=False)
        world.run(world.kernel.now + 60)


def cut_off(world: Simulation):
    """Take hub and broker away; return the wires."""
    wires = network.links_of(network.BROKER, [*world.nodes, network.HUB])
    world.network.cut(wires)
    return wires


@pytest.mark.parametrize("failover", ["available", "none"])
def test_replicas_follow_the_load(failover: str) -> None:
    """Up to what was signed, down, and up again; devices refuse none of it."""
    world = shop(failover=failover)
    load(world, 5.0, 13)
    assert running(world) == ["1", "2", "3"]
    load(world, 0.4, 32)
    assert running(world) == ["1", "2"]
    load(world, 5.0, 5)
    assert running(world) == ["1", "2", "3"]
    assert not [each for each in world.trace.lines if each.kind == "refused"]


@pytest.mark.long
def test_a_further_replica_is_taken_over_until_the_hub_ends_it() -> None:
    """After that no loss of a device brings it back."""
    world = shop(3)
    load(world, 0.5, 5)
    for numbers in (["1", "2"], ["1"]):
        *_, holder = (e.node for e in world.container_runs if e.slot == "shop/web.2")
        wires = cut_off(world)
        world.nodes[holder].kill()
        world.run(world.kernel.now + 30)
        assert running(world) == numbers
        world.network.heal(wires)
        world.nodes[holder].boot()
        world.run(world.kernel.now + 60)
        world.hub.decide()
        load(world, 0.1, 33 if "2" in numbers else 1)
        assert running(world) == ["1"]


def test_the_number_outlives_the_memory_of_the_hub_and_a_version() -> None:
    """Neither is a reason to leave callers with one replica."""
    world = shop()
    load(world, 0.5, 5)
    world.hub.state.scales = {}
    world.hub.restart()
    workloads = world.scenario.deployments["shop"]
    assert not world.hub.submit(fleet.signed_deployment("shop", workloads, version=2)[1])
    world.run(world.kernel.now + 30)
    assert running(world) == ["1", "2"]


def test_one_more_without_a_device_is_told_and_no_failure() -> None:
    """Two devices have the port twice."""
    world = shop(ports=(Port(host=80, container=80),))
    load(world, 5.0, 10)
    state, now = world.hub.state, world.hub.now
    assert not state.placement.unplaced
    told = state.view(now).scales["shop/web"]
    assert told.startswith("2 of 1\N{EN DASH}3, 100 %; cannot place shop/web.3: ")
    assert len([*autoscaler.scaling_events({}, state.scales, now)]) == 1
    assert not [*autoscaler.scaling_events(state.scales, state.scales, now)]


def test_a_narrower_range_holds_once_its_version_has_proved_itself() -> None:
    """Until then the version before serves with all its replicas."""
    world = shop()
    load(world, 0.5, 5)
    (web,) = world.scenario.deployments["shop"]
    web = structs.replace(web, scale=Scale(max=1, cpu=70), env={"NEW": "1"})
    limits = Rollout(
        strategy="rolling",
        waves=(Wave(share=10_000),),
        max_unavailable=Limit(count=1),
        healthy_for=60.0,
    )
    second, _ = fleet.signed_deployment("shop", (web,), version=2)
    second = structs.replace(second, rollout=limits, fallback=1)
    assert not world.hub.submit(documents.sign(second, fleet.signing_key("operator")))
    assert "2" in running(world.run(world.kernel.now + 30))
    assert running(world.run(world.kernel.now + 90)) == ["1"]
