"""Co-located workloads with ``failover = "strict"``."""

import pytest

from edge.documents import schemas
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.commands import CRASH, ROLLOUT, SERVICE, deploy, run
from tests.sim.strict_group import GROUP, STRICT, group_device, running

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long


def test_group_moves_with_its_data_in_a_drain_and_a_split(world) -> None:
    data = {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "0s"}}
    job = {"image": SERVICE["image"], "failover": "strict", "run": {}, "needs": ["db"]}
    assert deploy(world, GROUP | {"db": STRICT | data, "alter": job}, together=True) == ExitCode.OK
    assert schemas.required_schema(world.monitor.signed["shop", 1])[0] == 12
    first = group_device(world.run_for(15), 2)
    assert run(world, f"node drain {first} --wait --timeout 60s") == ExitCode.OK
    second = group_device(world.run_for(30), 2)
    world.network.cut_links(network.links_of_host(second, [*world.nodes, network.BROKER]))
    assert len({first, second, group_device(world.run_for(30), 2)}) == 3
    assert sum(each.attempt is not None for each in world.container_runs) == 1


def test_new_first_member_does_not_let_both_sides_of_a_split_run(world) -> None:
    assert deploy(world, GROUP, together=True) == ExitCode.OK
    owner = group_device(world.run_for(10), 2)
    world.network.cut_links(network.links_of_host(owner, [*world.nodes, network.BROKER]))
    deploy(world, GROUP | {"cache": STRICT}, together=True)
    assert group_device(world.run_for(20), 3) != owner


@pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}])
def test_adding_and_removing_a_member_restarts_no_other(world, settings) -> None:
    assert deploy(world, GROUP, together=True) == ExitCode.OK
    before = running(world)
    cache = STRICT | {"needs": ["web"], "image": "registry.example/app:2"}
    for workloads in (GROUP | {"cache": cache}, GROUP):
        assert deploy(world, workloads, together=True, **settings) == ExitCode.OK
    assert running(world.run_for(15)) == before


def test_remaining_members_keep_their_leases_in_a_paused_rollout(world) -> None:
    assert deploy(world, GROUP | {"cache": STRICT}, together=True) == ExitCode.OK
    before = running(world)
    rollout = ROLLOUT | {"on_failure": "pause"}
    job = CRASH | {"image": SERVICE["image"], "failover": "strict", "run": {"retries": 0}}
    code = deploy(world, GROUP | {"worker": job}, together=True, rollout=rollout)
    assert code == ExitCode.ROLLOUT_FAILED
    world.run_for(20)
    assert {each.workload.name for each in before if each.is_running} == GROUP.keys()


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
def test_member_that_one_device_removes_keeps_its_lease_until_its_window(world) -> None:
    group = {name: each | {"every": "site"} for name, each in GROUP.items()}
    cache = STRICT | {"every": "site"}
    assert deploy(world, group | {"cache": cache}, together=True) == ExitCode.OK
    before = running(world)
    updated = {name: each | {"command": ["new"]} for name, each in group.items()}
    window = {"window": {"opens": "0 3 1 6 *", "lasts": "1h"}}
    deploy(world, updated, together=True, rollout=ROLLOUT | window)
    assert running(world.run_for(30)) == before


def test_denial_of_any_member_raises_the_term(world) -> None:
    assert deploy(world, GROUP, together=True) == ExitCode.OK
    for node in world.nodes.values():
        node.daemon.site.failover.voter.terms["shop/worker.1"] = (7, "former")
    deploy(world, GROUP | {"worker": STRICT}, together=True)
    group_device(world.run_for(15), 3)
    assert {each.term for each in running(world)} == {8}


@pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
def test_group_with_a_new_member_moves_to_another_site_as_a_whole(world) -> None:
    assert deploy(world, GROUP, together=True, sites=["a"]) == ExitCode.OK
    before = running(world)
    assert deploy(world, GROUP | {"cache": STRICT}, together=True, sites=["b"]) == ExitCode.OK
    assert group_device(world, 3) == "n3"
    assert max(e.ended_at for e in before) < min(e.began_at for e in running(world))


def test_new_group_forms_at_the_data_of_a_member_whose_id_changes(world) -> None:
    db = STRICT | {"volumes": ["data:/data"], "replicate": {"every": "10s"}}
    assert deploy(world, {"db": db | {"every": "site"}, "web": STRICT}) == ExitCode.OK
    before = {each.slot: each.node for each in running(world.run_for(15))}
    assert before["shop/db~a"] != before["shop/web.1"]
    rollout = ROLLOUT | {"strategy": "canary"}
    assert deploy(world, GROUP | {"db": db}, together=True, rollout=rollout) == ExitCode.OK
    assert group_device(world.run_for(15), 2) == before["shop/db~a"]


def test_new_member_does_not_try_to_start_before_it_has_a_lease(world) -> None:
    assert deploy(world, GROUP, together=True) == ExitCode.OK
    assert deploy(world, GROUP | {"worker": STRICT}, together=True) == ExitCode.OK
    assert not [each for each in world.trace.lines if each.kind == "failed"]


@pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
def test_deploy_waits_for_a_site_whose_replica_is_between_two_devices(world) -> None:
    db = STRICT | {"every": "site"}
    assert deploy(world, {"db": db}) == ExitCode.OK
    (owner,) = (each.node for each in running(world) if each.slot == "shop/db~a")
    world.nodes[owner].cut_power()
    for name in sorted(world.nodes.keys() - {owner}):
        assert run(world, f"node label {name} role=db") == ExitCode.OK
    assert deploy(world, {"db": db | {"require": {"role": "db"}}}) == ExitCode.TIMED_OUT


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
@pytest.mark.parametrize("together", [False, True])
def test_finished_job_is_not_repeated_at_another_site(world, together) -> None:
    job = {"image": SERVICE["image"], "failover": "strict", "run": {}}
    assert deploy(world, {"db": STRICT, "alter": job}, together=together) == ExitCode.OK
    (first,) = (each for each in world.container_runs if each.attempt)
    assert run(world, f"node drain {first.node} --wait --timeout 60s") == ExitCode.OK
    assert [each for each in world.run_for(20).container_runs if each.attempt] == [first]


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
def test_new_group_keeps_the_highest_term_of_its_members(world) -> None:
    workloads = {"db": SERVICE, "web": SERVICE}
    assert deploy(world, workloads) == ExitCode.OK
    device = world.nodes["n1"]
    device.daemon.site.failover.ownership.raise_term("shop/web.1", 7)
    assert deploy(world, workloads, together=True) == ExitCode.OK
    assert device.daemon.site.failover.ownership.current_term("shop/web.1") >= 7


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_finished_job_is_not_repeated_if_the_hub_restarts_during_its_move(world) -> None:
    job = {"image": SERVICE["image"], "failover": "strict", "run": {}}
    assert deploy(world, {"alter": job}) == ExitCode.OK
    (first,) = world.container_runs
    links = network.links_of_host(first.node, [network.BROKER])
    world.network.cut_links(links)
    assert run(world, f"node drain {first.node}") == ExitCode.OK
    assert not assigned_devices(world)
    world.hub.restart()
    world.network.restore_links(links)
    assert assigned_devices(world.run_for(120)) == world.nodes.keys() - {first.node}
    assert list(world.container_runs) == [first]


def assigned_devices(world: Simulation) -> set[str]:
    return {each.node for each in world.hub.writer.state.assignments.values() if each.replicas}
