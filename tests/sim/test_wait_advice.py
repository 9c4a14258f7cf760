"""What commands advise while a site is closed, a rollout is slow, or a failover is due."""

import re
from datetime import datetime
from pathlib import Path
from zoneinfo import ZoneInfo

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.util.units import MINUTE
from tests.sim import commands
from tests.sim.closing import (
    DB,
    FILES,
    NEW,
    PER_SITE,
    WEB,
    Pager,
    count_backups,
    one_site,
    set_hours,
    shut_down,
    three_sites,
)
from tests.sim.commands import ROLLOUT, SERVICE, deploy, last_output, run, write

world = commands.world
pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
REPAIR = re.compile(
    r".*(?:revoke|repair|recovers?\b|node replace|the power|its power|bring .*back).*"
)


def updated_sites(world) -> set[str]:
    old = world.container_runs[0].workload.image
    return {each.slot[-1] for each in world.container_runs if each.workload.image != old}


@one_site
@pytest.mark.parametrize("off", [("n1", "n2"), ("n1",)], ids="-".join)
def test_no_command_advises_to_repair_a_closed_device(world, off) -> None:
    kept = {"db": DB, "web": WEB}
    assert deploy(world, kept | {"sms": WEB}, together=True) == ExitCode.OK
    assert deploy(world, {"files": FILES}, name="other") == ExitCode.OK
    set_hours(world, "a", opens_in=600)
    shut_down(world, *off)
    write({"db": DB, "www": WEB}, together=True)
    lines = (
        "plan shop.toml",
        "deploy shop.toml --yes --timeout 20s",
        "rollout status shop",
        "ps",
        "status",
        "doctor",
        "site set a mode=one --timeout 5s",
        "rollout undo shop --yes --timeout 5s",
        "stop shop --site a --yes --timeout 5s",
        "start shop --site a --yes --timeout 5s",
        "rollout hold shop --site a --yes --timeout 5s",
        "node drain n1 --timeout 5s",
    )
    advice = {}
    for line in lines:
        assert run(world, line) != ExitCode.USAGE, last_output(world)
        advice[line] = REPAIR.findall(last_output(world))
    assert not {line: texts for line, texts in advice.items() if texts}


@three_sites
def test_a_closed_wave_in_the_middle_waits_without_an_alert(world) -> None:
    rollout = ROLLOUT | {"waves": ["site=a", "site=b", "100%"], "progress_deadline": "60s"}
    assert deploy(world, {"web": WEB}, rollout=rollout) == ExitCode.OK
    set_hours(world, "b", opens_in=600)
    pager = Pager(world)
    shut_down(world, "n2")
    assert deploy(world, {"web": WEB | NEW}, rollout=rollout) == ExitCode.TIMED_OUT
    assert "site b (closed until" in last_output(world)
    assert not REPAIR.search(last_output(world))
    pager.wait(7)
    assert updated_sites(world) == {"a"}
    world.nodes["n2"].boot()
    assert run(world, "rollout watch shop") == ExitCode.OK
    assert updated_sites(world) == {"a", "b", "c"}
    assert not pager.notified


@one_site
def test_timeout_of_a_slow_start_reports_no_damage(world) -> None:
    assert deploy(world, {"db": DB}) == ExitCode.OK
    write({"db": DB | NEW | {"env": {"SIM_FAULT": "unhealthy"}}})
    assert run(world, "deploy shop.toml --yes --timeout 9s") == ExitCode.TIMED_OUT
    assert updated_sites(world) == {"a"}
    assert "rolled back" not in last_output(world)


@one_site
def test_a_due_failover_names_a_service_and_needs_no_promotion(world) -> None:
    job = {"image": SERVICE["image"], "run": {}, "failover": "available"} | PER_SITE
    db = DB | {"replicate": {"every": "10s", "failover_after": "60s"}}
    workloads = {"aaa": job, "db": db}
    rollout = ROLLOUT | {"waves": ["1", "100%"]}
    assert deploy(world, workloads, together=True, rollout=rollout) == ExitCode.OK
    world.run_for(30).nodes[world.container_runs[0].node].cut_power()
    run(world.run_for(15), "status")
    assert re.search("db~a was on n.; a failover is due", last_output(world)), last_output(world)
    write(workloads | {"db": db | NEW}, together=True, rollout=rollout)
    run(world, "deploy shop.toml --yes --timeout 10s")
    assert "rollout promote" not in last_output(world)
    assert "failover" in last_output(world).partition("accepted")[2], last_output(world)


@one_site
def test_start_does_not_call_a_stopped_replica_healthy(world) -> None:
    assert deploy(world, {"web": WEB}) == ExitCode.OK
    assert run(world, "stop shop --site a --yes") == ExitCode.OK
    assert run(world, "start shop --site a") == ExitCode.OK
    assert "edgectl start" not in last_output(world)


@one_site
def test_backup_runs_in_the_time_zone_of_its_site(world) -> None:
    Path("value").write_text("invented")
    assert run(world, "secret set shop/key --from-file value --yes") == ExitCode.OK
    assert run(world, "site timezone a Asia/Tokyo") == ExitCode.OK
    due = datetime.fromtimestamp(world.hub.now + 15 * MINUTE, ZoneInfo("Asia/Tokyo"))
    backup = {"repository": "rest:https://backup.example/@{site}", "password_secret": "key"}
    backup |= {"at": f"{due.minute} {due.hour} * * *", "zone": "@{timezone}"}
    assert deploy(world, {"db": DB | {"backup": backup}}) == ExitCode.OK
    assert "UTC" not in last_output(world)
    first = count_backups(world.run_for(12 * MINUTE))
    assert first
    assert count_backups(world.run_for(35 * MINUTE)) == first + 1
