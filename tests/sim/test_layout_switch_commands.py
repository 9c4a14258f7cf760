"""What `edgectl` shows and does before, during and after a site's layout switch."""

from pathlib import Path

import pytest

from edge import health
from edge.documents import schemas
from edge.errors import ConfigError
from edge.health import Kind
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.ctl.upgrade import downgrades
from edge.tools.sim.simulation import Simulation
from hub.api.health_rows import collect_rows
from tests.sim import commands
from tests.sim.combined import diagnosis
from tests.sim.commands import (
    CRASH,
    DATA,
    REPLICATED,
    ROLLOUT,
    SERVICE,
    deploy,
    last_output,
    run,
    warnings,
    write,
)
from tests.sim.switching import (
    DB,
    SITE_A,
    WEB,
    lose_idle_device,
    output_json,
    plan,
    running,
    two_sites,
)

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
with_and_without_rollout = pytest.mark.parametrize(
    "settings", [{}, {"rollout": ROLLOUT}], ids=["plain", "rollout"]
)


def last_error(world: Simulation) -> str:
    return next(e for e in last_output(world).splitlines() if e.startswith("edgectl: "))


def errors() -> set[Kind]:
    return {each.kind for each in diagnosis.current_problems() if each.severity == "error"}


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}], indirect=True, ids=[""])
def test_plan_names_what_stops_and_the_device_that_a_site_will_wait_for(world) -> None:
    assert deploy(world, {"web": WEB, "till": WEB}) == ExitCode.OK
    lost = lose_idle_device(world)
    rollout = {"order": "start-first"}
    result = plan(world, {"web": WEB | {"failover": "none"}, "till": WEB}, rollout=rollout)
    (switch,) = result["switches"]  # the only device of site b makes the edit alone
    assert (switch["site"], switch["stops"], switch["offline"]) == ("a", ["web"], [lost])
    assert not switch["is_joint"]
    changed = {e["slot"]: e["order"] for e in result["changes"] if e["kind"] != "unchanged"}
    assert changed == {"shop/web~a": "stop-first"}
    run(world, "plan shop.toml")
    assert lost in last_output(world)
    assert not plan(world, {"web": WEB | {"image": "registry.example/app:2"}})["switches"]


@two_sites
def test_plan_puts_all_numbered_replicas_into_one_wave_without_a_limit(world) -> None:
    web = SERVICE | {"replicas": 6}
    rollout = {"strategy": "blue-green"}
    assert deploy(world, {"web": web}) == ExitCode.OK
    result = plan(world, {"web": web}, together=True, rollout={"waves": ["1", "100%"]})
    assert [each["is_joint"] for each in result["switches"]] == [True, True]
    assert {each["wave"] for each in result["changes"]} == {1}
    assert "unchanged" not in {each["kind"] for each in result["changes"]}
    assert "unavailable" not in str(result["course"])
    result = plan(world, {"web": web | {"failover": "none"}}, rollout=rollout)
    assert {each["order"] for each in result["changes"]} == {"stop-first"}
    assert "promotion" not in str(result["course"])


@two_sites
@with_and_without_rollout
def test_deploy_fails_while_a_site_waits_and_now_frees_it(world, settings) -> None:
    assert deploy(world, {"db": DB}, **settings) == ExitCode.OK
    lost = lose_idle_device(world)
    write({"store": DB}, **settings)
    for line in ("deploy shop.toml --yes", "rollout watch shop --timeout 5s"):
        assert run(world, line) == ExitCode.TIMED_OUT
        error = last_error(world)
        assert all(each in error for each in ("site a", lost, "node revoke", "--now"))
    assert running(world).keys() == {"shop/db~a", "shop/store~b"}

    status = output_json(world, "status")
    assert [each["state"] for each in status["deployments"]] == ["healthy"]
    assert lost in status["rollouts"][0]["detail"]
    assert not errors()
    rollout = output_json(world, "rollout status shop")
    assert rollout["phase"] == "rolling"
    assert [(e["site"], e["code"]) for e in rollout["switches"]] == [("a", "offline")]
    assert run(world, "rollout abort shop --yes") == ExitCode.FAILURE

    assert deploy(world, {"store": DB}, "--now", **settings) == ExitCode.OK
    assert running(world).keys() == {"shop/store~a", "shop/store~b"}
    assert not output_json(world, "status")["rollouts"]


PINNED = DATA | {"every": "site"}
EDITS = {
    "rename": ({"db": DB}, {"store": DB}),
    "add replicate": ({"db": PINNED}, {"db": DB}),
    "drop replicate": ({"db": DB}, {"db": PINNED}),
    "add a volume": ({"db": DB}, {"db": DB | {"volumes": ["data:/data", "logs:/logs"]}}),
    "drop a volume": ({"db": DB | {"volumes": ["data:/data", "logs:/logs"]}}, {"db": DB}),
    "numbered to per site": ({"db": REPLICATED}, {"db": DB}),
    "per site to numbered": ({"db": DB}, {"db": REPLICATED}),
}


@pytest.mark.parametrize(("old", "new"), EDITS.values(), ids=EDITS)
def test_waiting_is_the_only_new_problem_of_a_waiting_site(world, old, new) -> None:
    def kinds() -> list[set[Kind]]:
        at_hub = health.find_problems(collect_rows(world.hub.state, world.hub.writer.clock()))
        views = (at_hub, diagnosis.current_problems())
        return [{e.kind for e in each if e.needs_attention} for each in views]

    assert deploy(world, old) == ExitCode.OK
    lose_idle_device(world)
    before = kinds()
    assert deploy(world, new, "--leave-data") == ExitCode.TIMED_OUT
    assert kinds() == [each | {Kind.SWITCH_WAITING} for each in before]


@two_sites
@with_and_without_rollout
def test_undo_switches_back_only_the_sites_that_have_switched(world, settings) -> None:
    assert deploy(world, {"db": DB}, **settings) == ExitCode.OK
    lose_idle_device(world)
    assert deploy(world, {"store": DB}, **settings) == ExitCode.TIMED_OUT
    assert [each["site"] for each in plan(world, {"db": DB}, **settings)["switches"]] == ["b"]
    assert run(world, "rollout undo shop --yes") == ExitCode.OK
    assert running(world).keys() == {"shop/db~a", "shop/db~b"}
    assert sum(each.slot == "shop/db~a" for each in world.container_runs) == 1


def test_waiting_site_reports_no_working_device_as_offline(world) -> None:
    assert deploy(world, {"db": DB}, rollout=ROLLOUT) == ExitCode.OK
    lost = lose_idle_device(world)
    assert deploy(world, {"store": DB}, rollout=ROLLOUT) == ExitCode.TIMED_OUT
    status = output_json(world, "rollout status shop")
    assert running(world)["shop/db~a"] not in status.get("reason", "")
    assert lost in status["switches"][0]["reason"]
    (row,) = collect_rows(world.hub.state, world.hub.writer.clock()).rollouts
    assert all(each.online for each in row.units)


def test_abort_after_a_switch_ends_with_the_old_layout(world) -> None:
    rollout = {"healthy_for": "5m", "progress_deadline": "10m"}
    assert deploy(world, {"db": DB}) == ExitCode.OK
    assert deploy(world.run_for(20), {"store": DB}, rollout=rollout) == ExitCode.TIMED_OUT
    assert running(world).keys() == {"shop/store~a"}
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert run(world, "rollout watch shop") == ExitCode.ROLLOUT_FAILED
    assert not output_json(world, "rollout status shop")["switches"]
    assert running(world).keys() == {"shop/db~a"}


@two_sites
def test_deploy_fails_if_a_late_site_fails_after_the_rollout_has_finished(world) -> None:
    values = {"site": {"a": {"fault": "crash"}, "b": {"fault": "none"}}}
    store = DB | {"env": {"SIM_FAULT": "@{fault}"}}
    assert deploy(world, {"db": DB}) == ExitCode.OK
    lose_idle_device(world)
    settings = {"rollout": ROLLOUT, "values": values}
    assert deploy(world, {"store": store}, **settings) == ExitCode.TIMED_OUT
    assert deploy(world.run_for(60), {"store": store}, "--now", **settings) == (
        ExitCode.ROLLOUT_FAILED
    )


@with_and_without_rollout
def test_failed_switch_fails_the_deploy(world, settings) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    assert deploy(world.run_for(20), {"store": DB | CRASH}, **settings) == ExitCode.ROLLOUT_FAILED


def fail_during_switch(world: Simulation, workloads: dict, **settings: object) -> str:
    """Switch off an idle device so late that a switch begins without it, and return its name."""
    lost = max(SITE_A - {*running(world.run_for(20)).values()})
    world.nodes[lost].cut_power()
    assert deploy(world, workloads, "--now", **settings) == ExitCode.TIMED_OUT
    return lost


@with_and_without_rollout
def test_barrier_that_waits_for_a_device_is_an_outage(world, settings) -> None:
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    lost = fail_during_switch(world, {"web": WEB | {"failover": "strict"}}, **settings)
    assert lost in last_error(world)
    assert not running(world)
    problems = {each.kind: each for each in diagnosis.current_problems()}
    assert lost in problems[Kind.SWITCH_BLOCKED].summary
    assert "node revoke" in problems[Kind.WORKLOAD_DOWN].advice
    assert output_json(world, "status")["deployments"][0]["state"] == "down"
    assert is_downgrade_refused()
    world.nodes[lost].boot()
    assert run(world, "rollout watch shop --timeout 3m") == ExitCode.OK
    assert running(world)
    assert not is_downgrade_refused()


@pytest.mark.parametrize("failover", ["available", "none"])
def test_now_is_not_offered_if_the_new_replicas_need_the_device(world, failover) -> None:
    assert deploy(world, {"web": WEB | {"failover": failover}}) == ExitCode.OK
    if failover == "none":
        (lost,) = running(world.run_for(20)).values()
        world.nodes[lost].cut_power()
        world.run_for(40)
    else:
        lost = lose_idle_device(world)
    strict = {"web": WEB | {"failover": "strict"}}
    assert deploy(world, strict, "--timeout 10s") == ExitCode.TIMED_OUT
    assert "without --now" not in warnings(world)
    assert "web at site a" in warnings(world)
    assert lost in last_error(world)
    assert "--now" not in last_error(world)
    assert [e["code"] for e in output_json(world, "rollout status shop")["switches"]] == ["needed"]
    assert not any("--now" in each.advice for each in diagnosis.current_problems())

    assert deploy(world, strict, "--now --timeout 20s") == ExitCode.TIMED_OUT
    assert lost in last_error(world)
    assert "--now" not in warnings(world)
    assert bool(running(world)) == (failover == "available")
    world.nodes[lost].boot()
    assert run(world, "rollout watch shop --timeout 3m") == ExitCode.OK


@pytest.mark.parametrize("world", [{"a": 2}], indirect=True, ids=[""])
def test_now_keeps_a_replica_whose_successor_would_lack_a_quorum(world) -> None:
    assert deploy(world, {"web": WEB | {"failover": "none"}}) == ExitCode.OK
    before = running(world.run_for(20))
    (lost,) = world.nodes.keys() - before.values()
    world.nodes[lost].cut_power()
    strict = {"web": WEB | {"failover": "strict"}}
    assert deploy(world.run_for(40), strict, "--now --timeout 20s") == ExitCode.TIMED_OUT
    assert lost in warnings(world)
    assert running(world) == before


def test_now_keeps_a_replica_whose_successor_fits_only_the_offline_device(world) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    lost = lose_idle_device(world)
    assert run(world, f"node label {lost} role=store") == ExitCode.OK
    before = running(world)
    edited = {"store": WEB | {"require": {"role": "store"}}, "front": WEB}
    options = "--now --allow-unplaced --leave-data --timeout 20s"
    assert deploy(world, edited, options) == ExitCode.TIMED_OUT
    assert "--now" not in last_error(world)
    assert running(world) == before


def test_hold_on_an_older_revision_waits_for_a_device_that_it_needs(world) -> None:
    assert deploy(world, {"web": WEB | {"failover": "strict"}}) == ExitCode.OK
    assert deploy(world.run_for(20), {"web": WEB}) == ExitCode.OK
    lose_idle_device(world)
    assert run(world, "rollout hold shop --site a --to 1 --yes --timeout 20s") == ExitCode.TIMED_OUT
    assert running(world)


@two_sites
def test_now_is_not_offered_for_one_site_if_another_needs_its_device(world) -> None:
    assert deploy(world, {"web": WEB | {"failover": "none"}}) == ExitCode.OK
    lose_idle_device(world)
    world.nodes[running(world)["shop/web~b"]].cut_power()
    assert deploy(world.run_for(40), {"web": WEB}, "--timeout 10s") == ExitCode.TIMED_OUT
    assert "--now" not in last_error(world)
    codes = [each["code"] for each in output_json(world, "rollout status shop")["switches"]]
    assert codes == ["offline", "needed"]
    assert not any("--now" in each.advice for each in diagnosis.current_problems())


@with_and_without_rollout
@pytest.mark.parametrize("web", [WEB, DB | {"failover": "available"}], ids=["stateless", "data"])
def test_undo_ends_the_outage_of_a_blocked_switch(world, settings, web) -> None:
    assert deploy(world, {"web": web}, **settings) == ExitCode.OK
    lost = fail_during_switch(world, {"web": web | {"failover": "strict"}}, **settings)
    assert "rollout undo" in last_error(world)
    assert not running(world)
    assert run(world, "rollout undo shop --yes --timeout 30s") == ExitCode.OK
    assert lost not in warnings(world)
    assert running(world).keys() == {"shop/web~a"}
    world.nodes[lost].boot()
    world.run_for(30)
    assert [each.version for each in world.container_runs if each.is_running] == [3]
    assert not output_json(world, "rollout status shop")["switches"]


@two_sites
def test_end_of_a_hold_names_the_device_that_the_site_waits_for(world) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    assert run(world, "rollout hold shop --site a --yes") == ExitCode.OK
    assert deploy(world, {"store": DB}) == ExitCode.OK
    lost = lose_idle_device(world)
    assert run(world, "rollout hold shop --site a --off --yes --timeout 15s") == ExitCode.TIMED_OUT
    assert all(each in last_error(world) for each in (lost, "node revoke"))


def is_downgrade_refused() -> bool:
    with open_fleet(None) as fleet:
        try:
            downgrades.check_downgrade(fleet, schemas.OLDEST_SCHEMA, "cannot undo")
        except ConfigError:
            return True
    return False


@pytest.mark.parametrize("lost", [1, 2], ids=["with_quorum", "without_quorum"])
def test_barrier_is_not_blocked_if_it_waits_only_for_a_lease(world, lost) -> None:
    web = WEB | {"failover": "strict", "lease": "2m"}
    assert deploy(world, {"web": web}, "--timeout 5m") == ExitCode.OK
    (owner,) = running(world.run_for(20)).values()
    for name in [owner, *sorted(SITE_A - {owner})][:lost]:
        world.nodes[name].cut_power()
    assert deploy(world, {"till": web}, "--now --timeout 40s") == ExitCode.TIMED_OUT
    assert not running(world)
    has_quorum = lost == 1
    assert (Kind.SWITCH_BLOCKED in errors()) != has_quorum
    assert bool(running(world.run_for(180))) == has_quorum


@with_and_without_rollout
def test_rename_waits_for_a_busy_replica(world, settings) -> None:
    db = DB | {"busy": {"tcp": ":81", "at_most": "5m", "updates": True}}
    assert deploy(world, {"db": db | {"env": {"SIM_BUSY": "1"}}}) == ExitCode.OK
    code = deploy(world.run_for(20), {"store": db}, **settings)
    assert code == ExitCode.TIMED_OUT  # no site has tested the revision
    assert "busy" in last_output(world)
    assert running(world).keys() == {"shop/db~a"}
    assert "site a" in output_json(world, "status")["rollouts"][0]["detail"]
    assert not errors()
    assert run(world, "rollout watch shop --timeout 10m") == ExitCode.OK
    assert running(world).keys() == {"shop/store~a"}


def test_no_switch_begins_beside_a_device_of_0_6_0_even_with_now(world) -> None:
    """UNTIL 0.8.0: a device on trial reports the schema of the release that it may return to."""
    intake = world.nodes["n3"].daemon.agent.intake
    intake.schema_limit = schemas.OLDEST_SCHEMA
    assert deploy(world, {"db": DB}) == ExitCode.OK
    assert plan(world.run_for(20), {"store": DB})["switches"][0]["outdated"] == ["n3"]
    assert deploy(world, {"store": DB}, "--now") == ExitCode.TIMED_OUT
    assert all(e in last_error(world) for e in ("n3", "edgectl upgrade"))
    assert [(e.slot, e.is_running) for e in world.container_runs] == [("shop/db~a", True)]


@pytest.mark.parametrize("world", [{"a": 4}], indirect=True, ids=[""])
def test_site_that_has_waited_for_an_hour_is_drained_and_replaces_a_device(world) -> None:
    agent = SERVICE | {"every": "*"}
    assert deploy(world, {"db": DB, "agent": agent}) == ExitCode.OK
    owner = running(world.run_for(20))["shop/db~a"]
    world.nodes["n4"].cut_power()
    edited = {"store": DB, "agent": agent | {"image": "registry.example/app:2"}}
    assert deploy(world.run_for(40), edited) == ExitCode.TIMED_OUT
    assert run(world.run_for(3600), f"node drain {owner} --wait") == ExitCode.OK
    assert running(world)["shop/db~a"] != owner
    assert run(world, f"node uncordon {owner}") == ExitCode.OK
    world.replace_device(owner)
    assert f"shop/agent@{owner}" in running(world.run_for(120))
    assert {each.version for each in world.container_runs} == {1}
    world.nodes["n4"].boot()
    assert run(world, "rollout watch shop --timeout 5m") == ExitCode.OK
    assert {each.version for each in world.container_runs if each.is_running} == {2}


@pytest.mark.parametrize("edited", [{"store": DB}, {"db": DB, "pay": WEB | {"failover": "strict"}}])
def test_bundle_export_refuses_a_switch_and_changes_nothing(world, edited) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    for node in world.run_for(20).nodes.values():
        node.cut_power()
    assert deploy(world.run_for(90), edited, "--allow-unplaced") == ExitCode.TIMED_OUT
    assert "site a" in last_error(world)
    assignments = dict(world.hub.state.assignments)
    assert run(world, "bundle export --site a drive") != ExitCode.OK
    assert "rollout undo" in last_output(world)
    assert not list(Path("drive").iterdir())
    assert world.hub.state.assignments == assignments
