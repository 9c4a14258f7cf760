"""A blank device gets the revision that its site runs, and rolls back to no other."""

import math

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands
from tests.sim.commands import deploy, run
from tests.sim.sites import BY_SITE, app, builds, deploy_app, phase, submit, three_sites
from tests.sim.update_windows import OPENING, ROLLOUT, VALUES, builds_started_at

world = commands.world
__all__ = ["world"]
long = pytest.mark.long


def replace_with_failing_device(world, name: str, build: int) -> None:
    """Replace a device with one on which a build crashes, as with a wrong database password."""
    world.replace_device(name)
    world.nodes[name].containers.find_fault = lambda each: (
        "crash" if each.workload.env["BUILD"] == str(build) else ""
    )


@long
@three_sites
@pytest.mark.parametrize("every", ["site", "*"])
@pytest.mark.parametrize("last", [2, 4])
def test_replacement_waits_for_the_window_of_its_site(world, every, last) -> None:
    for build in range(1, last + 1):
        web = app(build) | {"every": every}
        assert deploy(world, {"web": web}, rollout=ROLLOUT, values=VALUES) == ExitCode.OK
    world.replace_device("n3")
    assert builds(world.run(OPENING - 5))["c"] == "1"
    assert set(builds_started_at(world, "c")) == {1}
    assert builds(world.run_for(40))["c"] == str(last)


@long
@three_sites
def test_replacement_first_runs_the_revision_of_a_busy_application(world) -> None:
    def deploy_busy(build: int) -> int:
        web = app(build) | {"busy": {"tcp": ":81", "updates": True}}
        return deploy(world, {"web": web}, rollout=BY_SITE | {"waves": ["site=a", "100%"]})

    assert deploy_busy(1) == ExitCode.OK
    world.nodes["n3"].containers.busy_until = math.inf
    assert deploy_busy(2) == ExitCode.OK
    world.replace_device("n3")
    world.nodes["n3"].containers.busy_until = math.inf
    assert builds(world.run_for(120)) == {"a": "2", "b": "2", "c": "1"}


@long
@three_sites
def test_failed_first_start_is_not_rolled_back(world) -> None:
    assert deploy_app(world, 1) == deploy_app(world, 2) == ExitCode.OK
    starts = len(world.container_runs)
    replace_with_failing_device(world, "n3", 2)
    later = world.run_for(120).container_runs[starts:]
    assert {each.workload.env["BUILD"] for each in later} == {"2"}
    world.nodes["n3"].containers.find_fault = lambda _: ""
    assert builds(world.run_for(400))["c"] == "2"


@long
@three_sites
def test_rollback_ends_although_a_replacement_fails_on_its_target(world) -> None:
    rollout = BY_SITE | {"waves": ["site=a", "100%"], "progress_deadline": "10m"}
    for build in (1, 2):
        assert deploy_app(world, build, rollout=rollout) == ExitCode.OK
    replace_with_failing_device(world, "n3", 2)
    submit(world.run_for(120), {"web": app(3, "crash")}, rollout=rollout)
    assert phase(world.run_for(120)) == "failed"
    assert run(world, "rollout watch shop") == ExitCode.ROLLOUT_FAILED
