"""`ps`, `status` and `deploy` describe replicas that a rollout or a restart has not affected."""

import json

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands, update_windows
from tests.sim.commands import AVAILABLE, ROLLOUT, SERVICE, deploy, last_output, run, write
from tests.sim.sites import app, output_of, phase, sites, submit, three_sites

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long


def state_times(world) -> dict[str, float]:
    return {e["workload"]: e["since"] for e in json.loads(output_of(world, "ps shop -o json"))}


@sites(a=1)
@pytest.mark.parametrize("event", ["revision", "daemon restart"])
def test_since_continues_until_the_container_restarts(world, event) -> None:
    workloads = {"web": SERVICE, "plain": {"image": SERVICE["image"]}}
    workloads["migrate"] = {"image": SERVICE["image"], "run": {}}
    assert deploy(world, workloads) == ExitCode.OK
    before = state_times(world.run_for(300))
    if event == "revision":
        assert deploy(world, workloads | {"other": SERVICE}) == ExitCode.OK
    else:
        world.nodes["n1"].restart_daemon()
    after = state_times(world.run_for(60))
    assert {name: after[name] for name in before} == pytest.approx(before, abs=10)
    world.nodes["n1"].reboot()
    assert state_times(world.run_for(120))["web"] > before["web"] + 300


def test_replicas_that_wait_for_their_turn_in_a_rename_are_no_problem(world) -> None:
    web = SERVICE | {"replicas": 3, "failover": "none"}
    rollout = ROLLOUT | {"healthy_for": "20s", "waves": ["1", "100%"]}
    assert deploy(world, {"web": web}, rollout=rollout) == ExitCode.OK
    submit(world, {"front": web}, rollout=rollout)
    assert run(world.run_for(10), "rollout pause shop --yes") == ExitCode.OK
    assert "healthy: 4/4 replicas healthy" in output_of(world.run_for(60), "status")
    replicas = output_of(world, "ps shop")
    assert replicas.count("waits for its turn") == 2
    assert "cannot place" not in replicas + output_of(world, "doctor")


@three_sites
def test_an_unchanged_replica_does_not_count_as_updated_at_a_site_that_waits(world) -> None:
    def notes() -> dict[str, str]:
        rows = (each.split() for each in output_of(world, "ps shop -o wide").splitlines())
        return {each[0]: each[-1] for each in rows if each[0].startswith("shop/db")}

    settings = {"rollout": update_windows.ROLLOUT, "values": update_windows.VALUES}
    for build, note in ((1, "old"), (2, "new")):
        write({"web": app(build), "db": app(1)}, **settings)
        assert run(world, f"deploy shop.toml --yes --note {note}") == ExitCode.OK
    assert "deployed to 2/3 " in last_output(world)
    assert notes() == {"shop/db~a": "new", "shop/db~b": "new", "shop/db~c": "old"}
    world.run(update_windows.OPENING + 90)
    assert set(notes().values()) == {"new"}


@pytest.mark.parametrize(("age", "cause"), [(30, "failover"), (90, "drain")])
def test_a_finished_first_deploy_does_not_roll_out_again_after_a_move(world, age, cause) -> None:
    rollout = {"healthy_for": "20s", "progress_deadline": "60s"}
    assert deploy(world, {"web": SERVICE | AVAILABLE}, rollout=rollout) == ExitCode.OK
    owner = world.run_for(age).container_runs[0].node
    if cause == "failover":
        world.nodes[owner].cut_power()
    else:
        assert run(world, f"node drain {owner}") == ExitCode.OK
    world.run_for(8)
    assert world.container_runs[-1].node != owner
    assert "rolling" not in output_of(world, "status")
    assert phase(world) == "done"
