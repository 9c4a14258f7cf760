"""Each site has its own update window, so sites can be several revisions apart."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from edge import documents
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import fleet, network
from edge.tools.sim.simulation import Simulation
from hub.rollouts import state_machine
from tests.sim import commands
from tests.sim.combined.manifests import Table
from tests.sim.commands import deploy, run
from tests.sim.sites import (
    QUICK,
    app,
    builds,
    hold,
    newest,
    output_of,
    starts_at,
    submit,
    three_sites,
)
from tests.sim.update_windows import OPENING, ROLLOUT, VALUES, builds_started_at
from tests.support import deploy_keys

world = commands.world
__all__ = ["world"]
long = pytest.mark.long


def release(world: Simulation, build: int, fault: str = "", **rollout: object) -> int:
    values: Table = VALUES | {"fault": "none"}
    values["site"] = VALUES["site"] | {"c": {"fault": fault or "none"}}
    web = app(build, "@{fault}")
    return deploy(world, {"web": web}, rollout=ROLLOUT | rollout, values=values)


def leave_c_behind(world: Simulation, last: int = 2) -> None:
    for build in range(1, last + 1):
        assert release(world, build) == ExitCode.OK
    assert builds(world) == {"a": str(last), "b": str(last), "c": "1"}


def status(world: Simulation) -> Table:
    return json.loads(output_of(world, "rollout status shop -o json"))


@three_sites
def test_site_skips_the_revisions_that_arrive_while_its_window_is_closed(world) -> None:
    leave_c_behind(world, 4)
    world.run(OPENING - 5)
    assert starts_at(world, "c") == 1
    assert run(world, "status") == ExitCode.OK
    rollout = status(world)
    waits = [(e["site"], e["waits_for"], e["opens_at"]) for e in rollout["units"] if e["waits_for"]]
    assert (rollout["phase"], waits) == (
        "waiting",
        [("c", "window", fleet.SIM_START_TIME + OPENING)],
    )
    text = output_of(world, "rollout status shop")
    assert "08:04:00" in text
    assert "--now" in text
    world.run_for(30)
    assert builds_started_at(world, "c") == [1, 4]
    assert status(world)["phase"] == "done"


@long
@three_sites
def test_wave_waits_for_its_online_site(world) -> None:
    waves = ["site=c", "100%"]
    assert release(world, 1, waves=waves) == ExitCode.OK
    assert release(world, 2, waves=waves) == ExitCode.TIMED_OUT
    assert set(builds(world.run(OPENING - 5)).values()) == {"1"}
    assert set(builds(world.run_for(40)).values()) == {"2"}


@long
@three_sites
@pytest.mark.parametrize("revision", [2, 3], ids=["rollback-target", "newest"])
def test_device_keeps_its_window_if_the_hub_ignores_it(world, monkeypatch, revision) -> None:
    leave_c_behind(world, 3)
    honest = state_machine._forward_revision  # noqa: SLF001
    monkeypatch.setattr(
        state_machine,
        "_forward_revision",
        lambda inputs, unit, budget: revision if unit.site == "c" else honest(inputs, unit, budget),
    )
    world.hub.restart()
    world.run(OPENING - 5)
    assigned = world.hub.state.assignments[world.nodes["n3"].spec.id]
    assert [each.version for each in assigned.replicas] == [revision]
    assert starts_at(world, "c") == 1
    assert builds(world.run_for(30))["c"] == str(revision)


@long
@three_sites
def test_device_with_a_wrong_clock_holds_no_turn_and_uses_no_deadline(world) -> None:
    """Its window is open by the hub's clock, so it is assigned the revision."""
    values = {"opens": "0 8 * * *"}
    rollout = QUICK | {"window": {"opens": "@{opens}", "lasts": "1h"}}
    for name in ("n1", "n2"):
        world.nodes[name].clock_offset = 7200.0
    assert deploy(world, {"web": app(1)}, rollout=rollout, values=values) == ExitCode.OK
    assert deploy(world, {"web": app(2)}, rollout=rollout, values=values) == ExitCode.OK
    assert builds(world.run_for(60)) == {"a": "1", "b": "1", "c": "2"}
    assert status(world)["phase"] == "waiting"
    assert "clock of n1" in output_of(world, "rollout status shop")
    for name in ("n1", "n2"):
        world.nodes[name].clock_offset = 0.0
    assert set(builds(world.run_for(60)).values()) == {"2"}


@long
@three_sites
def test_site_catches_up_while_its_wave_is_closed(world) -> None:
    leave_c_behind(world)
    slow = {"healthy_for": "10m", "progress_deadline": "20m"}
    assert release(world, 3, **slow) == ExitCode.TIMED_OUT
    assert builds(world.run(OPENING - 5)) == {"a": "3", "b": "2", "c": "1"}
    assert builds(world.run_for(30)) == {"a": "3", "b": "2", "c": "2"}


@long
@three_sites
def test_rollback_does_not_update_a_site_outside_its_window(world) -> None:
    leave_c_behind(world)
    web = app(3, "crash")
    assert deploy(world, {"web": web}, rollout=ROLLOUT, values=VALUES) == ExitCode.ROLLOUT_FAILED
    assert builds(world.run(OPENING - 5)) == {"a": "2", "b": "2", "c": "1"}
    assert starts_at(world, "c") == 1
    assert set(builds(world.run_for(30)).values()) == {"2"}


@long
@three_sites
def test_site_rolls_back_to_the_revision_that_it_ran(world) -> None:
    leave_c_behind(world)
    assert release(world, 3, fault="crash") == ExitCode.OK
    world.run(OPENING + 90)
    assert builds(world) == {"a": "2", "b": "2", "c": "1"}
    assert builds_started_at(world, "c") == [1, 3]
    assert status(world)["phase"] == "failed"


@long
@three_sites
def test_abort_returns_a_passed_site_to_its_revision_outside_the_window(world) -> None:
    values = VALUES | {"site": VALUES["site"] | {"b": {"opens": "0 20 * * *"}}}
    for build in (1, 2, 3):
        assert deploy(world, {"web": app(build)}, rollout=ROLLOUT, values=values) == ExitCode.OK
    assert builds(world.run(OPENING + 70)) == {"a": "3", "b": "1", "c": "3"}
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    assert builds(world.run_for(40)) == {"a": "2", "b": "1", "c": "1"}
    assert status(world)["phase"] == "aborted"


@long
@three_sites
def test_site_that_was_offline_waits_for_its_window_while_another_is_held(world) -> None:
    assert release(world, 1) == ExitCode.OK
    world.nodes["n3"].cut_power()
    world.run_for(30)
    assert release(world, 2) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    world.nodes["n3"].boot()
    assert builds(world.run(OPENING - 5))["c"] == "1"
    assert run(world, "status") == ExitCode.OK
    assert "08:04:00" in output_of(world, "rollout status shop")
    assert builds(world.run_for(30))["c"] == "2"


@long
@three_sites
@pytest.mark.parametrize("command", ["stop shop", "stop shop/web", "delete shop"])
def test_stop_and_delete_do_not_wait(world, command) -> None:
    for build in (1, 2):
        workloads = {"web": app(build), "db": app(build)}
        assert deploy(world, workloads, rollout=ROLLOUT, values=VALUES) == ExitCode.OK
    assert run(world, f"{command} --yes --timeout 60s") == ExitCode.OK
    running = [e for e in world.run_for(10).container_runs if e.is_running]
    expected = {"shop/db~a": "2", "shop/db~b": "2", "shop/db~c": "1"} if "/" in command else {}
    assert {each.slot: each.workload.env["BUILD"] for each in running} == expected


@long
@pytest.mark.parametrize("world", [{"a": 1, "c": 3}], indirect=True)
def test_hub_keeps_the_revision_of_a_waiting_site_which_fails_over_at_once(world) -> None:
    values = VALUES | {"site": {"c": {"opens": "0 20 * * *"}}}
    for build in range(1, 14):
        assert deploy(world, {"web": app(build)}, rollout=ROLLOUT, values=values) == ExitCode.OK
    world.hub.restart()
    world.run_for(30)
    kept = [each.document.version for each in world.hub.state.cache.history.revisions("shop")]
    assert kept == [1, *range(4, 14)]
    owner = next(e.node for e in world.container_runs if e.is_running and e.slot.endswith("~c"))
    world.nodes[owner].cut_power()
    assert builds(world.run_for(40)) == {"a": "13", "c": "1"}
    assert builds_started_at(world, "c") == [1]


@long
@three_sites
def test_waiting_site_can_be_held_and_released(world) -> None:
    leave_c_behind(world)
    assert hold(world, "c") == ExitCode.OK
    assert builds(world.run(OPENING + 10)) == {"a": "2", "b": "2", "c": "1"}
    assert status(world)["phase"] == "done"
    assert [starts_at(world, each) for each in "abc"] == [2, 2, 1]
    assert hold(world, "c", "--off") == ExitCode.OK
    assert builds(world)["c"] == "2"


@long
@three_sites
def test_hold_keeps_a_rollout_paused_and_its_waves_closed(world) -> None:
    slow = {"healthy_for": "90s", "progress_deadline": "5m"}
    assert release(world, 1) == ExitCode.OK
    assert release(world, 2, **slow) == ExitCode.TIMED_OUT
    assert run(world, "rollout pause shop --yes") == ExitCode.OK
    assert hold(world, "c") == ExitCode.OK
    assert builds(world.run_for(120)) == {"a": "2", "b": "1", "c": "1"}
    assert run(world, "rollout resume shop --yes") == ExitCode.OK
    assert builds(world.run_for(110)) == {"a": "2", "b": "2", "c": "1"}


@long
@three_sites
def test_release_builds_on_a_revision_that_only_waits_for_sites(world) -> None:
    now = world.hub.now
    keys = deploy_keys.key_list(expires_at=now + deploy_keys.LIFETIME)
    keys = replace(keys, fleet=fleet.FLEET_NAME, issued_at=now, keys=keys.keys[:1])
    assert not world.hub.submit(documents.sign(keys, fleet.signing_key("root")))

    def submit_release(fallback: int) -> object:
        before = newest(world)
        image = replace(before.workloads[0].image, tag="new")
        parent = world.hub.state.ledger.heads[before.stream].digest
        revision = deploy_keys.release(
            before, images={"web": image}, parent=parent, fallback=fallback
        )
        return world.hub.submit(documents.sign(revision, deploy_keys.CI))

    for build in (1, 2):
        web = app(build) | {"deploy_keys": ["ci"]}
        assert deploy(world, {"web": web}, rollout=ROLLOUT, values=VALUES) == ExitCode.OK
    assert status(world)["awaits_only_sites"]
    assert submit_release(fallback=1)
    assert not submit_release(fallback=2)


@long
@three_sites
def test_job_runs_on_the_schedule_of_its_site(world) -> None:
    job = {"image": app(1)["image"], "every": "site"}
    job["run"] = {"at": "1 @{hour} * * *", "zone": "@{zone}", "late": "10s"}
    values = {"hour": "8", "zone": "UTC", "site": {"b": {"zone": "Asia/Tokyo"}}}
    values["site"]["c*"] = {"hour": "17", "zone": "Asia/Tokyo"}
    assert deploy(world, {"export": job}, values=values) == ExitCode.OK
    world.run(200)
    assert [starts_at(world, each) for each in "abc"] == [1, 0, 1]
    assert run(world, "status") == ExitCode.OK


@long
@pytest.mark.parametrize("world", [{"a": 2, "c": 2}], indirect=True)
def test_application_on_two_devices_waits_as_a_whole(world) -> None:
    """Meanwhile, secrets rotate at the waiting site, and data moves at the other one."""

    def workloads(build: int) -> Table:
        job = {"image": app(build)["image"], "every": "site", "env": app(build)["env"], "run": {}}
        return {
            "db": app(build) | {"volumes": ["data:/data"], "secrets": {"token": "$TOKEN"}},
            "migrate": job | {"needs": ["db"]},
            "web": app(build) | {"every": "*", "needs": ["db", "migrate"]},
        }

    def set_secret(value: str) -> int:
        Path("value").write_text(value)
        return run(world, "secret set shop/token --from-file value --yes --timeout 60s")

    assert set_secret("first") == ExitCode.OK
    for build in (1, 2, 3):
        assert deploy(world, workloads(build), rollout=ROLLOUT, values=VALUES) == ExitCode.OK
    assert set_secret("second") == ExitCode.OK
    owner = next(e.node for e in world.container_runs if e.is_running and e.slot == "shop/db~a")
    target = ({"n1", "n2"} - {owner}).pop()
    assert run(world, f"move shop/db~a --to {target} --timeout 60s") == ExitCode.OK
    assert builds_started_at(world.run(OPENING - 5), "c") == [1]
    assert run(world, "status") == ExitCode.OK
    running = [each for each in world.run_for(60).container_runs if each.is_running]
    assert [each.workload.env["BUILD"] for each in running] == ["3"] * 6


@long
@three_sites
def test_hold_makes_no_passed_site_bake_or_wait_again(world) -> None:
    """Site c passes in its window, which then closes. Site b has taken only the unchanged db."""
    values = VALUES | {"site": VALUES["site"] | {"b": {"opens": "0 20 * * *"}}}
    rollout = ROLLOUT | {"healthy_for": "20s"}
    for build in (1, 2):
        workloads = {"db": app(1), "web": app(build) | {"needs": ["db"]}}
        assert deploy(world, workloads, rollout=rollout, values=values) == ExitCode.OK
    starts = len(world.run(OPENING + 70).container_runs)
    assert hold(world, "b") == ExitCode.OK
    assert world.hub.state.ledger.holds == {"shop": {"b": 1}}
    assert status(world.run_for(15))["phase"] == "done"
    assert len(world.container_runs) == starts


def with_migration(build: int) -> Table:
    job = {"image": app(build)["image"], "every": "site", "env": app(build)["env"], "run": {}}
    return {"migrate": job, "web": app(build) | {"needs": ["migrate"]}, "ui": app(build)}


def pass_c_and_wait_for_b(world: Simulation, *, together: bool) -> None:
    """Site c passes in its window, which then closes. The next wave waits for b, before a."""
    values = VALUES | {"site": VALUES["site"] | {"b": {"opens": "0 20 * * *"}}}
    rollout = ROLLOUT | {"waves": ["site=c", "site=b", "100%"]}
    for build, code in ((1, ExitCode.OK), (2, ExitCode.TIMED_OUT)):
        settings = {"rollout": rollout, "values": values, "together": together}
        assert deploy(world, with_migration(build), **settings) == code
    assert builds(world.run(OPENING + 70)) == {"a": "1", "b": "1", "c": "2"}


def waiting_sites(world: Simulation) -> set[str]:
    return {each["site"] for each in status(world)["units"] if each["waits_for"]}


@long
@three_sites
@pytest.mark.parametrize("together", [False, True])
def test_hold_repeats_no_job_at_a_passed_site(world, together) -> None:
    pass_c_and_wait_for_b(world, together=together)
    starts = starts_at(world, "c")
    assert hold(world, "a") == ExitCode.OK
    assert waiting_sites(world.run_for(20)) == {"b"}
    world.nodes["n3"].reboot()
    assert waiting_sites(world.run_for(30)) == {"b"}
    assert starts_at(world, "c") == starts + 2  # the services, after the reboot


@long
@three_sites
def test_hold_of_the_site_that_a_wave_waits_for_lets_the_rollout_finish(world) -> None:
    pass_c_and_wait_for_b(world, together=False)
    assert hold(world, "b") == ExitCode.OK
    assert builds(world.run_for(60)) == {"a": "2", "b": "1", "c": "2"}
    assert not waiting_sites(world)


@long
@three_sites
def test_hold_fails_until_the_site_has_received_it(world) -> None:
    """Until then, the site may start a revision that it was assigned before."""
    leave_c_behind(world)
    world.network.cut_links(network.links_of_host(network.BROKER, ["n3"]))
    assert hold(world, "c") == ExitCode.TIMED_OUT


@long
@three_sites
@pytest.mark.parametrize("together", [False, True])
@pytest.mark.parametrize("is_revision", [False, True], ids=["order", "revision"])
def test_workload_stops_at_once_while_an_earlier_wave_waits(
    world, monkeypatch, together, is_revision
) -> None:
    if is_revision:
        commands.sign_stops_as_revisions(monkeypatch)
    pass_c_and_wait_for_b(world, together=together)
    starts = len(world.container_runs)
    assert run(world, "stop shop/ui --yes --timeout 60s") == ExitCode.OK
    assert waiting_sites(world.run_for(30)) == {"b"}
    running = {e.slot: e.workload.env["BUILD"] for e in world.container_runs if e.is_running}
    assert running == {"shop/web~a": "1", "shop/web~b": "1", "shop/web~c": "2"}
    assert len(world.container_runs) == starts
    assert run(world, "status") == ExitCode.OK
    if is_revision:
        assert newest(world).workloads_by_name["ui"].env["BUILD"] == "1"  # what `start` would run
    assert run(world, "rollout abort shop --yes") == ExitCode.OK
    restarted = [e for e in world.run_for(40).container_runs if e.is_running]
    assert [each.workload.env["BUILD"] for each in restarted] == ["1"] * (6 if is_revision else 3)


@long
@pytest.mark.parametrize("world", [{"a": 2}], indirect=True, ids=[""])
def test_hold_ends_the_wait_for_a_fixed_window(world) -> None:
    rollout = QUICK | {"window": {"opens": "0 20 * * *", "lasts": "1h"}}
    for build, code in ((1, ExitCode.OK), (2, ExitCode.TIMED_OUT)):
        assert deploy(world, with_migration(build), rollout=rollout) == code
    starts = starts_at(world, "a")
    assert hold(world, "a") == ExitCode.OK
    assert status(world.run_for(20))["phase"] == "done"
    assert hold(world, "a", "--off") == ExitCode.OK  # the update waits for its window
    assert not world.hub.state.ledger.holds
    assert starts_at(world, "a") == starts


@long
@pytest.mark.parametrize("world", [{"a": 2}], indirect=True, ids=[""])
@pytest.mark.parametrize("edit", [{}, {"every": "*"}], ids=["update", "switch"])
def test_slow_clock_does_not_update_after_the_window(world, edit) -> None:
    rollout = QUICK | {"window": {"opens": "1 8 * * *", "lasts": "1m"}}
    assert deploy(world, {"web": app(1)}, rollout=rollout) == ExitCode.OK
    for node in world.nodes.values():
        node.has_ntp_time = False
        node.clock_offset = -90.0
    submit(world, {"web": app(2) | edit}, rollout=rollout)
    in_the_window = output_of(world.run(100), "rollout status shop" if edit else "ps")
    assert builds_started_at(world.run(230), "a") == [1]
    assert "clock" in in_the_window


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
def test_clock_that_agrees_with_the_hub_needs_no_ntp(world) -> None:
    rollout = QUICK | {"window": {"opens": "0 8 * * *", "lasts": "1h"}}
    world.nodes["n1"].has_ntp_time = False
    for build in (1, 2):
        assert deploy(world, {"web": app(build)}, rollout=rollout) == ExitCode.OK
