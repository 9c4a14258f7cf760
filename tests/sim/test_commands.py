"""Sequences of real `edgectl` commands in a simulated fleet."""

from pathlib import Path

import pytest

from edge.health.problems import Kind
from edge.model.control_labels import MISSED_DRAIN_LABEL
from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device.runtime import ContainerRun
from edge.tools.sim.results import runner
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined import diagnosis
from tests.sim.commands import (
    AVAILABLE,
    CRASH,
    REPLICATED,
    ROLLOUT,
    SERVICE,
    deploy,
    run,
    run_later,
)

world = commands.world
pytestmark = pytest.mark.long


def test_rotation_is_not_confirmed_for_a_workload_that_only_the_rollback_has(world) -> None:
    user = SERVICE | {"secrets": {"token": "$TOKEN"}}
    set_secret = "secret set shop/token --from-file value --yes --timeout 60s"
    Path("value").write_text("secret")
    assert run(world, set_secret) == ExitCode.OK
    assert deploy(world, {"db": user}) == ExitCode.OK
    assert deploy(world, {"web": user | CRASH}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert run(world, set_secret) == ExitCode.ROLLOUT_FAILED
    assert run(world, "rollout undo shop --yes --timeout 60s") == ExitCode.OK
    assert run(world, set_secret) == ExitCode.OK


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_rotation_is_not_confirmed_at_a_site_that_only_the_rollback_has(world) -> None:
    user = SERVICE | {"secrets": {"token": "$TOKEN"}}
    secret = {"token": {"per": "site"}}
    assert run(world, "secret generate shop/token --site a --site b") == ExitCode.OK
    assert deploy(world, {"db": user}, secret=secret, sites=["a"]) == ExitCode.OK
    moved = {"secret": secret, "sites": ["b"], "rollout": ROLLOUT}
    assert deploy(world, {"db": user | CRASH}, **moved) == ExitCode.ROLLOUT_FAILED
    Path("value").write_text("new")
    set_secret = "secret set shop/token --site a --from-file value --yes --timeout 60s"
    assert run(world, set_secret) == ExitCode.ROLLOUT_FAILED


@pytest.mark.parametrize("world", [{"a": 2, "b": 2}], indirect=True)
@pytest.mark.parametrize("failover", ["available", "strict"])
@pytest.mark.parametrize("is_new", [True, False])
def test_moved_replica_creates_only_a_replicated_volume_that_is_new(
    world, failover, is_new
) -> None:
    plain = SERVICE | {"failover": failover}
    with_data = plain | {"volumes": ["data:/data"], "replicate": {"every": "10s"}}
    assert deploy(world, {"db": plain if is_new else with_data}, sites=["a"]) == ExitCode.OK
    exit_code = deploy(world.run_for(15), {"db": with_data}, "--leave-data", sites=["b"])
    has_started = any(each.node in {"n3", "n4"} for each in world.container_runs)
    assert (exit_code == ExitCode.OK, has_started) == (is_new, is_new)


@pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
def test_rollback_creates_no_volume_that_a_replica_was_waiting_for(world) -> None:
    db = SERVICE | {"volumes": ["data:/data"], "replicate": {"every": "10s"}}
    db["failover"] = "available"
    assert deploy(world, {"db": db}, sites=["a"]) == ExitCode.OK
    world.run_for(30)
    for name in ("n1", "n2"):
        world.nodes[name].cut_power()
    assert deploy(world.run_for(40), {"db": db}, "--leave-data", sites=["b"]) != ExitCode.OK
    renamed = db | CRASH | {"volumes": ["other:/data"]}
    assert (
        deploy(world, {"db": renamed}, "--leave-data", sites=["b"], rollout=ROLLOUT) != ExitCode.OK
    )
    assert ("shop", "data") not in world.run_for(40).nodes["n3"].storage.volumes


def deleted_after_a_failover(world: Simulation, db: dict) -> str:
    """Return the device that last ran the replica."""
    assert deploy(world, {"db": db}) == ExitCode.OK
    first = world.nodes[world.run_for(30).container_runs[0].node]
    first.cut_power()
    world.run_for(30)
    first.boot()
    (last,) = (each.node for each in world.run_for(40).container_runs if each.is_running)
    assert run(world, "delete shop --yes --timeout 60s") == ExitCode.OK
    return last


@pytest.mark.parametrize("is_offline", [False, True])
def test_deleted_deployment_returns_with_a_new_replicated_volume(world, is_offline) -> None:
    last = deleted_after_a_failover(world, SERVICE)
    if is_offline:
        world.nodes[last].cut_power()
    assert deploy(world.run_for(40), {"db": REPLICATED}) == ExitCode.OK


@pytest.mark.parametrize("world", [{"a": 3, "b": 1}], indirect=True)
@pytest.mark.parametrize("is_offline", [False, True])
def test_deleted_deployment_does_not_return_empty_while_its_data_exists(world, is_offline) -> None:
    assert run(world, "node cordon n4") == ExitCode.OK
    deleted_after_a_failover(world, REPLICATED)
    assert run(world, "node uncordon n4") == ExitCode.OK
    for name in ("n1", "n2", "n3") if is_offline else ():
        world.nodes[name].cut_power()
    assert deploy(world.run_for(40), {"db": REPLICATED}, "--leave-data", sites=["b"]) != ExitCode.OK
    assert ("shop", "data") not in world.nodes["n4"].storage.volumes


def test_repeating_an_unconfirmed_rotation_from_a_folder_does_not_confirm_it(world) -> None:
    user = SERVICE | {"secrets": {"token": "$TOKEN"}}
    secret = {"token": {"per": "site"}}
    assert run(world, "secret generate shop/token --site a") == ExitCode.OK
    assert deploy(world, {"db": user}, secret=secret) == ExitCode.OK
    assert deploy(world, {"web": user | CRASH}, secret=secret, rollout=ROLLOUT) != ExitCode.OK
    Path("tokens").mkdir()
    Path("tokens/a").write_text("new")
    set_secret = "secret set shop/token --from-folder tokens --yes --timeout 60s"
    assert [run(world, set_secret) for _ in range(2)] == [ExitCode.ROLLOUT_FAILED] * 2


def test_job_whose_last_run_failed_keeps_its_revision_after_a_failover(world) -> None:
    job = {"image": SERVICE["image"], "run": {"at": "* * * * *"}} | CRASH
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE, "report": job}, rollout=ROLLOUT) == ExitCode.OK
    (first,) = (each for each in world.run(70).container_runs if each.attempt)
    world.nodes[first.node].cut_power()
    assert [each.version for each in world.run(125).container_runs if each.attempt] == [2, 2]


def test_group_does_not_start_empty_while_its_replicated_workload_is_stopped(world) -> None:
    user = SERVICE | {"volumes": ["data:/data"]}
    db = user | {"replicate": {"every": "10s", "failover_after": "0s"}}
    assert deploy(world, {"db": db, "web": user | {"replicas": 2}}, together=True) == ExitCode.OK
    owner = world.nodes[world.run(30).container_runs[0].node]
    assert run(world, "stop shop/db --yes --timeout 60s") == ExitCode.OK
    owner.cut_power()
    assert not runner.check_safety(world.run(70))


def test_standby_creates_no_replica_that_its_revision_lacks(world) -> None:
    assert deploy(world, {"db": SERVICE}, together=True) == ExitCode.OK
    scaled = {"db": SERVICE | {"replicas": 2}}
    canary = ROLLOUT | {"strategy": "canary"}
    assert deploy(world, scaled, together=True, rollout=canary) == ExitCode.OK
    world.nodes[world.container_runs[0].node].cut_power()
    assert not runner.check_safety(world.run(world.kernel.now + 15))


def test_drain_without_a_neighbour_reports_why_the_replica_stays(world) -> None:
    assert run(world, "node label n1 role=db") == ExitCode.OK
    assert deploy(world, {"db": SERVICE | {"require": {"role": "db"}}}) == ExitCode.OK
    world.nodes["n2"].cut_power()
    world.nodes["n3"].cut_power()
    assert run(world, "node drain n1 --wait --timeout 60s") != ExitCode.OK
    (problem,) = (e for e in diagnosis.current_problems() if e.kind is Kind.DRAIN_UNFINISHED)
    assert problem.replicas[0].reason


def test_failover_to_the_target_is_not_a_move_with_data(world) -> None:
    settings = {"failover": "available", "replicate": {"every": "10s", "failover_after": "0s"}}
    assert run(world, "node cordon n3") == ExitCode.OK
    assert deploy(world, {"db": SERVICE | {"volumes": ["data:/data"]} | settings}) == ExitCode.OK
    assert run(world, "move shop/db.1 --to n2 --timeout 60s") == ExitCode.OK
    world.run(world.kernel.now + 20).nodes["n2"].cut_power()
    assert run(world, "move shop/db.1 --to n1 --timeout 60s") == ExitCode.ROLLOUT_FAILED


@pytest.mark.parametrize("command", ["node drain {source} --wait", "move shop/db.1 --to {target}"])
@pytest.mark.parametrize(("has_data", "is_split"), [(False, False), (True, False), (True, True)])
def test_strict_replica_moves_after_a_failover_while_its_first_device_is_down(
    world, command, has_data, is_split
) -> None:
    def running() -> list[str]:
        return [each.node for each in world.container_runs if each.is_running]

    db = SERVICE | {"failover": "strict"}
    if has_data:
        db |= {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "5s"}}
    assert deploy(world, {"db": db}) == ExitCode.OK
    (first,) = running()
    others = sorted(world.nodes.keys() - {first})
    links = network.links_between_groups([first], [*others, network.BROKER])
    world.run_for(20)
    if is_split:
        world.network.cut_links(links)
    else:
        world.nodes[first].cut_power()
    world.run_for(20)
    (source,) = running()
    (target,) = world.nodes.keys() - {first, source}
    line = command.format(source=source, target=target)
    assert run(world, f"{line} --timeout 60s") == ExitCode.OK
    world.run_for(3)
    assert running() == [target]
    if is_split:
        world.network.restore_links(links)
    else:
        world.nodes[first].boot()
    assert not runner.check_safety(world.run_for(30))
    assert running() == [target]


def test_replication_continues_after_many_failovers(world) -> None:
    replicate = {"every": "10s", "failover_after": "5s", "max_lag": "1h"}
    db = SERVICE | {"failover": "strict", "volumes": ["data:/data"], "replicate": replicate}
    assert deploy(world, {"db": db}) == ExitCode.OK
    world.run_for(20)
    for _ in range(5):
        (owner,) = (world.nodes[each.node] for each in world.container_runs if each.is_running)
        owner.cut_power()
        world.run_for(20)
        owner.boot()
        world.run_for(20)
    world.run_for(20)
    copies = (copy for node in world.nodes.values() for copy in node.storage.copies.values())
    assert any(world.kernel.now - copy.taken_at < 15 for copy in copies)


def test_group_moves_with_its_replicated_job_if_a_drain_may_leave_data(world) -> None:
    volume = {"volumes": ["data:/data"]}
    job = {"image": SERVICE["image"], "run": {}, "replicate": {"every": "10s"}} | volume
    db = SERVICE | AVAILABLE | volume
    assert deploy(world, {"db": db, "seed": job}, together=True) == ExitCode.OK
    owner = world.container_runs[0].node
    assert run(world, f"node drain {owner} --leave-data --wait --timeout 60s") == ExitCode.OK
    assert not runner.check_safety(world)


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
@pytest.mark.parametrize("volumes", [[], ["data:/data"]])
def test_removed_workload_does_not_hold_its_group_back(world, volumes) -> None:
    settings = {"together": True, "rollout": ROLLOUT | {"progress_deadline": "30s"}}
    old = {"db": SERVICE | {"volumes": volumes}, "web": SERVICE}
    assert deploy(world, old, **settings) == ExitCode.OK
    assert deploy(world, {"web": SERVICE | {"sites": ["b"]}}, **settings) == ExitCode.OK
    assert [each.node for each in world.run_for(10).container_runs if each.is_running] == ["n2"]
    assert (("shop", "data") in world.nodes["n1"].storage.volumes) == bool(volumes)


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_rollback_reunites_a_moved_group_with_its_removed_workload(world) -> None:
    settings = {"together": True, "rollout": ROLLOUT}
    assert deploy(world, {"db": SERVICE, "web": SERVICE}, **settings) == ExitCode.OK
    moved = {"web": SERVICE | CRASH | {"sites": ["b"]}}
    assert deploy(world, moved, **settings) == ExitCode.ROLLOUT_FAILED
    first, second = (each for each in world.run_for(30).container_runs if each.is_running)
    assert first.node == second.node


@pytest.mark.parametrize("standby", ["n2", "n3"])
@pytest.mark.parametrize("is_aborted", [False, True])
def test_takeover_respects_the_placement_rules_of_the_rollback_target(
    world, standby, is_aborted
) -> None:
    assert run(world, "node label n1 role=db") == ExitCode.OK
    web = {} if is_aborted else {"web": SERVICE}
    assert deploy(world, {"db": SERVICE | {"require": {"role": "db"}}} | web) == ExitCode.OK
    assert run(world, f"node label {standby} role=db") == ExitCode.OK
    run_later(world, f"rollout {'abort' if is_aborted else 'pause'} shop", 10.0)
    canary = {"strategy": "canary", "healthy_for": "2m"}
    deploy(world, {"db": SERVICE} | web, together=bool(web), rollout=canary)
    (owner,) = {each.node for each in world.run_for(5).container_runs if each.is_running}
    world.nodes[owner].cut_power()
    running = {each.slot for each in world.run_for(20).container_runs if each.is_running}
    assert "shop/db.1" in running


def test_replicas_without_failover_run_again_after_a_failed_update_to_strict(world) -> None:
    db = SERVICE | {"replicas": 2, "failover": "none"}
    assert deploy(world, {"db": db}) == ExitCode.OK
    strict = db | {"failover": "strict"}
    canary = ROLLOUT | {"strategy": "canary"}
    assert deploy(world, {"db": strict | CRASH}, rollout=canary) == ExitCode.ROLLOUT_FAILED
    runs = world.run_for(20).container_runs
    assert [each.version for each in runs if each.is_running] == [1, 1]
    assert deploy(world, {"db": strict}, rollout=canary) == ExitCode.OK
    assert not runner.check_safety(world)


def test_job_leaves_a_new_replicated_volume_to_its_unscheduled_service(world) -> None:
    volume = {"volumes": ["data:/data"]}
    db = SERVICE | AVAILABLE | volume | {"replicate": {"every": "10s"}, "require": {"role": "db"}}
    job = {"image": SERVICE["image"], "run": {"at": "* * * * *"}} | volume
    assert deploy(world, {"db": db, "report": job}) != ExitCode.OK
    assert run(world, "deploy shop.toml --yes --allow-unplaced --timeout 60s") == ExitCode.OK
    assert run(world.run(70), "node label n3 role=db") == ExitCode.OK
    runs = {(each.slot, each.node) for each in world.run(130).container_runs}
    assert runs == {("shop/db.1", "n3"), ("shop/report.1", "n3")}


def test_failure_is_reported_while_an_operator_has_paused_the_rollout(world) -> None:
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    pausing = ROLLOUT | {"on_failure": "pause"}
    run_later(world, "rollout pause shop", 0.5)
    assert deploy(world, {"db": SERVICE | CRASH}, rollout=pausing) != ExitCode.OK
    assert Kind.ROLLOUT_INCOMPLETE in {each.kind for each in diagnosis.current_problems()}


def test_added_job_does_not_start_empty_if_the_data_moves_before_the_update(world) -> None:
    volume = {"volumes": ["data:/data"]}
    db = SERVICE | AVAILABLE | volume | {"replicate": {"every": "10s"}}
    job = {"image": SERVICE["image"], "run": {"at": "* * * * *"}} | volume
    assert deploy(world, {"db": db}) == ExitCode.OK
    owner = world.run(30).container_runs[0].node
    run_later(world, f"node drain {owner}", 0.5)
    updated = {"db": db | {"image": "registry.example/app:2"}, "report": job}
    deploy(world, updated, rollout=ROLLOUT | {"strategy": "canary"})
    assert not runner.check_safety(world.run(130))


def test_group_with_a_failed_job_runs_once_after_its_device_returns(world) -> None:
    rejoin = {"rejoin": "keep_original"}
    job = {"image": SERVICE["image"], "run": {}} | CRASH | rejoin
    assert deploy(world, {"db": SERVICE | rejoin, "seed": job}, together=True) != ExitCode.OK
    owner = world.nodes[world.container_runs[0].node]
    owner.cut_power()
    world.run(world.kernel.now + 15)
    owner.boot()
    runs = world.run(world.kernel.now + 40).container_runs
    assert [each.node for each in runs if each.is_running] == [owner.name]


def test_unreported_takeover_ends_when_a_rollout_leaves_the_failover_plan_empty(world) -> None:
    assert run(world, "node cordon n3") == ExitCode.OK
    assert run(world, "node label n1 role=db") == ExitCode.OK
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    links = network.links_between_groups(["n1", network.BROKER], ["n2", "n3"])
    world.run(20).network.cut_links(links)
    assert [each.node for each in world.run(30).container_runs] == ["n1", "n2"]
    deploy(world, {"db": SERVICE | {"every": "role=db"}}, "--now", rollout=ROLLOUT)
    world.network.restore_links(links)
    runs = world.run(world.kernel.now + 30).container_runs
    assert [each.slot for each in runs if each.is_running] == ["shop/db@n1"]


@pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
def test_duplicate_at_another_site_ends_when_its_device_hears_of_the_drain(world) -> None:
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    world.run(20).nodes["n1"].cut_power()
    assert run(world.run(50), "node drain n2 --wait --timeout 60s") == ExitCode.OK
    world.nodes["n1"].boot()
    world.run(world.kernel.now + 20)
    assert [each.node for each in world.container_runs if each.is_running] == ["n3"]


@pytest.mark.parametrize("world", [{"a": 2, "b": 1}], indirect=True)
def test_duplicate_at_another_site_is_reported_until_a_new_revision_removes_it(world) -> None:
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    world.run(20).nodes["n1"].cut_power()
    assert run(world.run(50), "node drain n2 --wait --timeout 60s") == ExitCode.OK
    world.nodes["n2"].cut_power()
    world.nodes["n1"].boot()
    world.run(world.kernel.now + 20)
    assert Kind.REPLICA_DUPLICATED in {each.kind for each in diagnosis.current_problems()}
    assert run(world, "rollout undo shop --to 1 --yes --timeout 60s") == ExitCode.OK
    assert sum(each.is_running for each in world.run(world.kernel.now + 15).container_runs) == 1


def test_move_fails_if_the_source_returns_with_diverged_data(world) -> None:
    replicated = {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "0s"}}
    assert run(world, "node cordon n3") == ExitCode.OK
    assert deploy(world, {"db": SERVICE | AVAILABLE | replicated}) == ExitCode.OK
    source = world.run(35).nodes["n1"]
    source.cut_power()
    world.kernel.after(2.0, source.boot)
    assert run(world, "move shop/db.1 --to n2 --timeout 60s") == ExitCode.ROLLOUT_FAILED


def test_paused_third_revision_removes_an_unpromoted_one_from_a_returning_device(world) -> None:
    rollout = ROLLOUT | {"strategy": "blue-green", "on_failure": "pause"}
    db = SERVICE | {"replicas": 3, "failover": "none"}
    assert deploy(world, {"db": db}) == ExitCode.OK
    assert deploy(world, {"db": db | {"env": {"BUILD": "2"}}}, rollout=rollout) == ExitCode.OK
    world.nodes["n3"].cut_power()
    assert deploy(world.run_for(30), {"db": db | CRASH}, rollout=rollout) != ExitCode.OK
    world.nodes["n3"].boot()
    assert [e.version for e in world.run_for(30).container_runs if e.is_running] == [1, 1, 1]


@pytest.mark.parametrize("is_promoted", [False, True])
def test_dependant_waits_for_a_third_revision_at_the_one_that_serves(world, is_promoted) -> None:
    rollout = ROLLOUT | {"strategy": "blue-green", "on_failure": "pause", "keep_for": "10s"}
    settings = {"together": True, "rollout": rollout}
    web = SERVICE | {"needs": ["db"]}
    assert deploy(world, {"db": SERVICE, "web": web}, **settings) == ExitCode.OK
    web |= {"env": {"BUILD": "2"}}
    assert deploy(world, {"db": SERVICE, "web": web}, **settings) == ExitCode.OK
    if is_promoted:
        assert run(world, "rollout promote shop") == ExitCode.OK
    world.run(world.kernel.now + 1)
    assert deploy(world, {"db": SERVICE | CRASH, "web": web}, **settings) != ExitCode.OK
    runs = world.run(world.kernel.now + 30).container_runs
    versions = [each.version for each in runs if each.is_running and each.slot == "shop/web.1"]
    assert versions == [2 if is_promoted else 1]


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_uncordon_during_a_move_to_another_site_leaves_one_replica(world) -> None:
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    assert run(world.run(20), "node drain n1") == ExitCode.OK
    assert run(world.run_for(1), "node uncordon n1") == ExitCode.OK
    assert sum(each.is_running for each in world.run_for(30).container_runs) == 1


def test_device_that_missed_a_whole_drain_removes_the_moved_replica(world) -> None:
    assert deploy(world, {"db": SERVICE | {"failover": "none"}}) == ExitCode.OK
    owner = world.container_runs[0].node
    world.nodes[owner].cut_power()
    assert run(world.run_for(5), f"node drain {owner}") == ExitCode.OK
    assert run(world.run_for(5), f"node uncordon {owner}") == ExitCode.OK
    world.nodes[owner].boot()
    (running,) = (each for each in world.run_for(20).container_runs if each.is_running)
    assert running.node != owner


def test_drain_of_an_online_device_leaves_no_label(world) -> None:
    assert run(world, "node drain n1 --wait") == ExitCode.OK
    assert run(world.run_for(3), "node uncordon n1") == ExitCode.OK
    assert not any(MISSED_DRAIN_LABEL in e.labels for e in world.hub.state.ledger.nodes.values())


def test_new_volume_is_created_although_replicas_without_volumes_have_moved(world) -> None:
    api = SERVICE | {"replicas": 3}
    db = SERVICE | AVAILABLE | {"volumes": ["data:/data"], "replicate": {"every": "10s"}}
    assert deploy(world, {"api": api}) == ExitCode.OK
    assert run(world, "delete shop --yes") == ExitCode.OK
    assert deploy(world, {"api": api, "db": db}, together=True) == ExitCode.OK


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_group_with_a_failing_member_leaves_a_drained_site_as_a_whole(world) -> None:
    broken = SERVICE | {"env": {"SIM_FAULT": "unhealthy"}}
    assert deploy(world, {"api": broken, "cache": SERVICE}, together=True) != ExitCode.OK
    assert run(world, "node drain n1") == ExitCode.OK
    runs = world.run_for(90).container_runs
    assert [each.node for each in runs if each.slot == "shop/cache.1"] == ["n1", "n2"]
    assert {each.node for each in runs if each.is_running} == {"n2"}


def test_blue_green_deploy_waits_for_a_replica_that_was_failing_before(world) -> None:
    rollout = {"strategy": "blue-green", "healthy_for": "1s"}
    job = {"image": SERVICE["image"], "run": {"at": "* * * * *"}}
    assert deploy(world, {"db": SERVICE | CRASH}) != ExitCode.OK
    repaired = SERVICE | {"image": "registry.example/app:2"}
    assert deploy(world, {"db": repaired, "report": job}, rollout=rollout) == ExitCode.OK
    assert ("shop/db.1", 2) in {(e.slot, e.version) for e in world.container_runs if e.is_running}


def test_move_does_not_deploy_the_failed_revision_of_a_paused_rollout(world) -> None:
    assert deploy(world, {"db": SERVICE}) == ExitCode.OK
    pausing = ROLLOUT | {"on_failure": "pause"}
    assert deploy(world, {"db": SERVICE | CRASH}, rollout=pausing) != ExitCode.OK
    target = min(world.nodes.keys() - {world.container_runs[0].node})
    assert run(world.run_for(5), f"move shop/db.1 --to {target}") == ExitCode.FAILURE
    assert [each.version for each in world.container_runs if each.is_running] == [1]


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_undo_of_a_paused_failure_keeps_the_healthy_site_serving(world) -> None:
    web = SERVICE | {"every": "*", "ports": ["8080:80"], "order": "start-first"}
    rollout = ROLLOUT | {"waves_by": "site", "waves": ["site=a", "100%"], "on_failure": "pause"}
    assert deploy(world, {"web": web}, rollout=rollout) == ExitCode.OK
    web |= {"env": {"SIM_FAULT": "@{fault}"}}
    values = {"fault": "", "site": {"b": {"fault": "crash"}}}
    assert deploy(world, {"web": web}, rollout=rollout, values=values) != ExitCode.OK
    assert run(world, "rollout undo shop --yes --timeout 60s") == ExitCode.OK
    _, updated, undone = (each for each in world.container_runs if each.node == "n1")
    assert undone.ready_at <= updated.ended_at


@pytest.mark.parametrize("world", [{"a": 2}], indirect=True)
@pytest.mark.parametrize(
    ("update_at", "fault", "budget"),
    [(45, "", 1), (80, "", 1), (80, "", "100%"), (80, "crash", 1)],
    ids=["closes in bake time", "closed", "whole wave", "bad revision"],
)
def test_a_rollout_waits_for_the_operating_hours(world, update_at, fault, budget) -> None:
    web = SERVICE | {"every": "*", "hours": {"opens": "*/3 * * * *", "lasts": "1m"}}
    rollout = {"healthy_for": "20s", "progress_deadline": "40s", "max_unavailable": budget}
    assert deploy(world, {"web": web}) == ExitCode.OK
    world.run(update_at)
    web |= {"env": {"SIM_FAULT": fault}}
    assert deploy(world, {"web": web}, rollout=rollout) == ExitCode.TIMED_OUT
    assert any("operating hours" in each.text for each in world.trace.lines)
    expected = ExitCode.ROLLOUT_FAILED if fault else ExitCode.OK
    assert run(world, "rollout watch shop --timeout 6m") == expected
    if budget == "100%":
        assert [each.version for each in world.container_runs] == [1, 1, 2, 2]


def break_page_from_revision_2(world: Simulation, fault: str) -> None:
    """Imitate a bad migration, after which the page fails on revision 1 too."""

    def find_fault(container: ContainerRun) -> str:
        pages = [e for e in world.container_runs if "page" in e.slot and e.node == container.node]
        is_migrated = any(each.version == 2 for each in pages)
        return fault if is_migrated and "page" in container.slot and container.version < 3 else ""

    for node in world.nodes.values():
        node.containers.find_fault = find_fault


@pytest.mark.parametrize(
    ("world", "fault", "limits", "needs"),
    [
        ({"a": 2}, "unhealthy", {"waves_by": "site"}, ["db"]),
        ({"a": 1}, "unhealthy", {"waves_by": "site"}, []),
        ({"a": 2}, "crash", {}, ["db"]),
        ({"a": 1}, "unhealthy", {}, ["db", "mqtt"]),
    ],
    indirect=["world"],
)
def test_rollback_ends_although_a_member_fails_on_both_revisions(
    world, fault, limits, needs
) -> None:
    def stack(build: str) -> dict:
        health = SERVICE["health"] | {"restart": False}
        service = SERVICE | {"every": "site", "env": {"BUILD": build}, "health": health}
        return {"db": service, "mqtt": service, "page": service | {"needs": needs}}

    together = "mqtt" not in needs  # dependencies roll back without it
    settings = {"together": together, "rollout": ROLLOUT | limits | {"order": "stop-first"}}
    assert deploy(world, stack("1"), **settings) == ExitCode.OK
    break_page_from_revision_2(world, fault)
    assert deploy(world, stack("2"), **settings) != ExitCode.OK
    assert {each.version for each in world.run_for(20).container_runs if each.is_running} == {1}
    assert run(world, "rollout watch shop --timeout 10s") == ExitCode.ROLLOUT_FAILED
    assert deploy(world, stack("3"), **settings) == ExitCode.OK
    assert not runner.check_safety(world)


@pytest.mark.parametrize("settings", [{}, {"rollout": ROLLOUT}])
@pytest.mark.parametrize("world", [{"a": 1}], indirect=True)
def test_rename_keeps_the_port_that_another_deployment_waits_for(world, settings) -> None:
    server = SERVICE | {"ports": ["8080:80"]}
    assert deploy(world, {"db": server}) == ExitCode.OK
    Path("menu.toml").write_text(toml.format_manifest({"name": "menu", "workload": {"db": server}}))
    run(world, "deploy menu.toml --yes --allow-unplaced --timeout 5s")
    assert "menu" in world.hub.state.ledger.deployments
    assert deploy(world, {"api": server}, **settings) == ExitCode.OK
    assert [each.slot for each in world.container_runs if each.is_running] == ["shop/api.1"]


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_volume_is_not_left_behind_while_its_rename_awaits_its_wave(world) -> None:
    writer = SERVICE | {"volumes": ["logs:/data"], "every": "site"}
    assert deploy(world, {"queue": writer}) == ExitCode.OK
    rollout = {"healthy_for": "5m", "waves": ["1", "100%"]}
    assert deploy(world, {"web": writer}, rollout=rollout) == ExitCode.TIMED_OUT
    assert Kind.VOLUME_LEFT_BEHIND not in {each.kind for each in diagnosis.current_problems()}


@pytest.mark.parametrize("cause", ["boot", "update"])
def test_drain_waits_for_a_starting_replica_only_in_an_update(world, cause) -> None:
    db = REPLICATED | {
        "failover": "available",
        "health": SERVICE["health"] | {"start_period": "10m"},
        "replicate": {"every": "10s", "failover_after": "1h"},
    }
    assert deploy(world, {"db": db}) == ExitCode.OK
    source = world.run_for(30).nodes["n1"]
    source.containers.find_fault = lambda _: "unhealthy"
    if cause == "boot":
        source.cut_power()
        source.boot()
    else:
        assert deploy(world, {"db": db | {"env": {"BUILD": "2"}}}) != ExitCode.OK
    assert run(world.run_for(20), "node drain n1") == ExitCode.OK
    (running,) = (each for each in world.run_for(30).container_runs if each.is_running)
    assert (running.node == "n1") == (cause == "update")


@pytest.mark.parametrize("world", [{"a": 2}], indirect=True)
@pytest.mark.parametrize(
    ("has_data", "failover"),
    [(False, "none"), (False, "available"), (False, "strict"), (True, "none")],
)
def test_rollback_moves_a_replica_without_data_to_its_value(world, failover, has_data) -> None:
    db = SERVICE | {"failover": failover, "volumes": ["data:/data"] if has_data else []}
    values = {"node": {"n1": {"limit": "1"}}}
    assert deploy(world, {"db": db | {"env": {"LIMIT": "@{limit}"}}}, values=values) == ExitCode.OK
    assert run(world.run_for(20), "node label n2 role=back") == ExitCode.OK
    deploy(world, {"db": db | {"require": {"role": "back"}}}, rollout={"healthy_for": "5m"})
    if has_data:
        run(world, "deploy shop.toml --leave-data --timeout 60s")
    assert [each.node for each in world.container_runs if each.is_running] == ["n2"]
    assert run(world, "rollout abort shop") == ExitCode.OK
    running = [(e.node, e.version) for e in world.run_for(90).container_runs if e.is_running]
    assert running == [("n2", 2) if has_data else ("n1", 1)]
