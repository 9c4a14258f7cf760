"""`edgectl rollout hold` refuses to separate a replica from its data, as a deploy does."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from tests.sim import commands
from tests.sim.commands import deploy, run
from tests.sim.sites import QUICK, app, builds, hold, label, sites

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long


def db(build: int, volume: str = "data", **settings: object) -> dict:
    return app(build) | {"volumes": [f"{volume}:/data"], "failover": "none"} | settings


@sites(a=2, b=2)
@pytest.mark.parametrize("option", ["--off", "--to 2"])
def test_hold_needs_consent_to_leave_a_volume(world, option) -> None:
    assert deploy(world, {"db": db(1)}) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert deploy(world, {"db": db(2, "other")}, "--leave-data", rollout=QUICK) == ExitCode.OK
    assert hold(world, "b", option) != ExitCode.OK
    assert builds(world.run_for(30)) == {"a": "2", "b": "1"}
    assert hold(world, "b", f"{option} --leave-data") == ExitCode.OK
    assert builds(world.run_for(30)) == {"a": "2", "b": "2"}


@sites(a=2, b=2)
def test_hold_needs_no_consent_for_a_rename_that_keeps_the_volume(world) -> None:
    assert deploy(world, {"db": db(1)}) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    assert deploy(world, {"store": db(2)}, rollout=QUICK) == ExitCode.OK
    assert hold(world, "b", "--off") == ExitCode.OK
    assert hold(world.run_for(30), "a", "--to 1") == ExitCode.OK
    assert builds(world.run_for(30)) == {"a": "1", "b": "2"}


@sites(a=2, b=2)
def test_hold_ends_after_a_drain_if_the_revision_excludes_the_device(world) -> None:
    label(world, n1="front", n2="back", n3="front", n4="back")
    assert deploy(world, {"db": db(1, require={"role": "front"})}) == ExitCode.OK
    assert hold(world, "b") == ExitCode.OK
    moved = {"db": db(2, require={"role": "back"})}
    deploy(world, moved, "--leave-data", rollout=QUICK)
    assert hold(world, "b", "--off --leave-data") != ExitCode.OK
    assert builds(world.run_for(30)) == {"a": "2", "b": "1"}
    run(world, "node drain n3 --leave-data")
    assert hold(world, "b", "--off") == ExitCode.OK
    assert builds(world.run_for(30)) == {"a": "2", "b": "2"}
