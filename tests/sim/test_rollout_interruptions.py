"""Deploys and rollouts that meet a stopped site, a lost broker or a sick device."""

from pathlib import Path

import pytest

from edge.tools.ctl.output import toml
from edge.tools.ctl.output.exits import ExitCode
from edge.tools.sim import network
from edge.tools.sim.device.node import SimDevice
from edge.tools.sim.scenario.faults import SimFault
from edge.tools.sim.simulation import Simulation
from tests.sim import commands
from tests.sim.combined.manifests import Table
from tests.sim.commands import deploy, run, run_later
from tests.sim.sites import BY_SITE, QUICK, app, builds, newest, three_sites

world = commands.world
__all__ = ["world"]
pytestmark = pytest.mark.long
SLOW_BAKE = {"healthy_for": "10s"}
each_wave_kind = pytest.mark.parametrize(
    "rollout",
    [BY_SITE | SLOW_BAKE, QUICK | SLOW_BAKE | {"waves": ["1", "100%"]}],
    ids=["sites", "devices"],
)


def numbered(build: int) -> Table:
    return {key: value for key, value in app(build).items() if key != "every"}


def begin_rollout(world: Simulation, workloads: Table, rollout: Table) -> None:
    table = {"name": "shop", "workload": workloads, "rollout": rollout}
    Path("shop.toml").write_text(toml.format_manifest(table))
    run_later(world, "deploy shop.toml --yes --timeout 1s", 0.0)
    world.run_for(0.05)


def make_sick(world: Simulation, workload: str, kind: str, seconds: float = 100) -> SimDevice:
    """Begin a fault on a workload's device, and let time pass. Its containers keep running."""
    device = world.nodes[next(e.node for e in world.container_runs if e.workload.name == workload)]
    device.sickness.begin(kind)
    device.daemon.wakeup.request_container_refresh()
    world.run_for(seconds)
    return device


def phase(world: Simulation) -> str:
    return world.hub.state.rollout_states["shop"].step.memory.phase


@three_sites
@each_wave_kind
@pytest.mark.parametrize("has_dependant", [False, True])
def test_rollout_resumes_when_its_stopped_canary_starts(world, rollout, has_dependant) -> None:
    def workloads(build: int) -> Table:
        web = numbered(build) | {"needs": ["db"], "replicas": 3}
        return {"db": app(build)} | ({"web": web} if has_dependant else {})

    assert deploy(world, workloads(1), rollout=rollout) == ExitCode.OK
    begin_rollout(world, workloads(2), rollout)
    (canary,) = newest(world).rollout.waves[0].nodes
    site = world.nodes[canary].spec.site
    assert run(world, f"stop shop --site {site} --yes") == ExitCode.OK
    assert set(builds(world.run_for(60)).values()) == {"1"}
    assert {phase(world.run_for(1)) for _ in range(60)} == {"paused"}
    assert run(world, f"start shop --site {site} --yes") == ExitCode.OK
    assert phase(world.run_for(120)) == "done"
    assert set(builds(world).values()) == {"2"}


@three_sites
@each_wave_kind
@pytest.mark.parametrize("outage", [38, 120])
def test_deadline_rests_while_the_hub_has_no_broker(world, rollout, outage) -> None:
    assert deploy(world, {"web": app(1)}, rollout=rollout) == ExitCode.OK
    begin_rollout(world, {"web": app(2)}, rollout)
    links = network.links_of_host(network.HUB, [network.BROKER])
    now = world.kernel.now
    world.injector.schedule_fault(SimFault(at=now, until=now + outage, kind="cut", pairs=links))
    assert phase(world.run_for(outage + 120)) == "done"
    assert set(builds(world).values()) == {"2"}


@pytest.mark.parametrize("kind", ["read-only", "hung-podman"])
@pytest.mark.parametrize(
    ("world", "workloads"),
    [
        ({"a": 1}, lambda build: {"web": numbered(build)}),
        ({"a": 3}, lambda build: {"web": app(build) | {"every": "*"}}),
        ({"a": 3}, lambda build: {"web": numbered(build) | {"failover": "none"}}),
    ],
    indirect=["world"],
    ids=["alone", "per-device", "no-failover"],
)
def test_deploy_stops_waiting_for_a_sick_device(world, workloads, kind) -> None:
    assert deploy(world, workloads(1)) == ExitCode.OK
    device = make_sick(world, "web", kind)
    began_at = world.kernel.now
    assert deploy(world, workloads(2)) == ExitCode.TIMED_OUT
    assert world.kernel.now < began_at + 45
    device.sickness.end(kind)
    assert {e.started_in for e in world.run_for(60).container_runs if e.is_running} == {2}


def test_start_stops_waiting_for_the_dependants_of_a_sick_device(world, monkeypatch) -> None:
    commands.sign_stops_as_revisions(monkeypatch)
    workloads = {"db": app(1), "web": app(1) | {"needs": ["db"], "replicas": 2}}
    assert deploy(world, workloads) == run(world, "stop shop/web --yes") == ExitCode.OK
    make_sick(world, "db", "hung-podman")
    began_at = world.kernel.now
    assert run(world, "start shop/web --yes") == ExitCode.TIMED_OUT
    assert world.kernel.now < began_at + 45


def test_deploy_waits_for_the_failover_from_a_sick_device(world) -> None:
    data = {"volumes": ["data:/data"], "replicate": {"every": "10s", "failover_after": "60s"}}
    assert deploy(world, {"db": numbered(1) | data}) == ExitCode.OK
    make_sick(world.run_for(30), "db", "read-only", seconds=45)
    assert deploy(world, {"db": numbered(2) | data}) == ExitCode.OK


@pytest.mark.parametrize("kind", ["read-only", "hung-podman"])
def test_move_succeeds_although_another_replica_is_on_a_sick_device(world, kind) -> None:
    workloads = {"db": app(1) | {"failover": "none"}, "web": app(1)}
    assert deploy(world, workloads) == ExitCode.OK
    make_sick(world, "db", kind)
    (free,) = world.nodes.keys() - {each.node for each in world.container_runs}
    assert run(world, f"move shop/web --to {free}") == ExitCode.OK
    running = (each for each in world.container_runs if each.is_running)
    assert [each.node for each in running if each.workload.name == "web"] == [free]


def test_a_replica_keeps_running_instead_of_moving_if_its_dependency_is_sick(world) -> None:
    workloads = {"db": app(1) | {"failover": "none"}, "web": app(1) | {"needs": ["db"]}}
    assert deploy(world, workloads) == ExitCode.OK
    make_sick(world, "db", "read-only")
    (free,) = world.nodes.keys() - {each.node for each in world.container_runs}
    assert run(world, f"move shop/web --to {free}") == ExitCode.FAILURE
    running = (each for each in world.run_for(60).container_runs if each.is_running)
    assert "web" in {each.workload.name for each in running}


def test_move_fails_if_its_target_becomes_sick(world) -> None:
    assert deploy(world, {"web": app(1) | {"failover": "none"}}) == ExitCode.OK
    free = min(world.nodes.keys() - {each.node for each in world.container_runs})
    world.nodes[free].sickness.begin("hung-podman")
    assert run(world, f"move shop/web --to {free}") == ExitCode.TIMED_OUT


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
@pytest.mark.parametrize("outage", [25, 100])
def test_revision_is_not_blamed_for_a_disk_that_has_failed_its_probe(world, outage) -> None:
    stateful = {"volumes": ["data:/data"], "health": {"http": "http://:80/", "every": "5s"}}
    rollout = {"healthy_for": "30s", "progress_deadline": "5m"}
    assert deploy(world, {"db": app(1) | stateful}, rollout=rollout) == ExitCode.OK
    begin_rollout(world, {"db": app(2) | stateful}, rollout)
    sickness = world.run_for(10).nodes["n1"].sickness
    sickness.begin("read-only")
    world.run_for(outage)
    sickness.end("read-only")
    assert phase(world.run_for(120)) == "done"
    assert builds(world) == {"a": "2"}


@pytest.mark.parametrize("world", [{"a": 1}], indirect=True, ids=[""])
@pytest.mark.parametrize("begins_after", [6, 9, 12])
@pytest.mark.parametrize("outage", [15, 100])
@pytest.mark.parametrize("kind", ["read-only", "hung-disk"])
def test_revision_is_not_blamed_for_a_disk_that_has_just_broken(world, kind, outage, begins_after):
    """Its health check fails sooner than the disk's next probe is due."""
    stateful = {"volumes": ["data:/data"], "health": {"http": "http://:80/", "every": "1s"}}
    rollout = {"healthy_for": "30s", "progress_deadline": "5m"}
    assert deploy(world, {"db": app(1) | stateful}, rollout=rollout) == ExitCode.OK
    begin_rollout(world, {"db": app(2) | stateful}, rollout)
    sickness = world.run_for(begins_after).nodes["n1"].sickness
    sickness.begin(kind)
    world.run_for(outage)
    sickness.end(kind)
    assert phase(world.run_for(120)) == "done"
    assert builds(world) == {"a": "2"}
