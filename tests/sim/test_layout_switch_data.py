"""The advice and the alerts about data, around a layout switch."""

import re

import pytest

from edge.health import Kind
from edge.names import workload_of
from edge.tools.ctl.commands import volumes_promote
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined import diagnosis
from tests.sim.commands import CRASH, DATA, ROLLOUT, deploy, last_output, run
from tests.sim.switching import DB, SITE_A, WEB, plan, running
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


@with_a_small_site
@pytest.mark.parametrize("db", [DB, DATA | {"every": "*"}], ids=["per-site", "per-device"])
def test_renames_do_not_claim_the_data_of_a_held_site(world, db) -> None:
    assert deploy(world, {"db": db}) == ExitCode.OK
    assert run(world.run_for(20), "rollout hold shop --site a --yes") == ExitCode.OK
    held = {slot: node for slot, node in running(world).items() if node != "n4"}
    for name in ("store", "ledger", "journal"):
        assert deploy(world.run_for(20), {name: db}) == ExitCode.OK, last_output(world)
        (renamed,) = running(world).items() - held.items()
        assert (workload_of(renamed[0]), renamed[1]) == (name, "n4")
        assert held.items() <= running(world).items()


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}, {"a": 3}], indirect=True, ids=["two", "one"])
@pytest.mark.parametrize("together", [True, False], ids=["together", "apart"])
def test_rename_at_an_offline_site_only_waits_for_the_site(world, together) -> None:
    web = WEB | {"failover": "strict"}
    assert deploy(world, {"app": web, "db": DB}, together=together) == ExitCode.OK
    world.run_for(20)
    for name in SITE_A:
        world.nodes[name].cut_power()
    world.run_for(60)
    code = deploy(world, {"app": web, "store": DB}, "--timeout 15s", together=together)
    output = last_output(world)
    assert code == ExitCode.TIMED_OUT, output
    assert "site a will not switch" in output
    assert not re.search("cannot place|leave-data|promote|n3 (is|has|recovers)", output), output
    for name in SITE_A:
        world.nodes[name].boot()
    assert "shop/store~a" in running(world.run_for(200))


def test_wait_for_a_sick_device_names_its_fault(world) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    sick = max(SITE_A - {*running(world.run_for(20)).values()})
    world.nodes[sick].sickness.begin("read-only")
    assert deploy(world.run_for(120), {"store": DB}, "--timeout 15s") == ExitCode.TIMED_OUT
    output = last_output(world)
    assert f"{sick} is sick" in output, output
    assert not re.search("(is|device) back", output)


@pytest.mark.parametrize(
    ("world", "action"),
    [({"a": 3}, "abort"), ({"a": 3, "b": 1}, "undo")],
    indirect=["world"],
    ids=["abort", "undo"],
)
def test_rollback_lets_a_copy_replace_the_dead_owner(world, action, monkeypatch) -> None:
    monkeypatch.setattr(volumes_promote, "_describe_loss", lambda *_: "")
    assert deploy(world, {"db": MANUAL, "web": WEB}) == ExitCode.OK
    lose_owner(world)
    promotion = advised_command(world)
    assert deploy(world, {"store": MANUAL, "web": WEB}, "--timeout 15s") == ExitCode.TIMED_OUT
    # An undo is a deploy, and waits for the replica of the dead owner.
    expected = ExitCode.TIMED_OUT if action == "undo" else ExitCode.OK
    assert run(world, f"rollout {action} shop --yes") == expected, last_output(world)
    with volume_calls(world.run_for(30)):
        assert run(world, f"{promotion} --yes") == ExitCode.OK, last_output(world)
    assert "shop/db~a" in running(world.run_for(40))
