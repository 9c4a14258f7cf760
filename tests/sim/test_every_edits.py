"""An edit of ``every`` gives a replica a new ID, but keeps it with its data."""

import pytest

from edge.ctl.output.exits import ExitCode
from tests.sim import test_commands
from tests.sim.test_command_output import last_output
from tests.sim.test_commands import SERVICE, deploy, run

pytestmark = pytest.mark.long
world = test_commands.world
DB = SERVICE | {"volumes": ["data:/data"]}
PINNED = DB | {"failover": "none"}
AT_SITE = {"every": "site"}
EDITS = pytest.mark.parametrize(("old", "new"), [({}, AT_SITE), (AT_SITE, {})], ids=["to", "from"])


def deploy_and_cut_power(world, workload, seconds=5) -> str:
    """Return the device that has the volume, and is now off."""
    assert run(world, "node cordon n1") == ExitCode.OK  # the scheduler's first choice
    assert deploy(world, {"db": workload}) == ExitCode.OK
    assert run(world, "node uncordon n1") == ExitCode.OK
    home = world.run_for(20).container_runs[-1].node
    world.nodes[home].cut_power()
    world.run_for(seconds)
    return home


def devices_used(world) -> set[str]:
    return {each.node for each in world.container_runs}


@EDITS
@pytest.mark.parametrize("seconds", [5, 40], ids=["unnoticed", "dead"])
def test_a_replica_without_failover_waits_for_its_device(world, old, new, seconds):
    home = deploy_and_cut_power(world, PINNED | old, seconds)
    assert deploy(world, {"db": PINNED | new}) != ExitCode.OK
    assert any(home in line and "data" in line for line in last_output(world).splitlines())
    assert "no longer run" not in last_output(world)
    assert devices_used(world) == {home}
    world.nodes[home].boot()
    last = world.run_for(90).container_runs[-1]
    assert (last.node, last.started_in, last.ended_at) == (home, 2, None)


@EDITS
def test_data_that_a_failover_leaves_behind_is_reported(world, old, new):
    home = deploy_and_cut_power(world, PINNED | old)
    deploy(world, {"db": DB | new | {"failover": "available"}})
    assert devices_used(world.run_for(60)) != {home}
    world.nodes[home].boot()
    assert run(world.run_for(200), "status") == ExitCode.FAILURE
    assert f"shop/data@{home}" in last_output(world)
