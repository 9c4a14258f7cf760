"""Which devices test a revision, and which revision a later one returns to."""

from pathlib import Path

import pytest

from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.waiting import data_report
from tests.sim import commands
from tests.sim.canaries import (
    CANARY,
    EVERYWHERE,
    NEW,
    PARALLEL,
    canary_of,
    deploy_with_key,
    newest,
    release,
    running,
)
from tests.sim.combined import edgectl
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, deploy, run

pytestmark = pytest.mark.long
world = commands.world


def devices_that_ran(world, workload: str, version: int) -> set[str]:
    runs = (each for each in world.container_runs if each.workload.name == workload)
    return {each.node for each in runs if each.version == version}


def test_workload_that_the_canary_lacks_is_tested_on_one_device(world) -> None:
    assert deploy(world, {"web": EVERYWHERE}, rollout=PARALLEL) == ExitCode.OK
    for name in sorted(world.nodes.keys() - {canary_of(world).name}):
        assert run(world, f"node label {name} role=till") == ExitCode.OK
    till = SERVICE | {"every": "role=till"}
    assert deploy(world, {"web": EVERYWHERE, "till": till}, rollout=PARALLEL) == ExitCode.OK
    broken = {"web": EVERYWHERE, "till": till | CRASH}
    assert deploy(world, broken, rollout=PARALLEL) == ExitCode.ROLLOUT_FAILED
    assert len(devices_that_ran(world, "till", 3)) == 1


@pytest.mark.parametrize(("first", "is_empty"), [("1%", True), ("99%", False), ("1", False)])
def test_deploy_warns_of_an_empty_first_wave(world, first, is_empty) -> None:
    assert deploy(world, {"web": EVERYWHERE}) == ExitCode.OK
    rollout = CANARY | {"waves": [first, "100%"]}
    assert (deploy(world, {"web": EVERYWHERE | NEW}, rollout=rollout) != ExitCode.OK) == is_empty
    assert any(each.text.startswith("warning: wave 1") for each in world.trace.lines) == is_empty


@pytest.mark.parametrize("index", [0, -1])
def test_release_finishes_while_a_canary_is_dead(world, index) -> None:
    deploy_with_key(world, EVERYWHERE)
    world.nodes[newest(world).rollout.waves[0].nodes[index]].cut_power()
    assert release(world.run_for(60)) == ExitCode.OK
    assert running(world, "web") == [2, 2]


OTHER_WAVES = [
    ({"a": 3}, {"waves": ["1", "10%", "100%"]}),
    ({"a": 3}, {"waves": ["1", "3", "100%"]}),
    ({"a": 1, "b": 1, "c": 1}, {"waves_by": "site"}),
]


@pytest.mark.parametrize(("world", "settings"), OTHER_WAVES, indirect=["world"])
def test_longer_rollouts_and_sites_have_a_spare_canary_too(world, settings) -> None:
    deploy_with_key(world, EVERYWHERE, **settings)
    canary_of(world).cut_power()
    assert release(world.run_for(150)) == ExitCode.OK
    assert running(world, "web") == [2, 2]


@pytest.mark.parametrize(("world", "settings"), [({"a": 3}, {}), *OTHER_WAVES], indirect=["world"])
def test_broken_release_does_not_reach_the_spare_canary(world, settings) -> None:
    deploy_with_key(world, EVERYWHERE, **settings)
    for device in world.nodes.values():
        device.containers.find_fault = lambda run: "crash" if run.version == 2 else ""
    assert release(world) == ExitCode.ROLLOUT_FAILED
    assert len(devices_that_ran(world, "web", 2)) == 1


def test_undo_replaces_a_lost_canary(world) -> None:
    assert deploy(world, {"web": EVERYWHERE | CRASH}) == ExitCode.ROLLOUT_FAILED
    assert deploy(world, {"web": EVERYWHERE}, rollout=PARALLEL) == ExitCode.OK
    assert run(world, f"node revoke {canary_of(world).name} --yes") == ExitCode.OK
    assert run(world.run_for(10), "rollout undo shop --to 1 --yes") == ExitCode.ROLLOUT_FAILED
    assert len(devices_that_ran(world, "web", 3)) == 1


def test_revision_that_is_healthy_but_has_not_passed_is_no_rollback_target(world) -> None:
    assert deploy(world, {"web": EVERYWHERE}) == ExitCode.OK
    slow = {"healthy_for": "5m", "max_unavailable": "100%"}
    assert deploy(world, {"web": EVERYWHERE | NEW}, rollout=slow) == ExitCode.TIMED_OUT
    assert deploy(world, {"web": EVERYWHERE | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert running(world.run_for(20), "web") == [1, 1, 1]


@edgectl.old_defaults("rollout")
def test_deploy_warns_of_a_failing_rollback_target_until_it_is_undone(world) -> None:
    def warnings() -> int:
        lines = map(str, world.trace.lines)
        return sum("warning" in each and "rollout undo shop" in each for each in lines)

    assert deploy(world, {"web": SERVICE}) == ExitCode.OK
    assert deploy(world, {"web": SERVICE | CRASH}) != ExitCode.OK
    corrected = {"name": "shop", "workload": {"web": SERVICE | NEW}, "rollout": ROLLOUT}
    Path("shop.toml").write_text(toml.format_manifest(corrected))
    assert run(world, "plan shop.toml") == ExitCode.OK
    assert warnings() == 1
    assert run(world, "rollout undo shop --yes") == ExitCode.OK
    assert run(world, "deploy shop.toml --yes") == ExitCode.OK
    assert warnings() == 1


@edgectl.old_defaults("rollout")
def test_advised_undo_skips_stopped_and_failed_revisions(world) -> None:
    def advice() -> str:
        with open_fleet(None) as fleet:
            return data_report.undo_advice(fleet, fleet.snapshot.require_deployment("shop"), 4)

    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert deploy(world, {"db": SERVICE | {"replicas": 0}}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE | NEW | CRASH}) == ExitCode.ROLLOUT_FAILED
    command = advice().split("`")[1].removeprefix("edgectl ")
    assert run(world, f"{command} --yes") == ExitCode.OK
    assert running(world, "db") == [5]
    assert not advice()
