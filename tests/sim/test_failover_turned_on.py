"""A replica gets failover, while its old container may run on without a lease."""

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import ROLLOUT, SERVICE, deploy, run
from tests.sim.enumeration import cases, transitions

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
NONE = SERVICE | {"failover": "none"}
STRICT = SERVICE | {"failover": "strict"}
SERVED = {"serves": ["80:8081"]}  # in the failover plan even without failover
REPLICATED = {"volumes": ["data:/data"], "replicate": True}


def running_nodes(world: Simulation) -> set[str]:
    return {each.node for each in world.container_runs if each.is_running}


def assert_failover_waits_for(world: Simulation, owner: str) -> None:
    assert {each.node for each in world.run_for(30).container_runs} == {owner}
    world.nodes[owner].start_daemon()
    assert running_nodes(world.run_for(30)) == {owner}
    world.nodes[owner].cut_power()
    assert len(running_nodes(world.run_for(80)) - {owner}) == 1


@pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}], ids=["at-once", "rollout"])
@pytest.mark.parametrize("extra", [{}, SERVED, REPLICATED], ids=["plain", "served", "replicated"])
def test_failover_begins_when_the_owner_has_the_update(world, settings, extra) -> None:
    assert deploy(world, {"db": NONE | extra}) == ExitCode.OK
    (owner,) = running_nodes(world.run_for(10))
    world.nodes[owner].kill_daemon()
    deploy(world, {"db": STRICT | extra}, **settings)
    world.hub.restart()
    assert_failover_waits_for(world, owner)


def test_new_member_does_not_make_its_group_fail_over(world) -> None:
    assert deploy(world, {"db": NONE}, together=True) == ExitCode.OK
    (owner,) = running_nodes(world)
    world.nodes[owner].kill_daemon()
    deploy(world, {"cache": STRICT, "db": STRICT}, together=True, rollout=ROLLOUT)
    assert_failover_waits_for(world, owner)


def test_owner_from_an_earlier_strict_revision_is_not_taken_over(world) -> None:
    strict = {"db": STRICT, "queue": STRICT}
    settings = {"together": True, "rollout": ROLLOUT}
    assert deploy(world, strict, **settings) == ExitCode.OK
    assert deploy(world, {"db": NONE, "web": NONE | SERVED}, **settings) == ExitCode.OK
    (owner,) = running_nodes(world.run_for(10))
    world.nodes[owner].kill_daemon()
    deploy(world, strict, **settings)
    assert_failover_waits_for(world, owner)


def test_rollback_to_strict_waits_for_the_owner(world) -> None:
    assert deploy(world, {"db": STRICT}) == ExitCode.OK
    assert deploy(world, {"db": NONE}, rollout={"healthy_for": "120s"}) != ExitCode.OK
    (owner,) = running_nodes(world)
    world.nodes[owner].kill_daemon()
    run(world, "rollout abort shop --yes")
    assert_failover_waits_for(world, owner)


def test_revoking_a_dead_owner_recovers_the_replica(world) -> None:
    assert deploy(world, {"db": NONE}) == ExitCode.OK
    (owner,) = running_nodes(world)
    world.nodes[owner].cut_power()
    deploy(world, {"db": STRICT})
    assert run(world, f"node revoke {owner} --yes") == ExitCode.OK
    assert len(running_nodes(world.run_for(30)) - {owner}) == 1


@pytest.mark.parametrize("mode", ["none", "available"])
def test_move_from_a_silent_device_waits_for_that_device(mode) -> None:
    before = transitions.deploy(db=transitions.OLD | transitions.BACK | {"failover": mode})
    after = transitions.deploy(db=transitions.OLD | transitions.FRONT | transitions.STRICT)
    with cases.settled(transitions.Transition((before,), ())) as played:
        played.simulation.nodes["n1"].kill_daemon()
        played.perform(after)
        assert not any(each.is_strict for each in played.simulation.run_for(40).container_runs)
        played.simulation.nodes["n1"].start_daemon()
        assert running_nodes(played.simulation.run_for(40)) & {"n2", "n3"}


def fail_over_in_a_rollout(world, pinned: dict, mode: str, side: str, **settings: object) -> tuple:
    """Turn failover on, and cut the owner off; return the links. ``side`` keeps the uplink."""
    assert deploy(world, pinned, **settings) == ExitCode.OK
    (owner,) = running_nodes(world.run_for(15))
    sides = {"owner": [owner], "standbys": sorted(world.nodes.keys() - {owner})}
    sides[side].append(network.BROKER)
    links = network.links_between_groups(*sides.values())
    world.kernel.after(15, lambda: world.network.cut_links(links))
    movable = {name: each | {"failover": mode} for name, each in pinned.items()}
    assert deploy(world, movable, rollout={"healthy_for": "100s"}, **settings) == ExitCode.TIMED_OUT
    assert len({each.node for each in world.container_runs}) == 2
    return links


def abort_and_heal(world, links: tuple) -> None:
    assert run(world, "rollout abort shop") == ExitCode.OK
    world.run_for(30).network.restore_links(links)
    world.run_for(60)


@pytest.mark.parametrize("side", ["owner", "standbys"])
@pytest.mark.parametrize(
    ("mode", "names"), [("available", ["db"]), ("available", ["db", "web"]), ("strict", ["db"])]
)
def test_rollback_to_none_ends_a_second_copy_when_the_split_heals(world, mode, names, side) -> None:
    pinned = dict.fromkeys(names, NONE)
    abort_and_heal(
        world, fail_over_in_a_rollout(world, pinned, mode, side, together=len(names) > 1)
    )
    running = [each.slot for each in world.container_runs if each.is_running]
    assert sorted(running) == [f"shop/{name}.1" for name in names]
    assert len(running_nodes(world)) == 1
    assert run(world, "rollout watch shop --timeout 10s") == ExitCode.ROLLOUT_FAILED


@pytest.mark.parametrize("side", ["owner", "standbys"])
def test_rollback_to_none_leaves_one_copy_of_a_workload_with_a_cache(world, side) -> None:
    pinned = {"db": NONE | {"volumes": ["data:/data:cache"]}}
    abort_and_heal(world, fail_over_in_a_rollout(world, pinned, "available", side))
    assert len(running_nodes(world)) == 1


@pytest.mark.parametrize("is_owner_lost", [False, True])
def test_takeover_that_fails_in_a_split_leaves_one_copy(world, is_owner_lost) -> None:
    links = fail_over_in_a_rollout(world, {"db": NONE}, "available", "owner")
    first, takeover = (each for each in world.container_runs if each.is_running)
    takeover.is_hung = True
    if is_owner_lost:
        world.nodes[first.node].cut_power()
    else:
        world.run_for(20).network.restore_links(links)
    assert len(running_nodes(world.run_for(90))) == 1
