"""A ``busy`` probe with ``updates = true`` delays the restarts for updates and rotations."""

import json
import time
from pathlib import Path

import pytest

from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device.runtime import ContainerRun
from edge.tools.sim.scenario.faults import SimFault
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined import diagnosis
from tests.sim.combined.manifests import Table
from tests.sim.commands import deploy, run, run_later, warnings
from tests.sim.sites import BY_SITE, QUICK, app, builds, output_of, submit, three_sites

world = commands.world
__all__ = ["world"]
long = pytest.mark.long
one_device = pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
with_and_without_rollout = pytest.mark.parametrize(
    "settings", [{}, {"rollout": QUICK}], ids=["at-once", "rollout"]
)
SECRET = {"secrets": {"token": "$TOKEN"}}
PATIENT_HEALTH = {"tcp": ":80", "every": "2s", "start_period": "1h"}


def guard(build: int, at_most: str = "1h", **settings: object) -> Table:
    return app(build) | {"busy": {"tcp": ":81", "at_most": at_most, "updates": True}} | settings


def set_token(world: Simulation, value: str, options: str = "") -> int:
    Path("value").write_text(value)
    return run(world, f"secret set shop/token --from-file value --yes {options}")


def running(world: Simulation, name: str = "") -> list[ContainerRun]:
    return [e for e in world.container_runs if e.is_running and e.slot.startswith(f"shop/{name}")]


def make_busy(world: Simulation, name: str = "web") -> ContainerRun:
    (container,) = running(world, name)
    container.is_busy = True
    return container


def all_builds(world: Simulation) -> set[str]:
    return {each.workload.env["BUILD"] for each in running(world)}


def assert_nothing_is_degraded(world: Simulation) -> None:
    assert not [each for each in diagnosis.current_problems() if each.needs_attention]
    assert json.loads(output_of(world, "status -o json"))["ok"]


def deploy_line(world: Simulation, **extra: object) -> None:
    """Deploy a guard on n1 that needs a database on n2."""
    assert run(world, "node label n1 role=camera") == ExitCode.OK
    assert run(world, "node label n2 role=store") == ExitCode.OK
    assert deploy(world, line(1, 1, **extra), rollout=QUICK) == ExitCode.OK
    world.run_for(15)


def line(web: int, db: int, at_most: str = "1h", **db_settings: object) -> Table:
    return {
        "web": guard(web, at_most, every="role=camera", needs=["db"]),
        "db": app(db) | {"require": {"role": "store"}} | db_settings,
    }


@one_device
@with_and_without_rollout
def test_update_is_downloaded_and_then_waits_until_the_replica_is_idle(world, settings) -> None:
    assert deploy(world, {"web": guard(1)}, **settings) == ExitCode.OK
    old = make_busy(world)
    images = set(world.nodes["n1"].containers.images)
    submit(world, {"web": guard(2)}, **settings)
    while not old.busy_questions:
        world.run_for(0.2)
    assert world.nodes["n1"].containers.images > images
    assert running(world.run_for(90)) == [old]
    assert old.busy_questions == {("update", 2)}
    assert "--now" in output_of(world, "ps shop")
    assert_nothing_is_degraded(world)
    old.is_busy = False
    assert builds(world.run_for(25)) == {"a": "2"}


@long
@one_device
@with_and_without_rollout
def test_deploy_has_no_deadline_while_the_replica_is_busy(world, settings) -> None:
    assert deploy(world, {"web": guard(1, "200s")}, **settings) == ExitCode.OK
    make_busy(world)
    submit(world, {"web": guard(2)}, **settings)
    assert run(world, "deploy shop.toml --yes") == ExitCode.OK
    assert builds(world) == {"a": "2"}


@long
@one_device
@with_and_without_rollout
def test_at_most_counts_across_revisions_and_daemon_restarts(world, settings) -> None:
    assert deploy(world, {"web": guard(1, "120s")}, **settings) == ExitCode.OK
    old = make_busy(world)
    began_at = world.kernel.now
    submit(world, {"web": guard(2, "120s")}, **settings)
    submit(world.run_for(40), {"web": guard(3, "120s")}, **settings)
    world.run_for(40).nodes["n1"].restart_daemon()
    assert builds(world.run_for(70)) == {"a": "3"}
    assert 120 < old.ended_at - began_at < 150
    assert old.busy_questions == {("update", 2), ("update", 3)}
    new = make_busy(world)
    submit(world, {"web": guard(4)}, **settings)
    assert running(world.run_for(60)) == [new]


@long
@with_and_without_rollout
def test_strict_replica_with_data_keeps_its_lease_and_its_copy(world, settings) -> None:
    data = {"failover": "strict", "volumes": ["data:/data"], "replicate": {"every": "10s"}}
    assert deploy(world, {"web": guard(1, **data)}, **settings) == ExitCode.OK
    old = make_busy(world.run_for(30))
    submit(world, {"web": guard(2, **data)}, **settings)
    assert running(world.run_for(120)) == [old]
    assert_nothing_is_degraded(world)
    old.is_busy = False
    assert builds(world.run_for(40)) == {"a": "2"}
    assert not world.oracle.violations


@long
@one_device
def test_power_cut_ends_the_wait(world) -> None:
    assert set_token(world, "old") == ExitCode.OK
    assert deploy(world, {"web": guard(1, **SECRET)}) == ExitCode.OK
    old = make_busy(world.run_for(5))
    submit(world, {"web": guard(2, **SECRET)})
    assert set_token(world, "new") == ExitCode.OK
    assert running(world.run_for(30)) == [old]
    world.nodes["n1"].cut_power()
    world.nodes["n1"].boot()
    assert [(e.version, e.secrets) for e in running(world.run_for(60))] == [(2, {"token": b"new"})]


@long
@one_device
def test_change_that_keeps_the_container_does_not_wait(world) -> None:
    assert deploy(world, {"web": guard(1), "ui": app(1)}) == ExitCode.OK
    old = make_busy(world)
    assert deploy(world, {"web": guard(1, "2h"), "ui": app(2)}) == ExitCode.OK
    assert old.is_running
    assert not old.busy_questions


@long
@one_device
def test_deploy_warns_that_a_removal_does_not_wait(world) -> None:
    assert deploy(world, {"web": guard(1), "ui": app(1)}) == ExitCode.OK
    assert "busy" not in warnings(world)
    make_busy(world)
    assert deploy(world, {"ui": app(1)}) == ExitCode.OK
    assert "busy" in warnings(world)


@long
@pytest.mark.parametrize("edit", ["rename", "move"])
def test_edit_that_cannot_wait_for_a_busy_replica_needs_now(world, edit) -> None:
    deploy_line(world)
    before = running(world)
    make_busy(world)
    workloads = line(1, 1)
    if edit == "rename":
        workloads["ui"] = workloads.pop("web")
    else:
        workloads["db"]["require"] = {"role": "camera"}
    assert deploy(world, workloads, rollout=QUICK) == ExitCode.FAILURE
    assert running(world.run_for(20)) == before
    assert run(world, "deploy shop.toml --yes --now") == ExitCode.OK
    after = running(world.run_for(10))
    assert after != before
    assert run(world, "rollout undo shop --yes") == ExitCode.FAILURE
    assert running(world.run_for(20)) == after
    assert run(world, "rollout undo shop --yes --now") == ExitCode.OK


@long
@one_device
def test_rename_is_allowed_once_the_probe_no_longer_delays_updates(world) -> None:
    assert deploy(world, {"web": guard(1)}, rollout=QUICK) == ExitCode.OK
    old = make_busy(world)
    assert deploy(world, {"web": app(1)}, rollout=QUICK) == ExitCode.OK
    assert old.is_running
    assert deploy(world, {"ui": guard(1)}, rollout=QUICK) == ExitCode.OK


@long
@one_device
def test_container_that_is_not_running_is_not_busy(world) -> None:
    assert deploy(world, {"web": guard(1)}) == ExitCode.OK
    runtime = world.nodes["n1"].containers
    runtime.busy_until = float("inf")
    submit(world, {"web": guard(2)})
    runtime.find_fault = lambda each: "crash" if each.version == 1 else ""
    runtime.crash_container(next(iter(world.run_for(20).nodes["n1"].containers.running)))
    assert builds(world.run_for(40)) == {"a": "2"}


@long
@with_and_without_rollout
def test_group_and_its_migration_wait_for_a_busy_member(world, settings) -> None:
    def group(build: int) -> Table:
        job = {"image": "registry.example/app:1", "every": "site", "run": {}, "needs": ["db"]}
        return {"web": guard(1), "db": app(build), "job": job | {"env": {"BUILD": "0"}}}

    submit(world, group(1), together=True, **settings)
    web = make_busy(world.run_for(60))
    starts = len(world.container_runs)
    submit(world, group(2), together=True, **settings)
    assert len(world.run_for(90).container_runs) == starts
    assert_nothing_is_degraded(world)
    web.is_busy = False
    assert run(world, "deploy shop.toml --yes --timeout 90s") == ExitCode.OK
    assert running(world, "db")[0].version == 2


def with_migration(build: int, job: str = "") -> Table:
    if not job:
        return {"web": guard(build)}
    migration = {"image": f"registry.example/app:{build}", "every": "site", "run": {}}
    return {"web": guard(build, needs=[job]), job: migration}


def has_started(world: Simulation, name: str) -> bool:
    return any(each.slot.startswith(f"shop/{name}") for each in world.container_runs)


@long
@one_device
@with_and_without_rollout
@pytest.mark.parametrize("together", [False, True], ids=["apart", "together"])
def test_new_job_waits_for_the_busy_replica_that_will_need_it(world, settings, together) -> None:
    settings = settings | {"together": together}
    assert deploy(world, with_migration(1), **settings) == ExitCode.OK
    web = make_busy(world)
    submit(world, with_migration(2, "migrate"), **settings)
    assert not has_started(world.run_for(90), "migrate")
    assert running(world) == [web]
    assert "web on n1 is busy" in output_of(world, "ps shop")
    assert_nothing_is_degraded(world)
    web.is_busy = False
    assert run(world, "deploy shop.toml --yes --timeout 90s") == ExitCode.OK
    assert has_started(world, "migrate")


@one_device
def test_renamed_job_does_not_run_under_a_busy_replica(world) -> None:
    assert deploy(world, with_migration(1, "prepare")) == ExitCode.OK
    make_busy(world)
    assert deploy(world, with_migration(2, "migrate")) == ExitCode.FAILURE
    assert not has_started(world.run_for(5), "migrate")


@long
def test_new_dependency_on_another_device_waits(world) -> None:
    deploy_line(world)
    web = make_busy(world)
    edit = line(2, 1)
    edit["cache"] = edit["db"]
    edit["web"]["needs"] = ["db", "cache"]
    submit(world, edit, rollout=QUICK)
    assert not has_started(world.run_for(90), "cache")
    assert_nothing_is_degraded(world)
    web.is_busy = False
    assert run(world, "deploy shop.toml --yes --timeout 90s") == ExitCode.OK


@long
@one_device
def test_further_replica_of_a_dependency_does_not_wait(world) -> None:
    def workloads(count: int) -> Table:
        db = {"image": "registry.example/app:1", "replicas": count}
        web = {key: each for key, each in guard(1, needs=["db"]).items() if key != "every"}
        return {"web": web, "db": db}

    assert deploy(world, workloads(1), together=True) == ExitCode.OK
    make_busy(world)
    assert deploy(world, workloads(2), together=True) == ExitCode.OK
    assert len(running(world, "db")) == 2


@long
@one_device
@pytest.mark.parametrize("old_job", ["", "migrate"], ids=["new", "changed"])
def test_ps_names_the_busy_replica_of_a_waiting_job_until_now_is_given(world, old_job) -> None:
    assert deploy(world, with_migration(1, old_job), rollout=QUICK) == ExitCode.OK
    make_busy(world)
    submit(world, with_migration(2, "migrate"), rollout=QUICK)
    assert "web on n1 is busy" in output_of(world.run_for(30), "ps shop")
    assert run(world, "deploy shop.toml --yes --now") == ExitCode.OK
    assert builds(world) == {"a": "2"}


def test_dependency_on_another_device_waits_also_without_the_hub(world) -> None:
    deploy_line(world)
    before = running(world)
    web = make_busy(world)
    submit(world, line(1, 2), rollout=QUICK)
    assert running(world.run_for(90)) == before
    assert web.busy_questions == {("update", 2)}
    assert_nothing_is_degraded(world)
    pairs = network.links_of_host(network.BROKER, world.nodes)
    world.injector.schedule_fault(
        SimFault(at=world.kernel.now, until=None, kind="cut", pairs=pairs)
    )
    for name in ("n1", "n2"):
        world.nodes[name].kill_daemon()
        world.run_for(0.2).nodes[name].start_daemon()
        assert running(world.run_for(30)) == before
    web.is_busy = False
    assert running(world.run_for(25), "db")[0].version == 2


@long
def test_dependency_waits_while_the_daemon_of_the_busy_replica_is_down(world) -> None:
    deploy_line(world)
    before = running(world)
    make_busy(world)
    submit(world, line(1, 2), rollout=QUICK)
    world.run_for(30).nodes["n1"].kill_daemon()
    world.run_for(30).nodes["n1"].start_daemon()
    assert running(world.run_for(60)) == before
    world.nodes["n1"].cut_power()
    assert running(world.run_for(150), "db")[0].version == 2


@long
def test_one_limit_covers_the_replica_and_its_dependency(world) -> None:
    deploy_line(world, at_most="100s")
    began_at = world.kernel.now
    before = running(world)
    make_busy(world)
    submit(world, line(2, 2), rollout=QUICK)
    assert all_builds(world.run_for(170)) == {"2"}
    assert min(each.ended_at for each in before) > began_at + 100


@long
def test_failover_and_stop_do_not_wait(world) -> None:
    workloads = {"web": guard(1)}
    assert deploy(world, workloads) == ExitCode.OK
    for node in world.nodes.values():
        node.containers.busy_until = float("inf")
    submit(world, {"web": guard(2)})
    (old,) = running(world.run_for(30))
    world.nodes[old.node].cut_power()
    assert running(world.run_for(20))
    world.nodes[old.node].boot()
    submit(world.run_for(20), {"web": guard(3)})
    assert run(world.run_for(20), "stop shop --yes --timeout 30s") == ExitCode.OK
    assert not running(world)


@long
@one_device
@pytest.mark.parametrize("command", ["stop shop --site a", "delete shop"])
def test_site_stop_and_delete_do_not_wait(world, command) -> None:
    assert deploy(world, {"web": guard(1)}, rollout=QUICK) == ExitCode.OK
    make_busy(world)
    submit(world, {"web": guard(2)}, rollout=QUICK)
    assert run(world.run_for(20), f"{command} --yes --timeout 30s") == ExitCode.OK
    assert not running(world)


@long
@one_device
def test_at_most_opens_no_window(world) -> None:
    minute = time.gmtime(world.nodes["n1"].wall_clock_time() + 60).tm_min
    opens = f"{minute},{(minute + 6) % 60} * * * *"
    rollout = QUICK | {"window": {"opens": opens, "lasts": "1m", "zone": "UTC"}}
    assert deploy(world, {"web": guard(1, "2m")}, rollout=rollout) == ExitCode.OK
    old = make_busy(world)
    submit(world, {"web": guard(2)}, rollout=rollout)
    world.run_for(180)
    assert old.busy_questions
    old.busy_questions.clear()
    assert running(world.run_for(120)) == [old]
    assert not old.busy_questions
    assert builds(world.run_for(180)) == {"a": "2"}


@long
@one_device
def test_rollback_does_not_wait(world) -> None:
    rollout = {"healthy_for": "5m"}
    assert deploy(world, {"web": guard(1)}, rollout=rollout) == ExitCode.OK
    submit(world, {"web": guard(2)}, rollout=rollout)
    assert make_busy(world.run_for(30)).version == 2
    run_later(world, "rollout abort shop", 0.0)
    assert builds(world.run_for(30)) == {"a": "1"}


@one_device
@with_and_without_rollout
def test_rotation_waits_and_survives_a_restart_of_the_daemon(world, settings) -> None:
    assert set_token(world, "old") == ExitCode.OK
    assert deploy(world, {"web": guard(1, **SECRET)}, **settings) == ExitCode.OK
    old = make_busy(world.run_for(5))
    assert set_token(world, "new") == ExitCode.OK
    world.run_for(45).nodes["n1"].restart_daemon()
    assert running(world.run_for(45)) == [old]
    assert old.busy_questions == {("secret", 1)}
    assert "--now" in output_of(world, "ps shop")
    assert_nothing_is_degraded(world)
    old.is_busy = False
    assert [each.secrets for each in running(world.run_for(25))] == [{"token": b"new"}]


@long
@one_device
def test_secret_set_waits_beyond_its_default_timeout_until_at_most(world) -> None:
    assert set_token(world, "old") == ExitCode.OK
    assert deploy(world, {"web": guard(1, "200s", **SECRET)}) == ExitCode.OK
    old = make_busy(world.run_for(5))
    began_at = world.kernel.now
    assert set_token(world, "new", "--wait") == ExitCode.OK
    assert old.ended_at > began_at + 200


@long
@one_device
def test_secret_file_is_replaced_while_the_replica_is_busy(world) -> None:
    assert set_token(world, "old") == ExitCode.OK
    assert deploy(world, {"web": guard(1, secrets={"token": "/run/token"})}) == ExitCode.OK
    old = make_busy(world.run_for(5))
    assert set_token(world, "new", "--timeout 30s") == ExitCode.OK
    assert (running(world), old.secrets) == ([old], {"token": b"new"})


@long
def test_rotation_of_a_dependency_on_another_device_waits(world) -> None:
    assert set_token(world, "old") == ExitCode.OK
    deploy_line(world, **SECRET)
    before = running(world)
    web = make_busy(world)
    assert set_token(world, "new") == ExitCode.OK
    assert running(world.run_for(90)) == before
    web.is_busy = False
    assert running(world.run_for(25), "db")[0].secrets == {"token": b"new"}


@long
@three_sites
def test_busy_site_holds_no_turn_of_a_rotation(world) -> None:
    assert set_token(world, "old") == ExitCode.OK
    assert deploy(world, {"web": guard(1, **SECRET)}, rollout=BY_SITE) == ExitCode.OK
    for container in running(world.run_for(5)):
        container.is_busy = container.node != "n3"
    assert set_token(world, "new") == ExitCode.OK
    values = {each.node: each.secrets["token"] for each in running(world.run_for(60))}
    assert values == {"n1": b"old", "n2": b"old", "n3": b"new"}


@long
@three_sites
def test_busy_site_holds_no_turn_of_a_rollout(world) -> None:
    rollout = QUICK | {"max_unavailable": 1}
    assert deploy(world, {"web": guard(1)}, rollout=rollout) == ExitCode.OK
    for container in running(world):
        container.is_busy = True
    submit(world, {"web": guard(2)}, rollout=rollout)
    running(world.run_for(60))[-1].is_busy = False
    assert sorted(builds(world.run_for(60)).values()) == ["1", "1", "2"]
    assert_nothing_is_degraded(world)


def slow_start(world: Simulation, until: float) -> str:
    return "unhealthy" if world.kernel.now < until else ""


@long
@pytest.mark.parametrize("fault", ["failover", "boot"])
@pytest.mark.parametrize("together", [True, False])
def test_waiting_site_serves_at_its_revision_after_a_fault(world, fault, together) -> None:
    def workloads(db: int) -> Table:
        return {"web": guard(1, needs=["db"]), "db": app(db) | {"health": PATIENT_HEALTH}}

    assert deploy(world, workloads(1), rollout=QUICK, together=together) == ExitCode.OK
    for node in world.nodes.values():
        node.containers.busy_until = float("inf")
    submit(world.run_for(20), workloads(2), rollout=QUICK, together=together)
    hosts = [world.nodes[name] for name in sorted({e.node for e in running(world.run_for(40))})]
    for node in hosts:
        node.cut_power()
    for node in world.nodes.values():  # the hub learns of the takeover while db still starts
        node.containers.find_fault = lambda _, at=world.kernel.now + 25: slow_start(world, at)
    for node in hosts if fault == "boot" else hosts[1:]:
        node.boot()
    assert len(running(world.run_for(160))) == 2
    assert {each.version for each in world.container_runs} == {1}
    for node in world.nodes.values():
        node.containers.busy_until = 0.0
    assert running(world.run_for(40), "db")[0].version == 2


@long
@one_device
def test_replica_that_never_starts_delays_its_dependency_only_for_a_while(world) -> None:
    def workloads(db: int) -> Table:
        return {"web": guard(1, needs=["db"], health=PATIENT_HEALTH), "db": app(db)}

    assert deploy(world, workloads(1)) == ExitCode.OK
    make_busy(world)
    submit(world, workloads(2))
    node = world.run_for(20).nodes["n1"]
    node.cut_power()
    node.containers.find_fault = lambda each: "unhealthy" if "web" in each.slot else ""
    node.boot()
    assert running(world.run_for(60), "db")[0].version == 1
    assert running(world.run_for(100), "db")[0].version == 2
