"""A whole site loses power, and the device with the replicas boots last."""

import dataclasses
from collections import Counter
from functools import partial

import pytest
from msgspec.structs import replace

from edge.health.addresses import unavailable_state
from edge.model import Run, Volume
from edge.model.control_labels import DRAIN_LEAVE_DATA_LABEL
from edge.model.replication import Replicate
from edge.tools.sim import broker, fleet, operator
from edge.tools.sim.device import node as sim_node
from edge.tools.sim.device.disk import SimDisk
from edge.tools.sim.scenario import faults
from edge.tools.sim.scenario.generators import fake_workload
from edge.tools.sim.scenario.scenario import Scenario
from edge.tools.sim.simulation import Simulation
from hub.api import rows
from node.settings import Settings

pytestmark = pytest.mark.long
NODES = ("n1", "n2", "n3")
DATA = (Volume(source="data", target="/data"),)
FOLDER = (Volume(source="/srv", target="/data"),)
CUT = ("kill n1@100s", "kill n2@100s-110s", "kill n3@100s-110s")
WAIT_ENDS_AT = 410.0


def workload(name="db", failover="available", **more):
    return fake_workload(name, failover, 1, **more)


def start(*workloads, outages=CUT, **more):
    """Return a site whose workloads start on n1."""
    scenario = Scenario(
        seed=1,
        sites={"a": 3},
        deployments={"db": workloads},
        together=frozenset({"db"} if workloads[1:] else ()),
        duration=WAIT_ENDS_AT + 40,
        faults=tuple(faults.parse_device_fault(*each.split(), NODES) for each in outages),
        **more,
    )
    return Simulation(scenario)


def replica_rows(simulation):
    view = simulation.hub.state.view(simulation.hub.now)
    return [each for each in rows.replica_rows(view) if each.wanted]


def has_moved(simulation):
    started = {each.node for each in simulation.container_runs}
    return started | {each.node for each in replica_rows(simulation)} != {"n1"}


def starts(simulation):
    return Counter(each.attempt.run for each in simulation.container_runs)


def hourly():
    """Return a schedule that is due in the first 70 s."""
    return Run(at=f"{int(fleet.SIM_START_TIME + 70) // 60 % 60} * * * *", retries=0)


WAITING = {
    "host-folder": [workload(volumes=FOLDER)],
    "strict": [workload(failover="strict", volumes=FOLDER)],
    "group": [workload("app"), workload(volumes=FOLDER)],
    "job": [workload(run=Run())],
    "replicated": [
        workload(volumes=DATA, replicate=Replicate(every=10.0, failover_after=20.0)),
        workload("init", run=Run()),
    ],
}
NOT_WAITING = {
    "stateless": [workload()],
    "read-only-folder": [workload(volumes=(Volume(source="/srv", target="/x", read_only=True),))],
    "workflow": [workload(run=hourly()), workload("step", run=Run(), needs=("db",))],
}


@pytest.mark.parametrize("kind", WAITING)
def test_takeover_waits_five_minutes_and_ps_says_why(kind):
    simulation = start(*WAITING[kind]).run(WAIT_ENDS_AT - 1)
    assert not has_moved(simulation)
    assert all("booting" in each.reason for each in replica_rows(simulation))
    assert has_moved(simulation.run())


@pytest.mark.parametrize("kind", NOT_WAITING)
def test_other_replicas_are_taken_over_as_usual(kind):
    assert has_moved(start(*NOT_WAITING[kind]).run(150.0))


def test_replica_with_an_image_volume_waits():
    simulation = start(workload()).run(50.0)
    created = simulation.nodes["n1"].containers.created
    created.update({name: replace(each, volumes=("data",)) for name, each in created.items()})
    simulation.nodes["n1"].daemon.handle_desired_change()
    assert not has_moved(simulation.run())


def test_replica_stays_on_a_device_that_boots_late():
    simulation = start(workload(volumes=DATA), outages=("kill n1@100s-200s", *CUT[1:])).run()
    assert not has_moved(simulation)
    assert simulation.container_runs[-1].is_running


def test_daemon_restart_begins_no_wait():
    outages = ("kill n1@100s", "crash n2@100s-105s", "crash n3@100s-105s")
    assert has_moved(start(workload(volumes=FOLDER), outages=outages).run(130.0))


def test_daemon_restart_neither_ends_nor_extends_the_wait():
    outages = (*CUT, "crash n2@200s-205s", "crash n3@200s-205s")
    simulation = start(workload(volumes=FOLDER), outages=outages)
    assert not has_moved(simulation.run(WAIT_ENDS_AT - 1))
    assert has_moved(simulation.run())


def test_drain_that_leaves_the_data_ends_the_wait(monkeypatch):
    monkeypatch.setattr(operator, "DRAIN_LABELS", {DRAIN_LEAVE_DATA_LABEL: "true"})
    simulation = start(workload(volumes=DATA), outages=(*CUT, "drain n1@150s")).run(170.0)
    assert simulation.container_runs[-1].is_running


@pytest.mark.parametrize("has_failed", [False, True], ids=["done", "failed"])
@pytest.mark.parametrize("run", [Run(retries=0), hourly()], ids=["once", "scheduled"])
def test_finished_run_is_not_repeated_after_two_power_cuts(run, has_failed):
    simulation = start(workload(run=run), job_failure_rate=float(has_failed)).run()
    (second,) = replica_rows(simulation)
    for node in simulation.nodes.values():
        node.cut_power()
    for name in sorted(set(NODES) - {second.node}):
        simulation.nodes[name].boot()
    (third,) = replica_rows(simulation.run(800.0))
    assert list(starts(simulation).values()) == [1]
    assert "n1" != second.node != third.node
    assert (second.state == "failed") == (third.state == "failed") == has_failed


@pytest.mark.parametrize("has_failed", [False, True], ids=["done", "failed"])
def test_finished_workflow_is_not_repeated(has_failed):
    steps = (
        workload(run=Run(retries=0)),
        workload("next", run=Run(retries=0), needs=("db",)),
        workload("alarm", run=Run(retries=0), needs=("db:failed",)),
    )
    simulation = start(*steps, job_failure_rate=float(has_failed)).run()
    assert has_moved(simulation)
    assert list(starts(simulation).values()) == [1, 1]


@pytest.mark.parametrize("has_failed", [False, True], ids=["done", "failed"])
def test_interrupted_workflow_is_not_resumed_after_a_neighbour_finished_it(has_failed):
    steps = (
        workload(run=Run(retries=1)),
        workload("next", run=Run(retries=0), needs=("db",)),
        workload("alarm", run=Run(retries=0), needs=("db:failed",)),
    )
    scenario = start(*steps, outages=(), job_failure_rate=float(has_failed)).scenario
    simulation = Simulation(dataclasses.replace(scenario, sites={"a": 2}))
    while not simulation.container_runs:
        simulation.run(simulation.kernel.now + 0.2)
    simulation.nodes["n1"].cut_power()
    finished = starts(simulation.run(120.0))
    simulation.nodes["n1"].boot()
    simulation.run(140.0).nodes["n2"].cut_power()
    assert starts(simulation.run(200.0)) == finished
    assert {each.node for each in replica_rows(simulation)} == {"n1"}


@pytest.mark.parametrize(("absent", "witness"), [("n2", "n3"), ("n3", "n2")])
def test_device_that_was_off_learns_of_the_run_from_a_neighbour(absent, witness):
    outages = ("kill n1@100s", f"kill {absent}@9s-110s", f"kill {witness}@100s-110s")
    simulation = start(workload(run=hourly()), outages=outages).run(160.0)
    assert has_moved(simulation)
    assert list(starts(simulation).values()) == [1]


def test_frequent_job_is_rarely_saved_and_continues_without_a_repeat(monkeypatch):
    written, write = [], SimDisk.write_synced

    def record_write(disk, name, content):
        written.append(name)
        write(disk, name, content)

    monkeypatch.setattr(SimDisk, "write_synced", record_write)
    at = 625 - int(fleet.SIM_START_TIME) % 60
    outages = (f"kill n1@{at}s", *(f"kill {e}@{at}s-{at + 5}s" for e in NODES[1:]))
    simulation = start(workload(run=Run(at="* * * * *")), outages=outages).run(at)
    assert written.count("replica-history.json") <= 4
    before = starts(simulation).total()
    assert set(starts(simulation.run(at + 120)).values()) == {1}
    assert starts(simulation).total() == before + 2


ONE_STAYS_OFF = {
    "together": CUT,
    "neighbour-already-dead": ("kill n2@50s-110s", "kill n1@100s", "kill n3@100s-125s"),
    "just-after-a-report": ("kill n1@15s", "kill n2@15s-18s", "kill n3@15s-18s"),
}


@pytest.mark.parametrize("case", ONE_STAYS_OFF)
def test_metered_device_that_stays_off_is_offline_before_its_last_will(case, monkeypatch):
    monkeypatch.setattr(sim_node, "Settings", partial(Settings, uplink="metered"))
    monkeypatch.setattr(broker, "KEEPALIVE_TIMEOUT", (900.0, 900.0))
    simulation = start(workload(failover="strict"), outages=ONE_STAYS_OFF[case]).run(200.0)
    view = simulation.hub.state.view(simulation.hub.now)
    devices = [rows.node_row(view, each) for each in view.statuses.values()]
    assert view.statuses["n1"].is_reporting
    assert [each.state for each in devices] == ["offline", "ready", "ready"]
    assert [each.node for each in rows.replica_rows(view) if each.healthy] in (["n2"], ["n3"])
    assert [unavailable_state(each) for each in devices] == ["offline", "", ""]
