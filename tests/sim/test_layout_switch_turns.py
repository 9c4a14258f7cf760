"""A site's switch is one update of all its changed replicas, within the canaries and the limits."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import CRASH, REPLICATED, SERVICE, deploy, run

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
DB = REPLICATED | {"failover": "strict", "every": "site"}
WEB = SERVICE | {"every": "site"}
AGENT = SERVICE | {"every": "*"}
BAKE = {"healthy_for": "2m"}


def sites_that_ran(world: Simulation, *workloads: str) -> set[str]:
    """Return the sites that have started one of these per-site workloads at revision 2."""
    slots = (each.slot for each in world.container_runs if each.version == 2)
    parts = (slot.removeprefix("shop/").partition("~") for slot in slots)
    return {site for name, _, site in parts if name in workloads}


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}, {"a": 2, "b": 2}], indirect=True, ids=str)
@pytest.mark.parametrize("unchanged", [WEB, AGENT], ids=["per_site", "per_device"])
def test_broken_edit_stops_at_the_first_site(world, unchanged) -> None:
    assert deploy(world, {"db": DB, "front": unchanged}) == ExitCode.OK
    broken = {"db": DB | CRASH | {"failover": "none"}, "front": unchanged}
    assert deploy(world.run_for(20), broken) != ExitCode.OK
    assert len(sites_that_ran(world.run_for(30), "db")) == 1


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}, {"a": 2, "b": 2}], indirect=True, ids=str)
def test_first_site_is_the_canary_of_every_changed_workload(world) -> None:
    assert deploy(world, {"db": DB, "front": WEB, "till": WEB}) == ExitCode.OK
    web = WEB | {"image": "registry.example/app:2"}
    broken = {"db": DB | CRASH | {"failover": "none"}, "front": web, "till": web}
    assert deploy(world.run_for(20), broken) != ExitCode.OK
    assert len(sites_that_ran(world.run_for(30), "db", "front", "till")) == 1


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}, {"a": 2, "b": 2}], indirect=True, ids=str)
def test_scaling_an_unchanged_workload_begins_no_switch(world) -> None:
    assert deploy(world, {"db": DB, "front": WEB}) == ExitCode.OK
    renamed = {"store": DB, "front": WEB}
    assert deploy(world.run_for(20), renamed, "--timeout 20s", rollout=BAKE) == ExitCode.TIMED_OUT
    (first,) = sites_that_ran(world, "store")
    assert run(world, "scale shop/front 2 --yes --allow-unplaced") == ExitCode.OK
    assert sites_that_ran(world.run_for(20), "store") == {first}
    assert run(world, "rollout watch shop --timeout 10m") == ExitCode.OK
    assert sites_that_ran(world, "store") == {"a", "b"}
