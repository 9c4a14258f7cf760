"""`stop`, `start`, `scale` and `rollout hold` while the revisions in use differ in layout."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import (
    CRASH,
    REPLICATED,
    SERVICE,
    deploy,
    last_output,
    run,
    run_later,
    warnings,
    write,
)
from tests.sim.sites import BY_SITE, phase, submit
from tests.sim.switching import DB, WEB, lose_idle_device, running, two_sites

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
SLOW = BY_SITE | {"healthy_for": "2m", "progress_deadline": "5m"}
OTHER = WEB | {"command": ["other"]}
held_or_waiting = pytest.mark.parametrize("is_held", [True, False], ids=["held", "waiting"])
for_all_or_one_site = pytest.mark.parametrize("option", ["", "--site a"], ids=["all", "site"])


def command(world: Simulation, line: str) -> int:
    return run(world, f"{line} --yes --timeout 60s")


def leave_site_behind(world: Simulation, old: dict, new: dict, *, is_held: bool = True) -> None:
    assert deploy(world, old) == ExitCode.OK
    if is_held:
        assert command(world, "rollout hold shop --site a") == ExitCode.OK
    else:
        lose_idle_device(world)
    assert deploy(world, new, "--timeout 30s") == (ExitCode.OK if is_held else ExitCode.TIMED_OUT)


@two_sites
@held_or_waiting
@pytest.mark.parametrize("name", ["db", "store"])
def test_stop_and_start_cover_both_names_of_a_workload(world, is_held, name) -> None:
    leave_site_behind(world, {"db": DB, "web": WEB}, {"store": DB, "web": WEB}, is_held=is_held)
    before = running(world)
    assert command(world, f"stop shop/{name}") == ExitCode.OK
    assert running(world).keys() == {"shop/web~a", "shop/web~b"}
    assert command(world, f"start shop/{name}") == ExitCode.OK
    assert running(world) == before


@two_sites
def test_stop_is_refused_if_the_other_name_is_uncertain(world) -> None:
    leave_site_behind(world, {"web": WEB, "till": WEB}, {"front": OTHER, "till": WEB})
    assert command(world, "stop shop/front") == ExitCode.FAILURE
    assert world.hub.state.ledger.fleet_order("shop") is None
    assert command(world, "stop shop/till") == ExitCode.OK
    assert command(world, "stop shop/front --site b") == ExitCode.OK
    assert running(world).keys() == {"shop/web~a"}
    assert command(world, "stop shop") == ExitCode.OK
    assert not running(world)


@two_sites
def test_stop_of_a_name_that_a_held_site_lacks_names_the_held_revision(world) -> None:
    leave_site_behind(world, {"db": DB}, {"store": DB})
    assert command(world, "stop shop/store --site a") == ExitCode.NOT_FOUND
    assert all(each in last_output(world) for each in ("held on revision 1", "db"))


def test_stop_at_a_site_is_refused_while_it_runs_the_workload_as_numbered(world) -> None:
    leave_site_behind(world, {"db": REPLICATED}, {"db": DB}, is_held=False)
    assert command(world, "stop shop/db --site a") == ExitCode.FAILURE


@for_all_or_one_site
def test_stop_survives_the_rollback_of_a_rename(world, option) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    submit(world.run_for(20), {"store": DB, "web": OTHER}, rollout=SLOW)
    assert "shop/store~a" in running(world.run_for(30))
    assert command(world, f"stop shop/store {option}") == ExitCode.OK
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert running(world.run_for(60)).keys() == {"shop/web~a"}
    assert command(world, f"start shop/db {option}") == ExitCode.OK
    assert running(world).keys() == {"shop/db~a", "shop/web~a"}


def test_deploy_of_a_rename_ends_a_stop_unless_it_fails(world) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    assert command(world, "stop shop/db") == ExitCode.OK
    assert deploy(world, {"store": DB | CRASH, "web": WEB}) == ExitCode.ROLLOUT_FAILED
    assert all(each in warnings(world) for each in ("db was stopped", "starts store"))
    assert running(world.run_for(30)).keys() == {"shop/web~a"}
    assert deploy(world, {"store": DB, "web": WEB}) == ExitCode.OK
    assert "shop/store~a" in running(world)


@for_all_or_one_site
def test_no_hold_or_undo_starts_a_stopped_workload_under_another_name(world, option) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    assert deploy(world.run_for(20), {"store": DB}) == ExitCode.OK
    assert command(world.run_for(20), f"stop shop/store {option}") == ExitCode.OK
    assert command(world, "rollout hold shop --site a --to 1") == ExitCode.FAILURE
    assert command(world, "rollout undo shop") == ExitCode.FAILURE
    assert not running(world.run_for(20))


def test_end_of_a_hold_keeps_a_renamed_workload_stopped(world) -> None:
    leave_site_behind(world, {"db": DB}, {"store": DB})
    assert command(world, "stop shop/db --site a") == ExitCode.OK
    assert command(world, "rollout hold shop --site a --off") == ExitCode.FAILURE
    assert command(world, "stop shop --site a") == ExitCode.OK
    assert command(world, "rollout hold shop --site a --off") == ExitCode.OK
    assert not running(world.run_for(20))


@two_sites
@pytest.mark.parametrize("site", ["a", "b"])
def test_start_at_a_site_succeeds_during_a_paused_rename(world, site) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    submit(world.run_for(20), {"store": DB, "web": WEB}, rollout=SLOW)
    assert run(world.run_for(30), "rollout pause shop") == ExitCode.OK
    before = running(world)
    assert {"shop/db~a", "shop/db~b"} & before.keys()
    for target in ("shop", "shop/db", "shop/store"):
        assert command(world, f"stop {target} --site {site}") == ExitCode.OK
        assert not {f"shop/db~{site}", f"shop/store~{site}"} & running(world).keys()
        assert command(world, f"start {target} --site {site}") == ExitCode.OK
        assert running(world) == before
    assert phase(world) == "paused"


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True, ids=[""])
def test_start_does_not_wait_for_a_replica_that_awaits_its_turn(world) -> None:
    assert deploy(world, {"db": DB, "web": WEB}) == ExitCode.OK
    submit(world.run_for(20), {"store": DB, "web": WEB}, rollout=SLOW)
    assert run(world.run_for(30), "rollout pause shop") == ExitCode.OK
    before = running(world)
    (site,) = (slot[-1] for slot in before if slot.startswith("shop/db"))
    for target in (f"shop --site {site}", "shop/store"):
        assert command(world, f"stop {target}") == command(world, f"start {target}") == ExitCode.OK
        assert running(world) == before


def test_hold_during_a_start_waits_for_health(world) -> None:
    web = WEB | {"env": {"SIM_FAULT": "unhealthy"}}
    submit(world, {"web": web})
    while not running(world):
        world.run_for(0.5)
    assert run(world, "rollout hold shop --site a --yes --timeout 10s") == ExitCode.TIMED_OUT


@held_or_waiting
def test_scale_is_refused_if_no_site_can_run_the_new_replicas(world, is_held) -> None:
    leave_site_behind(
        world, {"web": WEB | {"failover": "strict"}}, {"web": SERVICE}, is_held=is_held
    )
    assert command(world, "scale shop/web 3") == ExitCode.FAILURE
    assert "site a" in last_output(world)
    assert world.hub.state.ledger.fleet_order("shop") is None


@two_sites
def test_scale_per_site_is_refused_while_a_site_runs_another_name(world) -> None:
    leave_site_behind(world, {"web": WEB, "till": OTHER}, {"front": WEB, "till": OTHER})
    assert command(world, "scale shop/front 2") == ExitCode.FAILURE
    assert command(world, "scale shop/till 2") == ExitCode.OK
    assert sum("till" in each for each in running(world)) == 4


def test_scale_does_not_succeed_without_replicas(world) -> None:
    leave_site_behind(world, {"web": WEB}, {"web": WEB, "worker": SERVICE})
    assert run(world, "scale shop/worker 2 --yes --timeout 10s") != ExitCode.OK


def test_scale_to_the_manifests_count_notices_a_deploy(world) -> None:
    web = SERVICE | {"health": {"tcp": ":80", "every": "10s"}, "replicas": 3}
    assert deploy(world, {"web": web}) == command(world, "scale shop/web 1") == ExitCode.OK
    write({"web": web | {"replicas": 1}})
    run_later(world, "deploy shop.toml --yes", 0.3)
    assert command(world, "scale shop/web 3") == ExitCode.OVERTAKEN
