"""Sites that are switched off outside their opening hours: the views, alerts and rollouts."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim.simulation import Simulation
from edge.util.units import MINUTE
from tests.sim import commands
from tests.sim.closing import (
    DB,
    FILES,
    NEW,
    PER_SITE,
    WEB,
    Pager,
    any_rollout,
    count_backups,
    one_site,
    set_hours,
    shut_down,
    states,
    three_sites,
)
from tests.sim.commands import SERVICE, deploy, last_output, run, write
from tests.sim.switching import output_json, running

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@one_site
@pytest.mark.parametrize("morning", [("n1", "n2"), ("n2", "n1")], ids="-".join)
def test_a_night_with_staggered_devices_raises_no_alert(world, morning) -> None:
    workloads = {"db": DB, "files": FILES, "all": SERVICE | {"every": "*"}}
    assert deploy(world, workloads) == ExitCode.OK, last_output(world)
    set_hours(world, "a", opens_in=14)
    pager = Pager(world)
    for name in ("n1", "n2"):
        world.nodes[name].shut_down()
        pager.wait(3)
        assert run(world, "status") == ExitCode.OK, last_output(world)
    pager.wait(6)
    assert states(world) == ["closed", "closed"]
    for line in ("status", "doctor", "get sites", "get nodes", "get deployments", "ps"):
        assert run(world, line) == ExitCode.OK
        assert "closed" in last_output(world)
    assert "recover" not in last_output(world)
    for name in morning:
        world.nodes[name].boot()
        pager.wait(3)
        assert run(world, "status") == ExitCode.OK, last_output(world)
    assert states(world) == ["ready", "ready"]
    assert not pager.notified


@pytest.mark.parametrize("is_orderly", [True, False], ids=["shutdown", "power strip"])
def test_a_night_of_a_site_with_a_quorum_raises_no_alert(world, is_orderly) -> None:
    workloads = {
        "db": DB | {"failover": "strict"},
        "pg": SERVICE | {"every": "*", "leader": True, "volumes": ["pg:/pg"]},
        "web": SERVICE | {"replicas": 2},
    }
    assert deploy(world, workloads) == ExitCode.OK, last_output(world)
    set_hours(world, "a", opens_in=12)
    pager = Pager(world)
    for node in world.nodes.values():
        if is_orderly:
            node.shut_down()
            pager.wait(2)
        else:
            node.cut_power()
    pager.wait(5)
    for node in world.nodes.values():
        node.boot()
        pager.wait(2)
    pager.wait(2)
    assert not pager.notified, pager.alerts.firing
    assert run(world, "status") == ExitCode.OK, last_output(world)


@one_site
def test_a_new_secret_is_not_confirmed_until_its_site_opens(world) -> None:
    Path("value").write_text("first")
    assert run(world, "secret set shop/token --from-file value --yes") == ExitCode.OK
    assert deploy(world, {"web": WEB | {"secrets": {"token": "$TOKEN"}}}) == ExitCode.OK
    set_hours(world, "a", opens_in=600)
    shut_down(world, *world.nodes)
    Path("value").write_text("second")
    assert run(world, "secret set shop/token --from-file value --yes --wait") == ExitCode.TIMED_OUT
    assert "closed until" in last_output(world)
    assert run(world, "status") == ExitCode.OK, last_output(world)


@one_site
def test_a_site_that_stays_off_alerts_a_quarter_of_an_hour_after_its_opening(world) -> None:
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    set_hours(world, "a", opens_in=5)
    pager = Pager(world)
    for node in world.nodes.values():
        node.cut_power()
    pager.wait(3)
    world.hub.restart()
    pager.wait(15.5)
    assert not pager.notified
    assert run(world, "status") == ExitCode.OK
    pager.wait(3)
    assert pager.notified == ["device-gone"]
    assert run(world, "status") != ExitCode.OK


@one_site
def test_the_alert_of_a_site_that_died_by_day_lasts_through_the_night(world) -> None:
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    set_hours(world, "a", closes_in=9, opens_in=15)
    pager = Pager(world)
    for node in world.nodes.values():
        node.cut_power()
    pager.wait(8)
    firing = set(pager.alerts.firing)
    pager.wait(6)
    assert states(world) == ["closed", "closed"]
    assert run(world, "status") != ExitCode.OK
    pager.wait(20)
    assert pager.notified == ["device-gone"]
    assert set(pager.alerts.firing) == firing


@one_site
def test_a_device_that_fails_at_night_beside_a_running_one_raises_its_alert(world) -> None:
    assert deploy(world, {"files": FILES}) == ExitCode.OK
    set_hours(world, "a", opens_in=600)
    pager = Pager(world)
    world.nodes[running(world)["shop/files~a"]].cut_power()
    pager.wait(4)
    assert "device-gone" in pager.notified


@three_sites
@any_rollout
def test_an_open_site_tests_a_revision_and_the_closed_ones_follow(world, settings) -> None:
    assert deploy(world, {"web": WEB}, **settings) == ExitCode.OK
    set_hours(world, "*", opens_in=600)
    for open_node in ("n1", "n2"):  # whichever the hash prefers
        shut_down(world, *world.nodes.keys() - {open_node})
        edit = {"env": {"OPEN": open_node}}
        assert deploy(world, {"web": WEB | edit}, **settings) == ExitCode.OK, last_output(world)
        assert "closed until" in last_output(world)
        assert run(world, "status") == ExitCode.OK
        for node in world.nodes.values():
            node.boot()
        world.run_for(90)
        assert not output_json(world, "status")["rollouts"]


@three_sites
@any_rollout
def test_a_rollout_waits_without_an_alert_while_all_sites_are_closed(world, settings) -> None:
    assert deploy(world, {"web": WEB, "one": SERVICE}, **settings) == ExitCode.OK
    before = running(world)
    set_hours(world, "*", opens_in=600)
    pager = Pager(world)
    shut_down(world, *world.nodes)
    assert deploy(world, {"web": WEB | NEW, "one": SERVICE | NEW}, **settings) == ExitCode.TIMED_OUT
    assert "closed until" in last_output(world).partition("edgectl: ")[0]  # before the timeout
    pager.wait(10)
    assert run(world, "status") == ExitCode.OK
    for node in world.nodes.values():
        world.kernel.after(10 * MINUTE, node.boot)
    assert run(world, "rollout watch shop") == ExitCode.OK, last_output(world)
    pager.wait(2)
    assert not pager.notified
    assert running(world) == before
    assert not output_json(world, "status")["rollouts"]


@three_sites
def test_a_new_deployment_reaches_closed_sites_when_they_open(world) -> None:
    set_hours(world, "*", opens_in=600)
    pager = Pager(world)
    shut_down(world, *world.nodes)
    assert deploy(world, {"web": WEB}) == ExitCode.TIMED_OUT
    world.nodes["n1"].boot()
    assert deploy(world, {"web": WEB}) == ExitCode.OK, last_output(world)
    pager.wait(7)
    assert run(world, "status") == ExitCode.OK
    assert not pager.notified
    world.nodes["n2"].boot()
    assert running(world.run_for(60)).keys() == {"shop/web~a", "shop/web~b"}


@three_sites
def test_plan_warns_of_the_sites_that_are_closed_in_their_update_window(world) -> None:
    assert run(world, "site hours b --opens '0 7 * * 1-6' --lasts 13h --zone UTC") == ExitCode.OK
    assert run(world, "site hours c --opens '0 1 * * *' --lasts 13h --zone UTC") == ExitCode.OK
    write({"web": WEB}, rollout={"window": {"opens": "0 2 * * *", "lasts": "2h"}})
    (warning,) = (e for e in output_json(world, "plan shop.toml")["warnings"] if "window" in e)
    assert "site b," in warning


@three_sites
def test_hours_follow_the_time_zone_of_their_site(world) -> None:
    def zones() -> list[str | None]:
        run(world, "site hours '*' -o json")
        return [each["hours"] and each["hours"]["zone"] for each in json.loads(last_output(world))]

    hours = "--opens '0 7 * * mon-sat' --lasts 13h"
    assert run(world, "site timezone a Europe/Berlin") == ExitCode.OK
    assert run(world, f"site hours '*' {hours}") != ExitCode.OK  # b and c have no zone
    assert run(world, f"site hours d {hours} --zone UTC") != ExitCode.OK
    assert run(world, "site hours a --opens 7:00 --lasts 13h") != ExitCode.OK
    assert zones() == [None, None, None]
    assert run(world, f"site hours a {hours}") == ExitCode.OK
    assert run(world, "site timezone a Asia/Tokyo") == ExitCode.OK
    assert zones() == ["Asia/Tokyo", None, None]
    assert run(world, "site hours a --off") == ExitCode.OK
    assert zones() == [None, None, None]


def daily_at(world: Simulation, minutes: int) -> str:
    """Return a daily schedule that is first due in so many minutes."""
    due = datetime.fromtimestamp(world.hub.now + minutes * MINUTE, UTC)
    return f"{due.minute} {due.hour} * * *"


def count_runs(world: Simulation, job: str) -> int:
    return sum(each.workload.name == job for each in world.container_runs)


@one_site
@pytest.mark.parametrize("morning", [("n1", "n2"), ("n2", "n1")], ids="-".join)
def test_jobs_and_backups_are_made_up_once_without_an_alert(world, morning) -> None:
    Path("value").write_text("invented")
    assert run(world, "secret set shop/key --from-file value --yes") == ExitCode.OK
    hourly = f"{daily_at(world, 40).split()[0]} * * * *"
    repository = "rest:https://backup.example/@{site}"
    backup = {"repository": repository, "password_secret": "key", "at": hourly}
    schedules = {
        "nightly": {"at": daily_at(world, 30)},
        "hourly": {"at": hourly},
        "punctual": {"at": daily_at(world, 30), "late": "1h"},
        "closing": {"at": daily_at(world, 3)},  # between the two shutdowns
    }
    jobs = {k: {"image": SERVICE["image"], "run": v} | PER_SITE for k, v in schedules.items()}
    assert deploy(world, {"db": DB | {"backup": backup}, **jobs}) == ExitCode.OK, last_output(world)
    set_hours(world, "a", opens_in=240)
    world.run_for(80).nodes["n1"].shut_down()
    world.run_for(170).nodes["n2"].shut_down()
    pager = Pager(world)
    world.run_for(235 * MINUTE)
    backups = count_backups(world)
    assert [count_runs(world, each) for each in schedules] == [0, 0, 0, 1]
    for name in morning:
        world.nodes[name].boot()
        for _ in range(6):
            pager.wait(0.5)
            assert run(world, "status") == ExitCode.OK, last_output(world)
    pager.wait(14)
    assert [count_runs(world, each) for each in schedules] == [1, 1, 0, 1]
    assert count_backups(world) == backups + 1
    assert run(world, "status") == ExitCode.OK, last_output(world)
    assert not pager.notified


@one_site
@pytest.mark.parametrize("is_added_by_day", [True, False], ids=["added by day", "added at night"])
def test_a_deploy_at_night_does_not_cancel_the_first_run_of_a_job(world, is_added_by_day) -> None:
    job = {"image": SERVICE["image"], "run": {"at": daily_at(world, 30)}} | PER_SITE
    if is_added_by_day:
        assert deploy(world, {"nightly": job}) == ExitCode.OK, last_output(world)
    set_hours(world, "a", opens_in=120)
    shut_down(world, *world.nodes)
    if not is_added_by_day:
        deploy(world, {"nightly": job})
    world.run_for(100 * MINUTE)
    deploy(world, {"nightly": job | NEW})
    assert world.hub.state.ledger.deployments["shop"].version == 2, last_output(world)
    assert count_runs(world, "nightly") == 0
    for node in world.nodes.values():
        node.boot()
    assert count_runs(world.run_for(6 * MINUTE), "nightly") == 1
    assert deploy(world, {"nightly": job | NEW}) == ExitCode.OK, last_output(world)
    assert world.hub.state.ledger.deployments["shop"].version == 2
    assert count_runs(world.run_for(2 * MINUTE), "nightly") == 1


@one_site
def test_a_site_without_opening_hours_skips_a_run_after_an_hour(world) -> None:
    job = {"image": SERVICE["image"], "run": {"at": daily_at(world, 10)}} | PER_SITE
    assert deploy(world, {"nightly": job, "web": WEB}) == ExitCode.OK, last_output(world)
    shut_down(world, *world.nodes)
    for node in world.run_for(80 * MINUTE).nodes.values():
        node.boot()
    assert count_runs(world.run_for(6 * MINUTE), "nightly") == 0


@one_site
def test_writing_the_default_late_is_a_change_only_with_opening_hours(world) -> None:
    job = {"image": SERVICE["image"], "run": {"at": "0 2 * * *"}} | PER_SITE
    assert deploy(world, {"nightly": job}) == ExitCode.OK, last_output(world)
    job["run"]["late"] = "1h"
    assert deploy(world, {"nightly": job}) == ExitCode.OK, last_output(world)
    assert world.hub.state.ledger.deployments["shop"].version == 1
    set_hours(world, "a", opens_in=600)
    assert deploy(world, {"nightly": job}) == ExitCode.OK, last_output(world)
    assert world.hub.state.ledger.deployments["shop"].version == 2
