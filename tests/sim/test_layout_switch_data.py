"""The advice and the alerts about data, around a layout switch."""

import re

import pytest

from edge.health import Kind
from edge.tools.ctl.commands import volumes_promote
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined import diagnosis
from tests.sim.commands import CRASH, ROLLOUT, deploy, last_output, run
from tests.sim.switching import DB, WEB, plan, running
from tests.sim.volume_calls import volume_calls

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
MANUAL = DB | {"failover": "none"}
with_a_small_site = pytest.mark.parametrize("world", [{"a": 3, "b": 1}], indirect=True, ids=[""])


def lose_owner(world: Simulation) -> str:
    owner = running(world.run_for(37))["shop/db~a"]
    world.nodes[owner].cut_power()
    world.run_for(40)
    return owner


def advised_command(world: Simulation) -> str:
    run(world, "ps")
    return re.findall(r"`edgectl ([^`]+)`", last_output(world))[0]


@with_a_small_site
@pytest.mark.parametrize("store", [DB, MANUAL], ids=["strict", "none"])
def test_advice_starts_a_replica_whose_switch_waits_for_its_dead_owner(
    world, store, monkeypatch
) -> None:
    # Simulated devices do not list their copies, whose age this would describe.
    monkeypatch.setattr(volumes_promote, "_describe_loss", lambda *_: "")
    assert deploy(world, {"db": MANUAL, "web": WEB}) == ExitCode.OK
    lose_owner(world)
    promotion = advised_command(world)
    assert deploy(world, {"store": store, "web": WEB}, "--timeout 15s") == ExitCode.TIMED_OUT
    with volume_calls(world):
        assert run(world, f"{promotion} --yes") == ExitCode.FAILURE
        assert "node revoke" in last_output(world)
        for _ in range(2):
            if "shop/store~a" not in running(world):
                assert run(world, f"{advised_command(world)} --yes") == ExitCode.OK
                world.run_for(40)
    assert running(world).keys() == {"shop/store~a", "shop/store~b", "shop/web~a", "shop/web~b"}


def test_writes_lost_in_a_takeover_are_reported_after_a_rename(world) -> None:
    def tails() -> list[str]:
        return [e.summary for e in diagnosis.current_problems() if e.kind is Kind.VOLUME_TAIL]

    assert deploy(world, {"db": DB}) == ExitCode.OK
    owner = lose_owner(world)
    (before,) = tails()
    assert deploy(world, {"store": DB}, "--now") == ExitCode.OK
    world.run_for(60)
    assert tails() == [before]
    world.nodes[owner].boot()
    world.run_for(15)
    (after,) = tails()
    assert f"diverged-1@{owner}" in after


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True, ids=[""])
def test_restore_is_advised_only_where_the_failed_revision_ran(world) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    with volume_calls(world.run_for(30)):
        code = deploy(world, {"store": DB | CRASH, "web": WEB})
    assert code == ExitCode.ROLLOUT_FAILED
    failed = {each.slot[-1] for each in world.container_runs if "store" in each.slot}
    advised = re.findall(r"promote shop/data@(\w+)", last_output(world))
    assert len(failed) == 1
    assert {world.nodes[each].spec.site for each in advised} == failed


def test_failed_deploy_does_not_call_a_stopped_revision_healthy(world) -> None:
    assert deploy(world, {"db": DB}, rollout=ROLLOUT) == ExitCode.OK
    assert run(world, "stop shop --yes") == ExitCode.OK
    assert deploy(world.run_for(20), {"db": DB | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert not running(world)
    assert "is healthy" not in last_output(world)
    assert "edgectl start" in last_output(world).partition("may have changed it")[2]


def test_plan_after_a_rollback_compares_with_the_running_revision(world) -> None:
    assert deploy(world, {"db": DB}, rollout=ROLLOUT) == ExitCode.OK
    assert deploy(world, {"store": DB | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    parts = plan(world.run_for(20), {"store": DB}, rollout=ROLLOUT)["parts"]
    assert {each["name"]: each["kind"] for each in parts} == {"db": "removed", "store": "added"}
    assert not plan(world, {"db": DB}, rollout=ROLLOUT)["parts"]
