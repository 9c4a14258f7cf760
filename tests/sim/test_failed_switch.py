"""If a rollout pauses or is already done, only the sites of a failed layout switch go back."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.results import runner
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import deploy, run
from tests.sim.sites import BY_SITE, QUICK, app, builds, phase, sites

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
PAUSE = {"on_failure": "pause"}
STRICT = {"failover": "strict"}


def deploy_per_site(world: Simulation, name: str, build: int, fault_at_b: str = "") -> int:
    values = {"fault": "", "site": {"b": {"fault": fault_at_b}}}
    rollout = BY_SITE | PAUSE | {"waves": ["site=a", "site=b", "100%"]}
    return deploy(world, {name: app(build, "@{fault}") | STRICT}, rollout=rollout, values=values)


def deploy_numbered(world: Simulation, name: str, build: int, fault_at_b: str = "") -> int:
    workload = app(build, "@{fault}") | STRICT | {"replicas": 2}
    del workload["every"]
    values = {"fault": "", "site": {"b": {"fault": fault_at_b}}}
    return deploy(world, {name: workload}, rollout=QUICK | PAUSE, values=values)


def assert_stays(world: Simulation, expected: dict[str, str]) -> None:
    """Check each site's build, and that nothing starts any more, even after the hub's restart."""
    assert builds(world.run_for(30)) == expected
    starts = len(world.container_runs)
    world.hub.restart()
    assert builds(world.run_for(120)) == expected
    assert len(world.container_runs) == starts
    assert not runner.check_safety(world)


@sites(a=2, b=3, c=2)
@pytest.mark.parametrize(
    ("command", "end", "expected"),
    [("resume", "done", "212"), ("abort --yes", "aborted", "111"), ("", "done", "333")],
    ids=["resume", "abort", "correction"],
)
def test_only_the_failed_site_switches_back(world, command, end, expected) -> None:
    assert deploy_per_site(world, "db", 1) == ExitCode.OK
    assert deploy_per_site(world, "store", 2, "crash") != ExitCode.OK
    assert_stays(world, {"a": "2", "b": "1", "c": "1"})
    assert phase(world) == "paused"

    if command:
        assert run(world, f"rollout {command} shop") == ExitCode.OK
    else:
        assert deploy_per_site(world, "store", 3) == ExitCode.OK
    assert_stays(world, dict(zip("abc", expected, strict=True)))
    assert phase(world) == end


@sites(a=1, b=1)
@pytest.mark.parametrize(
    ("command", "end", "build"),
    [("resume", "paused", "1"), ("abort --yes", "aborted", "1"), ("", "done", "3")],
    ids=["resume", "abort", "correction"],
)
def test_all_sites_of_numbered_replicas_switch_back(world, command, end, build) -> None:
    assert deploy_numbered(world, "db", 1) == ExitCode.OK
    assert deploy_numbered(world, "store", 2, "crash") != ExitCode.OK
    assert_stays(world, {"a": "1", "b": "1"})
    assert phase(world) == "paused"

    if command:
        assert run(world, f"rollout {command} shop") == ExitCode.OK
    else:
        assert deploy_numbered(world, "store", 3) == ExitCode.OK
    assert_stays(world, {"a": build, "b": build})
    assert phase(world) == end


def test_default_rollout_stays_on_migrated_data(world) -> None:
    data = {"volumes": ["data:/data"], "failover": "none"}
    assert deploy(world, {"db": app(1) | data}) == ExitCode.OK
    assert deploy(world, {"store": app(2, "unhealthy") | data}) != ExitCode.OK
    world.run_for(900)
    assert phase(world) == "paused"
    assert world.container_runs[-1].workload.name == "store"


@sites(a=2, b=2)
@pytest.mark.parametrize(
    "rollout", [QUICK, QUICK | PAUSE, {}], ids=["rollback", "pause", "default"]
)
def test_site_that_fails_after_the_rollout_is_done_switches_back(world, rollout) -> None:
    assert deploy_per_site(world, "db", 1) == ExitCode.OK
    uplink = network.links_between_groups(["n3", "n4"], [network.BROKER])
    world.network.cut_links(uplink)
    world.run_for(60)
    settings = {"rollout": rollout} if rollout else {}
    values = {"fault": "", "site": {"b": {"fault": "crash"}}}
    deploy(world, {"store": app(2, "@{fault}") | STRICT}, values=values, **settings)
    world.run_for(30)
    world.network.restore_links(uplink)
    world.run_for(240)
    assert any("store~b" in each.slot for each in world.container_runs)
    assert_stays(world, {"a": "2", "b": "1"})
    assert run(world, "doctor") != ExitCode.OK

    assert deploy_per_site(world, "store", 3) == ExitCode.OK
    assert builds(world) == {"a": "3", "b": "3"}


@sites(a=2, b=2)
@pytest.mark.parametrize("on_failure", ["rollback", "pause"])
@pytest.mark.parametrize("failing", ["a", "b"])
def test_site_never_returns_to_a_revision_that_has_failed_there(world, on_failure, failing) -> None:
    assert deploy_per_site(world, "db", 1) == ExitCode.OK
    assert deploy_per_site(world, "store", 2, "crash") != ExitCode.OK
    assert run(world.run_for(30), "rollout resume shop") == ExitCode.OK
    assert phase(world.run_for(30)) == "done"

    values = {"fault": "", "site": {failing: {"fault": "crash"}}}
    rollout = BY_SITE | {"on_failure": on_failure, "waves": [f"site={failing}", "100%"]}
    for build in (3, 4):
        workloads = {"third": app(build, "@{fault}") | STRICT}
        assert deploy(world, workloads, rollout=rollout, values=values) != ExitCode.OK
        assert_stays(world, {"a": "2", "b": "1"})
    assert sum("store~b" in each.slot for each in world.container_runs) <= 3

    assert deploy_per_site(world, "third", 5) == ExitCode.OK
    assert builds(world) == {"a": "5", "b": "5"}


@sites(a=2, b=2)
def test_end_of_a_hold_fails_if_the_site_switches_back(world) -> None:
    assert deploy_per_site(world, "db", 1) == ExitCode.OK
    assert run(world, "rollout hold shop --site b") == ExitCode.OK
    values = {"fault": "", "site": {"b": {"fault": "crash"}}}
    workloads = {"store": app(2, "@{fault}") | STRICT}
    assert deploy(world, workloads, rollout=QUICK, values=values) == ExitCode.OK
    for _ in range(2):
        assert run(world, "rollout hold shop --site b --off") == ExitCode.ROLLOUT_FAILED
        assert builds(world.run_for(30)) == {"a": "2", "b": "1"}
        assert run(world, "rollout hold shop --site b") == ExitCode.OK


@sites(a=1, b=1)
def test_deploy_fails_while_a_site_stays_down(world) -> None:
    values = {"fault": "", "site": {"b": {"fault": "crash"}}}
    for build in (1, 2):
        workloads = {"db": app(build, "@{fault}")}
        assert deploy(world, workloads, rollout=QUICK, values=values) == ExitCode.ROLLOUT_FAILED
        world.run_for(60)
    assert (phase(world), builds(world)["a"]) == ("done", "2")


@sites(a=2, b=2)
def test_rollback_ends_although_a_site_stays_behind_its_target(world) -> None:
    def deploy_beside_front(name: str, build: int, fault_at_b: str, rollout: dict) -> int:
        values = {"fault": "", "site": {"b": {"fault": fault_at_b}}}
        workloads = {name: app(build, "@{fault}") | STRICT, "front": app(0) | STRICT}
        return deploy(world, workloads, rollout=rollout, values=values, together=True)

    patient = QUICK | {"progress_deadline": "10m"}
    assert deploy_beside_front("db", 1, "", patient) == ExitCode.OK
    pausing = BY_SITE | PAUSE | {"waves": ["site=a", "100%"]}
    assert deploy_beside_front("store", 2, "crash", pausing) != ExitCode.OK
    assert run(world.run_for(30), "rollout resume shop") == ExitCode.OK
    assert phase(world.run_for(30)) == "done"

    assert deploy_beside_front("store", 3, "crash", patient) == ExitCode.ROLLOUT_FAILED
    assert phase(world.run_for(30)) == "failed"
    running = {each.slot for each in world.container_runs if each.is_running}
    assert running == {"shop/store~a", "shop/front~a", "shop/db~b", "shop/front~b"}
    assert run(world, "rollout hold shop --site b") == ExitCode.OK
    assert run(world, "rollout hold shop --site b --off") == ExitCode.ROLLOUT_FAILED


@sites(a=2, b=2)
@pytest.mark.parametrize("first", ["db", "store"], ids=["switch", "update"])
def test_undo_warns_of_a_revision_that_has_failed_at_a_site(world, first) -> None:
    assert deploy_per_site(world, first, 1) == ExitCode.OK
    assert deploy_per_site(world, "store", 2, "crash") != ExitCode.OK
    run(world.run_for(30), "rollout resume shop")
    assert deploy_per_site(world.run_for(30), "store", 3) == ExitCode.OK

    run(world, "rollout undo shop --yes --timeout 1s")
    assert "revision 2 of shop has failed at b" in commands.warnings(world)
    run(world, "rollout undo shop --to 1 --yes --timeout 1s")
    assert "failed at" not in commands.warnings(world)
