"""A replica keeps the failover settings of the revision that it runs, whatever a newer one says."""

from itertools import permutations

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device import runtime
from edge.tools.sim.results import runner
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined import edgectl, scenario, script
from tests.sim.commands import AVAILABLE, CRASH, ROLLOUT, SERVICE, deploy, run, run_later

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
STRICT = SERVICE | {"failover": "strict"}
VOLUME = SERVICE | {"volumes": ["data:/data"]}
REPLICATED = VOLUME | AVAILABLE | {"replicate": {"every": "10s", "failover_after": "0s"}}


@pytest.fixture(params=["rollback", "pause"])
def rollout(request: pytest.FixtureRequest) -> dict:
    return ROLLOUT | {"on_failure": request.param}


def db_device(world: Simulation) -> str:
    (only,) = (e for e in world.container_runs if e.is_running and e.slot == "shop/db.1")
    return only.node


def fail_update(world: Simulation, old: dict, new: dict, **settings: object) -> str:
    """Deploy a workload and an update that crashes; return the replica's device."""
    assert deploy(world, {"api": SERVICE, "db": old}) == ExitCode.OK
    assert deploy(world.run_for(15), {"api": SERVICE, "db": new | CRASH}, **settings) != ExitCode.OK
    return db_device(world.run_for(30))


@pytest.mark.parametrize(
    ("failover", "together"), [("available", False), ("none", False), ("available", True)]
)
def test_strict_replica_runs_once_in_a_split(world, rollout, failover, together) -> None:
    new = SERVICE | {"failover": failover}
    owner = fail_update(world, STRICT, new, rollout=rollout, together=together)
    others = [network.BROKER, *sorted(world.nodes.keys() - {owner})]
    world.network.cut_links(network.links_between_groups([owner], others))
    assert db_device(world.run_for(30)) != owner
    assert not runner.check_safety(world)


def test_strict_replica_runs_once_in_a_drain(world, rollout) -> None:
    owner = fail_update(world, STRICT, SERVICE, rollout=rollout)
    assert run(world, f"node drain {owner}") == ExitCode.OK
    assert db_device(world.run_for(30)) != owner
    assert not runner.check_safety(world)


def test_replica_needs_no_lease_after_its_update(world) -> None:
    assert deploy(world, {"db": STRICT}) == ExitCode.OK
    assert deploy(world, {"db": SERVICE}, rollout=ROLLOUT) == ExitCode.OK
    for name in sorted(world.nodes.keys() - {db_device(world)}):
        world.nodes[name].cut_power()
    assert [each.is_running for each in world.run_for(30).container_runs] == [False, True]


def test_replicated_workload_fails_over_with_its_data(world, rollout) -> None:
    owner = fail_update(world, REPLICATED, VOLUME, rollout=rollout)
    rows = set(world.nodes[owner].storage.volumes["shop", "data"].files.rows)
    world.run_for(15).nodes[owner].cut_power()
    taker = world.nodes[db_device(world.run_for(30))]
    assert rows <= set(taker.storage.volumes["shop", "data"].files.rows)
    assert not runner.check_safety(world)


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_removed_member_does_not_restart_the_group_that_has_left_it(world) -> None:
    settings = {"together": True, "rollout": ROLLOUT | {"strategy": "blue-green"}}
    assert deploy(world, {"cache": SERVICE, "db": SERVICE}, **settings) == ExitCode.OK
    assert deploy(world, {"db": SERVICE, "web": SERVICE}, **settings) == ExitCode.OK
    assert run(world, "node drain n1") == ExitCode.OK
    runs = world.run_for(15).container_runs
    assert [each.node for each in runs if each.slot == "shop/db.1"] == ["n1", "n2"]
    assert db_device(world) == "n2"


def test_replica_fails_over_after_the_rollback_of_a_revision_without_failover(world) -> None:
    owner = fail_update(world, SERVICE, SERVICE | {"failover": "none"}, rollout=ROLLOUT)
    world.nodes[owner].cut_power()
    assert db_device(world.run_for(15)) != owner


def test_replica_stays_after_the_rollback_of_a_revision_with_failover(world) -> None:
    pinned = VOLUME | {"replicate": {"every": "10s"}, "failover": "none"}
    owner = fail_update(world, pinned, REPLICATED, rollout=ROLLOUT)
    world.nodes[owner].cut_power()
    assert {e.node for e in world.run_for(30).container_runs if e.slot == "shop/db.1"} == {owner}


@pytest.mark.parametrize("failover", ["none", "available"])
@pytest.mark.parametrize("is_drained_first", [True, False])
def test_finished_job_is_not_repeated_after_a_drain(world, failover, is_drained_first) -> None:
    job = {"seed": {"image": SERVICE["image"], "run": {}, "failover": failover}}
    assert deploy(world, job) == ExitCode.OK
    drain = f"node drain {world.container_runs[0].node} --wait --timeout 60s"
    if is_drained_first:
        assert run(world, drain) == ExitCode.OK
    run_later(world, "rollout abort shop", 30.0)
    job["seed"] |= {"env": {"BUILD": "2"}}
    slow = {"strategy": "all-at-once", "healthy_for": "50s"}
    assert deploy(world, job | {"db": SERVICE}, rollout=slow) != ExitCode.OK
    assert run(world, drain) == ExitCode.OK
    runs = [each for each in world.run_for(15).container_runs if each.attempt]
    assert [(each.version, each.exit_code) for each in runs] == [(1, 0), (2, 0)]


@pytest.mark.parametrize("base", [SERVICE, REPLICATED], ids=["stateless", "replicated"])
@pytest.mark.parametrize(("old", "new"), list(permutations(["strict", "available", "none"], 2)))
def test_replica_fails_over_in_the_mode_of_its_revision(world, rollout, base, old, new) -> None:
    owner = fail_update(world, base | {"failover": old}, base | {"failover": new}, rollout=rollout)
    world.nodes[owner].cut_power()
    runs = world.run_for(30).container_runs
    running = [each.version for each in runs if each.is_running and each.slot == "shop/db.1"]
    assert running == ([] if old == "none" else [1])
    assert not runner.check_safety(world)


def test_replica_needs_no_lease_after_a_failed_update_to_strict(world, rollout) -> None:
    owner = fail_update(world, SERVICE, STRICT, rollout=rollout)
    for name in sorted(world.nodes.keys() - {owner}):
        world.nodes[name].cut_power()
    assert db_device(world.run_for(30)) == owner


def test_replication_follows_the_settings_of_the_running_revision(world, rollout) -> None:
    slow = REPLICATED | {"replicate": {"every": "10m", "copies": 2, "failover_after": "10m"}}
    owner = fail_update(world, REPLICATED, slow, rollout=rollout)
    rows = set(world.nodes[owner].storage.volumes["shop", "data"].files.rows)
    world.run_for(15).nodes[owner].cut_power()
    # The failed revision's second standby keeps its copy as a restore point, but gets no syncs.
    copies = [each for node in world.nodes.values() for each in node.storage.copies.values()]
    assert sum(rows <= set(each.files["data"].rows) for each in copies) == 1
    standby = world.nodes[db_device(world.run_for(30))]
    assert rows <= set(standby.storage.volumes["shop", "data"].files.rows)


@pytest.mark.parametrize("failover", ["none", "available"])
def test_replication_ends_with_the_rollback_of_its_revision(world, failover) -> None:
    volume = "data:/data" if failover == "none" else "data:/data:cache"
    old = SERVICE | {"volumes": [volume], "failover": failover}
    assert deploy(world, {"db": old}) == ExitCode.OK
    unhealthy = REPLICATED | {"env": {"SIM_FAULT": "unhealthy"}}
    assert deploy(world, {"db": unhealthy}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    world.run_for(60)
    assert not any(each.storage.copies for each in world.nodes.values())
    world.nodes[db_device(world)].cut_power()
    assert any(e.is_running for e in world.run_for(30).container_runs) == (failover != "none")


@pytest.mark.parametrize(("old", "new"), [("available", "none"), ("none", "available")])
@edgectl.old_defaults("failover")
def test_drain_moves_the_data_after_a_rollback(world, old, new) -> None:
    owner = fail_update(
        world, VOLUME | {"failover": old}, VOLUME | {"failover": new}, rollout=ROLLOUT
    )
    rows = set(world.nodes[owner].storage.volumes["shop", "data"].files.rows)
    assert run(world, f"node drain {owner} --wait --timeout 60s") == ExitCode.OK
    assert rows <= set(world.nodes[db_device(world)].storage.volumes["shop", "data"].files.rows)


@pytest.mark.parametrize("name", ["db", "store"], ids=["updated", "renamed"])
def test_restore_point_has_no_writes_of_the_failed_revision(
    world, rollout, name, monkeypatch
) -> None:
    monkeypatch.setattr(runtime, "CONTAINER_READY_SECONDS", (3.0, 3.0))  # slower than a sync
    assert deploy(world, {"api": SERVICE, "db": REPLICATED}) == ExitCode.OK
    broken = REPLICATED | {"env": {"SIM_FAULT": "unhealthy"}}
    update = {"api": SERVICE | {"env": {"A": "1"}}, name: broken}
    assert deploy(world.run_for(120), update, rollout=rollout) == ExitCode.ROLLOUT_FAILED
    runs = world.run_for(30).container_runs
    updated_at = min(e.began_at for e in runs if (e.slot, e.version) == (f"shop/{name}.1", 2))
    points = [each for node in world.nodes.values() for each in node.storage.points.values()]
    assert max(each.taken_at for each in points if each.point.revision == 2) <= updated_at
    assert sum(len(node.storage.volumes) for node in world.nodes.values()) == 1  # none diverged


@pytest.mark.parametrize("old", ["strict", "available"])
def test_standby_does_not_take_over_a_replica_whose_update_ends_its_failover(world, old) -> None:
    assert deploy(world, {"db": SERVICE | {"failover": old}}) == ExitCode.OK
    pinned = SERVICE | {"failover": "none", "serves": [80]}
    assert deploy(world, {"db": pinned}, rollout={"healthy_for": "30s"}) == ExitCode.OK
    assert len({each.node for each in world.run_for(30).container_runs}) == 1


def test_service_that_becomes_a_job_serves_until_the_promotion(world) -> None:
    rollout = ROLLOUT | {"strategy": "blue-green", "keep_for": "5s"}
    job = {"image": SERVICE["image"], "run": {}}
    for workload in (SERVICE, job):
        assert deploy(world, {"db": workload}, rollout=rollout) == ExitCode.OK
    assert [(e.version, e.is_running) for e in world.container_runs] == [(1, True), (2, False)]
    assert run(world, "rollout promote shop") == ExitCode.OK
    assert [each.is_running for each in world.run_for(20).container_runs] == [False, False]


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_deploy_fails_if_a_drained_device_keeps_the_old_revision(world) -> None:
    db = SERVICE | {"every": "site"}
    assert deploy(world, {"db": db}) == ExitCode.OK
    assert run(world, "node drain n2") == ExitCode.OK
    update = {"db": db | {"env": {"BUILD": "2"}}}
    assert deploy(world, update, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    assert run(world, "deploy shop.toml --yes --allow-unplaced") == ExitCode.OK
    assert deploy(world, update, rollout=ROLLOUT, sites=["a"]) == ExitCode.OK


@pytest.mark.parametrize("world", [{"a": 1, "b": 1}], indirect=True)
def test_deploy_fails_if_a_drained_device_keeps_a_crashing_replica(world) -> None:
    db = SERVICE | {"every": "site"}
    values = {"fault": "", "site": {"b": {"fault": "crash"}}}
    assert deploy(world, {"db": db | {"env": {"SIM_FAULT": "@{fault}"}}}, values=values)
    assert run(world, "node drain n2") == ExitCode.OK
    assert deploy(world, {"db": db}, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED


@pytest.mark.parametrize("fault", ["unhealthy", "crash"])
def test_failed_update_rolls_back_to_a_first_revision_that_failed_too(world, fault) -> None:
    first = {"api": SERVICE, "db": SERVICE | {"env": {"SIM_FAULT": fault, "BUILD": "1"}}}
    assert deploy(world, first, rollout=ROLLOUT) == ExitCode.ROLLOUT_FAILED
    deploy(world.run_for(15), first | {"db": SERVICE | CRASH}, rollout=ROLLOUT)
    settled_at = world.run_for(15).kernel.now
    runs = [each for each in world.run_for(60).container_runs if each.slot == "shop/db.1"]
    assert any(each.version == 2 for each in runs)
    assert {e.version for e in runs if e.is_running or e.began_at > settled_at} == {1}
    assert deploy(world, first | {"db": SERVICE}, rollout=ROLLOUT) == ExitCode.OK
    runs = world.run_for(15).container_runs
    assert [e.version for e in runs if e.is_running and e.slot == "shop/db.1"] == [3]


def test_rollout_may_pause_at_the_only_working_revision() -> None:
    assert not scenario.play(script.load_stored("pause-at-only-working-revision")).problems
