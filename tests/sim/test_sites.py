"""One in each site: taken over there, and only there, while hub and broker are away."""

from dataclasses import replace

import pytest

from edge.sim import network
from edge.sim.network import GOOD_LAN
from edge.sim.results import invariants
from edge.sim.scenario import generators
from edge.sim.simulation import Simulation

CUT_AT, ENDS = 30.0, 90.0


@pytest.mark.parametrize("failover", ["available", "strict"])
def test_a_neighbour_of_its_site_takes_it_over(failover: str) -> None:
    """The other site keeps its own one, and gets no second."""
    one = generators.fake_workload("one", failover, every="site")
    quiet = replace(
        generators.quiet_scenario(7), sites={"a": 3, "b": 3}, busy=(), link_quality=GOOD_LAN
    )
    world = Simulation(replace(quiet, deployments={"iot": (one,)}))
    world.run(CUT_AT)
    assert (
        invariants.find_wrong_copy_counts(world.container_runs, world.slots, is_down=frozenset())
        == []
    )
    world.network.cut(network.links_of(network.BROKER, [*world.nodes, network.HUB]))
    lost = holder(world, "iot/one~a")
    world.nodes[lost].kill()
    world.run(ENDS)
    assert (
        invariants.find_wrong_copy_counts(
            world.container_runs, world.slots, is_down=frozenset({lost})
        )
        == []
    )
    taker = world.nodes[holder(world, "iot/one~a")]
    assert (taker.spec.site, taker.name != lost) == ("a", True)


def test_what_is_together_is_taken_over_together() -> None:
    """By one neighbour, which has room for all of it."""
    works = tuple(generators.fake_workload(each, "available", 1) for each in ("api", "db", "web"))
    quiet = replace(generators.quiet_scenario(9), sites={"a": 4}, busy=(), link_quality=GOOD_LAN)
    shop = replace(quiet, deployments={"shop": works}, together=frozenset({"shop"}))
    world = Simulation(shop)
    world.run(CUT_AT)
    world.network.cut(network.links_of(network.BROKER, [*world.nodes, network.HUB]))
    lost = holder(world, "shop/db.1")
    world.nodes[lost].kill()
    world.run(ENDS)
    assert (
        invariants.find_wrong_copy_counts(
            world.container_runs, world.slots, is_down=frozenset({lost})
        )
        == []
    )
    assert len({holder(world, each) for each in world.slots} - {lost}) == 1


def holder(world: Simulation, slot: str) -> str:
    """Return who runs a slot now."""
    (found,) = (e.node for e in world.container_runs if e.slot == slot and e.is_running)
    return found
