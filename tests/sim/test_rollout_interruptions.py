"""A rollout finishes by itself after an interruption that is not the revision's fault."""

from pathlib import Path

import pytest

from edge.ctl.output import toml
from edge.ctl.output.exits import ExitCode
from edge.sim import network
from edge.sim.scenario.faults import SimFault
from edge.sim.simulation import Simulation
from tests.sim.combined.manifests import Table
from tests.sim.sites import BY_SITE, QUICK, app, builds, newest, three_sites
from tests.sim.test_commands import deploy, run, run_later, world

__all__ = ["world"]
pytestmark = pytest.mark.long
SLOW_BAKE = {"healthy_for": "10s"}
each_wave_kind = pytest.mark.parametrize(
    "rollout",
    [BY_SITE | SLOW_BAKE, QUICK | SLOW_BAKE | {"waves": ["1", "100%"]}],
    ids=["sites", "devices"],
)


def numbered(build: int) -> Table:
    return {key: value for key, value in app(build).items() if key != "every"}


def begin_rollout(world: Simulation, workloads: Table, rollout: Table) -> None:
    table = {"name": "shop", "workload": workloads, "rollout": rollout}
    Path("shop.toml").write_text(toml.format_manifest(table))
    run_later(world, "deploy shop.toml --yes --timeout 1s", 0.0)
    world.run_for(0.05)


def phase(world: Simulation) -> str:
    return world.hub.state.rollout_states["shop"].step.memory.phase


@three_sites
@each_wave_kind
@pytest.mark.parametrize("has_dependant", [False, True])
def test_rollout_resumes_when_its_stopped_canary_starts(world, rollout, has_dependant) -> None:
    def workloads(build: int) -> Table:
        web = numbered(build) | {"needs": ["db"], "replicas": 3}
        return {"db": app(build)} | ({"web": web} if has_dependant else {})

    assert deploy(world, workloads(1), rollout=rollout) == ExitCode.OK
    begin_rollout(world, workloads(2), rollout)
    (canary,) = newest(world).rollout.waves[0].nodes
    site = world.nodes[canary].spec.site
    assert run(world, f"stop shop --site {site} --yes") == ExitCode.OK
    assert set(builds(world.run_for(60)).values()) == {"1"}
    assert {phase(world.run_for(1)) for _ in range(60)} == {"paused"}
    assert run(world, f"start shop --site {site} --yes") == ExitCode.OK
    assert phase(world.run_for(120)) == "done"
    assert set(builds(world).values()) == {"2"}


@three_sites
@each_wave_kind
@pytest.mark.parametrize("outage", [38, 120])
def test_deadline_rests_while_the_hub_has_no_broker(world, rollout, outage) -> None:
    assert deploy(world, {"web": app(1)}, rollout=rollout) == ExitCode.OK
    begin_rollout(world, {"web": app(2)}, rollout)
    links = network.links_of_host(network.HUB, [network.BROKER])
    now = world.kernel.now
    world.injector.schedule_fault(SimFault(at=now, until=now + outage, kind="cut", pairs=links))
    assert phase(world.run_for(outage + 120)) == "done"
    assert set(builds(world).values()) == {"2"}
