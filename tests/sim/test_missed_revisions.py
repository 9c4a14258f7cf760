"""A site that missed several revisions returns to the one it last ran, if they fail there."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.results import runner
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import deploy, run
from tests.sim.sites import BY_SITE, app, builds, deploy_app, output_of, three_sites

world = commands.world
__all__ = ["world"]


def deploy_with_fault_at_c(world: Simulation, build: int, fault: str, **settings: str) -> int:
    web = app(build, "@{fault}") | settings
    values = {"fault": "", "site": {"c": {"fault": fault}}}
    rollout = BY_SITE | {"waves": ["site=a", "100%"]}
    return deploy(world, {"web": web}, rollout=rollout, values=values)


@pytest.mark.long
@three_sites
@pytest.mark.parametrize("absence", ["stopped", "offline"])
@pytest.mark.parametrize("missed", ["2 3", "2 3 4 5"])
def test_site_returns_to_the_revision_that_it_last_ran(world, absence, missed) -> None:
    assert deploy_with_fault_at_c(world, 1, "") == ExitCode.OK
    device = world.nodes["n3"]
    if absence == "stopped":
        assert run(world, "stop shop --site c --yes --timeout 60s") == ExitCode.OK
    else:
        device.cut_power()
    world.run_for(120)
    for each in missed.split():
        deploy_with_fault_at_c(world, int(each), "crash")
    others = builds(world.run_for(700))
    assert "1" not in others.values()

    if absence == "stopped":
        assert run(world, "start shop --site c --yes --timeout 60s") != ExitCode.OK
    else:
        device.boot()

    assert builds(world.run_for(120)) == others | {"c": "1"}
    assert run(world, "status") == ExitCode.FAILURE
    device.cut_power()
    device.boot()
    assert builds(world.run_for(60)) == others | {"c": "1"}
    assert deploy_with_fault_at_c(world, 9, "") == ExitCode.OK
    assert set(builds(world).values()) <= {"9", others["b"]}
    assert builds(world)["c"] == "9"


@pytest.mark.long
@pytest.mark.parametrize("world", [{"a": 1, "c": 3}], indirect=True, ids=[""])
@pytest.mark.parametrize("mode", ["available", "strict"])
def test_replica_that_returned_keeps_the_failover_mode_of_its_revision(world, mode) -> None:
    assert deploy_with_fault_at_c(world, 1, "", failover=mode) == ExitCode.OK
    assert run(world, "stop shop --site c --yes --timeout 60s") == ExitCode.OK
    for build in (2, 3, 4):
        assert deploy_with_fault_at_c(world, build, "crash", failover=mode) == ExitCode.OK
    assert run(world, "start shop --site c --yes --timeout 60s") != ExitCode.OK
    assert builds(world.run_for(90))["c"] == "1"

    (owner,) = (e.node for e in world.container_runs if e.is_running and e.slot.endswith("~c"))
    others = [network.BROKER, *sorted(world.nodes.keys() - {owner})]
    world.network.cut_links(network.links_between_groups([owner], others))
    runs = world.run_for(90).container_runs
    running = [e.node for e in runs if e.is_running and e.slot.endswith("~c") and e.version == 1]
    assert not runner.check_safety(world)
    assert (owner in running) == (mode != "strict")


@pytest.mark.long
@three_sites
def test_start_fails_if_the_site_rolls_back_from_the_target_of_a_failed_deploy(world) -> None:
    assert deploy_with_fault_at_c(world, 1, "") == ExitCode.OK
    assert run(world, "stop shop --site c --yes --timeout 60s") == ExitCode.OK
    assert deploy_with_fault_at_c(world, 2, "crash") == ExitCode.OK
    assert deploy_app(world, 3, fault="crash") == ExitCode.ROLLOUT_FAILED
    start = "start shop --site c --yes --timeout 60s"
    assert run(world, start) == ExitCode.ROLLOUT_FAILED
    assert builds(world.run_for(30)) == {"a": "2", "b": "2", "c": "1"}
    assert "warning:" in output_of(world, start)
    assert run(world, start) == ExitCode.OK
