"""What becomes of the data of a primary that returns after a takeover."""

import pytest
from msgspec.structs import replace

from edge import health
from edge.health import Kind
from edge.placement import data_moves
from edge.tools.sim.results import runner
from edge.tools.sim.scenario.faults import parse_link_cut
from hub.api import health_rows, rollout_rows
from node.replication.model.records import UNKNOWN_DIVERGENCE
from node.replication.runtime.record_files import RECORDS_FILE
from tests.sim.data_helpers import (
    NODES,
    RESTORED_DISK,
    copy_on,
    database,
    fault,
    promote,
    run_site,
    running,
)


def split(until, devices):
    """Return the fault that separates n1 from its neighbours, while it keeps its link."""
    return parse_link_cut(f"n1@37s-{until}s", NODES[:devices])


def set_aside(simulation):
    """Return the device and the class of each diverged volume."""
    return [
        (node, volume.divergence or "fork")
        for node, device in simulation.nodes.items()
        for (_, name), volume in device.storage.volumes.items()
        if data_moves.is_diverged_volume(name)
    ]


def problems(simulation):
    state = simulation.hub.state
    now = max(each.received_at for each in state.reports.values())
    rows = health_rows.collect_rows(state, now, rollout_rows.take_rollout_snapshot(state, now))
    return [each for each in health.find_problems(rows) if each.kind.check == "volumes"]


@pytest.mark.parametrize(
    ("mode", "devices", "kind", "max_lag", "expected"),
    [
        ("available", 2, "kill", 600, "tail"),
        ("strict", 3, "kill", 30, "tail"),
        ("strict", 3, "cut", 40, "tail"),
        ("available", 2, "unplug", 600, "tail"),
        ("available", 2, "unplug", 30, "fork"),
        ("available", 3, "cut", 600, "fork"),
    ],
)
def test_returning_primary_classifies_its_data(mode, devices, kind, max_lag, expected):
    manifest = database(mode, max_lag=max_lag)
    outage = split(100, devices) if kind == "cut" else fault(kind, "n1@37s-100s")
    simulation = run_site(manifest, outage, until=150.0, devices=devices)
    assert set_aside(simulation) == [("n1", expected)]
    (problem,) = problems(simulation)
    assert problem.kind is (Kind.VOLUME_TAIL if expected == "tail" else Kind.VOLUME_DIVERGED)
    assert problem.severity == ("uncertain" if expected == "tail" else "error")
    assert runner.check_invariants(simulation) == []


@pytest.mark.long
@pytest.mark.parametrize(("lost_at", "expected"), [(37, "replaced"), (90, "fork")])
def test_promotion_after_a_site_power_cut_leaves_a_fork_only_beyond_max_lag(lost_at, expected):
    faults = (fault("kill", f"n1@{lost_at}s-200s"), fault("kill", "n2@37s-120s"))
    simulation = promote(run_site(database(max_lag=30), *faults, until=160.0), "n2")
    assert set_aside(simulation.run(240.0)) == [("n1", expected)]


@pytest.mark.long
def test_fork_stays_one_if_its_device_loses_power_before_the_split_ends():
    faults = (split(90, 2), fault("kill", "n1@80s-100s"))
    assert set_aside(run_site(database(), *faults, until=130.0)) == [("n1", "fork")]


@pytest.mark.long
def test_sync_after_an_outage_of_the_standby_clears_the_fork_flag():
    faults = (fault("kill", "n2@30s-70s"), fault("kill", "n1@107s-140s"))
    assert set_aside(run_site(database(), *faults, until=170.0)) == [("n1", "tail")]


@pytest.mark.long
def test_tail_is_recognised_after_its_successor_has_rebooted():
    faults = (
        fault("kill", "n1@37s-150s"),
        fault("kill", "n2@90s-92s"),
        fault("kill", "n3@90s-92s"),
    )
    assert set_aside(run_site(database(), *faults, until=180.0, devices=3)) == [("n1", "tail")]


@pytest.mark.long
@pytest.mark.parametrize(("is_known", "expected"), [(True, "tail"), (False, "fork")])
def test_data_without_a_stored_flag_is_a_fork(is_known, expected):
    simulation = run_site(database(), fault("kill", "n1@37s"), until=70.0)
    if not is_known:
        state = simulation.nodes["n1"].disk.state
        (record,) = state.load(RECORDS_FILE)
        history = replace(record.history, divergence=UNKNOWN_DIVERGENCE)
        state.save(RECORDS_FILE, [record.with_history(history)])
    simulation.nodes["n1"].boot()
    assert set_aside(simulation.run_for(30)) == [("n1", expected)]


@pytest.mark.long
def test_writes_beside_a_dead_daemon_are_a_fork_after_a_power_cycle():
    faults = (fault("crash", "n1@40s"), fault("kill", "n1@100s-105s"))
    assert set_aside(run_site(database(max_lag=30), *faults, until=140.0)) == [("n1", "fork")]


@pytest.mark.long
def test_primary_that_synced_on_after_an_unnoticed_takeover_leaves_a_fork():
    cuts = ("n3@58.3s-75s", "n2@58.3s-310s", "n1@300s-310s", "n3@300s-310s")
    faults = (parse_link_cut("hub@30s", NODES), fault("unplug", "n1@40s-90s"))
    faults += tuple(fault("kill", each) for each in cuts)
    assert ("n1", "fork") in set_aside(run_site(database(), *faults, until=360.0, devices=3))


@pytest.mark.long
def test_tail_is_needed_while_the_original_is_lost_and_there_is_no_copy():
    simulation = run_site(database(), fault("kill", "n1@37s-70s"), until=70.0)
    while not set_aside(simulation):
        simulation.run_for(0.1)
    coordinator = simulation.nodes["n1"].daemon.driver.coordinator
    assert not coordinator.lacks_data("db")
    simulation.nodes["n2"].cut_power()
    simulation.run_for(10)
    assert coordinator.lacks_data("db")


@pytest.mark.long
def test_primary_that_wrote_nothing_after_its_last_sync_becomes_a_copy(monkeypatch):
    simulation = run_site(database(), until=20.0)
    first = simulation.nodes["n1"]
    with monkeypatch.context() as patch:
        patch.setattr(type(simulation.oracle), "write", lambda *_: None)
        simulation.run_for(15)
    first.cut_power()
    simulation.run_for(30)
    first.boot()
    simulation.run_for(30)
    assert (running(simulation), set_aside(simulation), problems(simulation)) == (["n2"], [], [])
    assert simulation.kernel.now - copy_on(simulation, "n1").taken_at < 12
    assert runner.check_invariants(simulation) == []


@pytest.mark.long
def test_restored_disk_is_a_fork():
    assert set_aside(run_site(database(), *RESTORED_DISK, until=130)) == [("n1", "fork")]


@pytest.mark.long
@pytest.mark.parametrize(
    ("faults", "expected"),
    [(RESTORED_DISK, [Kind.VOLUME_STALE]), ([fault("kill", "n1@80s-82s")], [])],
)
def test_hub_reports_a_restored_disk_whose_standby_is_off(faults, expected):
    simulation = run_site(database(), *faults, fault("kill", "n2@79s"), until=520)
    assert running(simulation) == ["n1"]
    assert [each.kind for each in problems(simulation)] == expected
