"""Sequences of real `edgectl` commands in a simulated fleet."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from edge.ctl.output import toml
from edge.ctl.output.exits import ExitCode
from edge.sim.operator import DEPLOY_TIME
from edge.sim.scenario.scenario import Scenario
from edge.sim.simulation import Simulation
from tests.sim.combined import edgectl

pytestmark = pytest.mark.long
SERVICE = {"image": "registry.example/app:1", "health": {"tcp": ":80", "every": "2s"}}
CRASH = {"env": {"SIM_FAULT": "crash"}}
ROLLOUT = {"healthy_for": "3s"}


@pytest.fixture
def world() -> Iterator[Simulation]:
    simulation = Simulation(Scenario(seed=1, sites={"a": 3}, deployments={}, duration=0.0))
    with edgectl.workstation(simulation, lambda _: None):
        yield simulation.run(DEPLOY_TIME)


def run(world: Simulation, line: str) -> int:
    process = edgectl.Process(world, line, lambda _: None)
    process.start()
    process.resume()
    while process.exit_code is None:
        world.run(world.kernel.now + 1.0)
    return process.exit_code


def deploy(world: Simulation, workloads: dict, **settings: object) -> int:
    text = toml.format_manifest({"name": "shop", "workload": workloads, **settings})
    Path("shop.toml").write_text(text)
    return run(world, "deploy shop.toml --yes --timeout 60s")


def test_rotation_is_not_confirmed_for_a_workload_that_only_the_rollback_has(world) -> None:
    user = SERVICE | {"secrets": {"token": "$TOKEN"}}
    set_secret = "secret set shop/token --from-file value --yes --timeout 60s"
    Path("value").write_text("secret")
    assert run(world, set_secret) == ExitCode.OK
    assert deploy(world, {"db": user}) == ExitCode.OK
    assert deploy(world, {"web": user | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert run(world, set_secret) == ExitCode.ROLLOUT_FAILED
    assert run(world, "rollout undo shop --yes --timeout 60s") == ExitCode.OK
    assert run(world, set_secret) == ExitCode.OK


def test_job_whose_last_run_failed_keeps_its_revision_after_a_failover(world) -> None:
    job = {"image": SERVICE["image"], "run": {"at": "* * * * *"}} | CRASH
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE, "report": job}, rollout=ROLLOUT) == ExitCode.OK
    (first,) = (each for each in world.run(70).container_runs if each.attempt)
    world.nodes[first.node].cut_power()
    assert [each.version for each in world.run(125).container_runs if each.attempt] == [2, 2]
