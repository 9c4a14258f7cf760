"""Lagging copies and diverged volumes in alerts, metrics, the dashboard and `doctor`."""

import pytest
from msgspec.structs import replace

from edge.api.alerts import AlertRow
from edge.api.nodes import LostVolume, TakeoverStatusRow
from edge.health import Kind, lost_volumes
from edge.model import Volume, VolumeStatus
from edge.model.replication import (
    CopyStatus,
    Replicate,
    TailStatus,
)
from edge.tools.ctl.deploy.revisions import overrides
from hub.dashboard.model import snapshot
from hub.dashboard.pages import router
from hub.dashboard.parts import attention
from hub.fleet.devices import DevicePresence
from tests.support.builders import NOW
from tests.support.health import (
    api_rows,
)
from tests.support.stateful import DB, LATER, ReplicatingFleet, database, primary

DIVERGED = VolumeStatus(deployment="notes", volume="data-diverged-1")


def test_a_recent_copy_is_no_problem():
    fleet = ReplicatingFleet(primary())
    assert (fleet.problems(), fleet.findings()) == ([], [])
    assert fleet.samples() == {"behind": [0], "copies": [1], "copy_age_seconds": [5]}


def test_an_old_copy_is_reported_with_its_cause_and_keeps_ageing():
    fleet = ReplicatingFleet(primary(700.0, is_behind=True, problem="the disk of n2 is full"))
    (problem,) = fleet.problems()
    assert (problem.subject, problem.only_sustains) == (DB, False)
    assert "the disk of n2 is full" in problem.text
    assert fleet.findings() == [("replication", "problem")]
    assert fleet.samples() == {"behind": [1], "copies": [1], "copy_age_seconds": [750]}


def test_a_reconnect_does_not_make_an_old_copy_seem_newer():
    fleet = ReplicatingFleet(primary(is_behind=True))
    (before,) = fleet.problems()
    fleet.state.presence[fleet.devices["n1"].id] = DevicePresence(is_online=True, at=LATER)
    assert fleet.problems() == [before]


def test_a_first_sync_gets_more_time():
    fleet = ReplicatingFleet(primary(None, is_behind=True))
    assert [each.delay for each in fleet.problems()] == [600]
    assert fleet.findings() == [("replication", "warning")]
    assert fleet.samples() == {"behind": [1], "copies": [0]}


@pytest.mark.parametrize("data", [(), (primary(copies=()),)], ids=["unreported", "no standby"])
def test_a_replica_that_runs_without_a_copy_is_reported(data):
    fleet = ReplicatingFleet(*data)
    assert [each.subject for each in fleet.problems()] == [DB]
    assert fleet.findings() == [("replication", "problem")]


def test_the_copy_of_an_offline_device_ages_but_starts_no_alert():
    fleet = ReplicatingFleet(primary())
    fleet.disconnect("n1")
    assert fleet.samples()["copy_age_seconds"] == [55]
    fleet = ReplicatingFleet(primary(is_behind=True))
    fleet.disconnect("n1")
    assert [each.only_sustains for each in fleet.problems()] == [True]


def test_the_last_report_of_a_failed_device_is_ignored_after_a_takeover():
    fleet = ReplicatingFleet(primary(700.0, is_behind=True))
    fleet.disconnect("n1")
    fleet.reported["n2"] = {"data": (primary(copies=(CopyStatus(node="n3", age=1.0),)),)}
    fleet.take_over(DB, "n2")
    assert fleet.problems() == []
    assert fleet.samples()["copy_age_seconds"] == [1]


def test_a_failed_move_without_replication_is_only_a_warning_of_doctor():
    failed = primary(copies=(), move="failed", target="n2", problem="no space")
    fleet = ReplicatingFleet(failed, replicate=None)
    assert (fleet.problems(), fleet.samples()) == ([], {})
    assert fleet.findings() == [("moves", "warning")]


def test_a_diverged_volume_is_reported_until_a_workload_mounts_it():
    fleet = ReplicatingFleet(primary())
    fleet.reported["n3"] = {"volumes": (DIVERGED,)}
    fleet.settle()
    (problem,) = fleet.problems("data-left-behind")
    assert problem.subject == "notes/data-diverged-1@n3"
    assert "edgectl volumes promote notes/data@n3 --from" in problem.advice
    assert "edgectl volumes remove" not in problem.advice  # nothing to paste without comparing
    assert "volumes remove" in problem.advice
    assert fleet.findings() == [("volumes", "problem")]
    fleet.reported["n1"]["replicas"] = ()  # it stops for the switch
    fleet.deploy(database(volumes=(Volume(source=DIVERGED.volume, target="/data"),)))
    assert problem.subject + " has diverged" not in str(fleet.problems("data-left-behind"))


def test_a_diverged_volume_is_listed_once_while_its_alert_has_a_recovered_subject():
    fleet = ReplicatingFleet(primary())
    fleet.reported["n3"] = {"volumes": (DIVERGED,)}
    fleet.settle()
    (problem,) = fleet.problems("data-left-behind")
    subjects = (problem.subject, DB)
    alert = AlertRow(id="a", kind=problem.kind, text=problem.text, began_at=NOW, subjects=subjects)
    taken = snapshot.take_snapshot(fleet.state, snapshot.DashboardExtras(alerts=(alert,)), LATER)
    assert sum(problem.subject in each.title for each in attention.list_items(taken)) == 1


def test_the_deployment_page_shows_the_age_of_each_copy():
    fleet = ReplicatingFleet(primary(41.0))
    taken = snapshot.take_snapshot(fleet.state, snapshot.DashboardExtras(), LATER)
    section = router.render_page("/deployments/notes", "", taken, LATER).parts["copies"]
    assert 'href="/nodes/n2"' in section
    assert "41 s" in section


def test_a_replica_without_a_copy_points_to_the_other_versions():
    fleet = ReplicatingFleet(primary(copies=()))
    fleet.disconnect("n1")
    assert "`edgectl volumes`" in str(api_rows(fleet.state, LATER).replicas)


def test_a_site_with_one_device_is_advised_to_add_another():
    fleet = ReplicatingFleet(primary(copies=(), problem="its data has 0 of 1 copies"))
    assert "edgectl ps" in fleet.problems()[0].advice
    fleet.node("n2", site="elsewhere")
    fleet.node("n3", site="elsewhere")
    assert "`replicate`" in fleet.problems()[0].advice
    assert fleet.findings() == [("replication", "problem")]


@pytest.mark.parametrize(("every", "slot"), [("site", "notes/db~home"), ("", DB)])
def test_a_stopped_replica_without_a_copy_keeps_its_name(every, slot):
    fleet = ReplicatingFleet(primary(copies=()))
    fleet.reported["n1"]["replicas"] = ()
    workload = database(replicate=Replicate(), failover="available", every=every)
    fleet.deploy(overrides.stop_workload(workload))
    assert [each.subject for each in fleet.problems()] == [slot]


def test_a_missing_copy_is_not_called_lag_but_raises_the_same_alert():
    missing = ReplicatingFleet(primary(copies=()))
    taken = snapshot.take_snapshot(missing.state, snapshot.DashboardExtras(), LATER)
    assert [each.kind for each in taken.problems] == [Kind.NO_COPY]
    (lag,) = ReplicatingFleet(primary(700.0, is_behind=True)).problems()
    assert [each.delay for each in missing.problems()] == [lag.delay]


@pytest.mark.parametrize("has_copy", [False, True])
def test_unapproved_devices_need_attention_only_where_a_copy_is_missing(has_copy):
    fleet = ReplicatingFleet(primary() if has_copy else primary(copies=()))
    taken = snapshot.take_snapshot(fleet.state, snapshot.DashboardExtras(), LATER)
    assert bool(taken.unapproved_devices) != has_copy
    assert any(each.href == "/enrol" for each in attention.list_items(taken)) != has_copy


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("age", [None, 5.0])
def test_tail_is_advisory_until_a_copy_is_current(age, is_removed):
    fleet = ReplicatingFleet(primary(age))
    tail = TailStatus(id="a", deployment="notes", volume=DIVERGED.volume, is_removed=is_removed)
    stored = () if is_removed else (replace(DIVERGED, divergence="tail"),)
    fleet.reported["n2"] = {"volumes": stored, "tails": (tail,)}
    fleet.settle()
    (problem,) = fleet.problems("data-left-behind")
    assert (problem.is_advisory, problem.is_over) == (True, age is not None)


@pytest.mark.parametrize(
    ("divergence", "is_advisory"), [("replaced", True), ("", False), ("new", False)]
)
def test_only_data_that_nobody_chose_to_give_up_is_critical(divergence, is_advisory):
    fleet = ReplicatingFleet(primary())
    fleet.reported["n2"] = {"volumes": (replace(DIVERGED, divergence=divergence),)}
    fleet.settle()
    assert [each.is_advisory for each in fleet.problems("data-left-behind")] == [is_advisory]


def test_advice_exports_each_volume_of_a_tail():
    fleet = ReplicatingFleet(primary())
    tail = TailStatus(id="a", deployment="notes", volume="a-diverged-1", others=("b-diverged-1",))
    fleet.reported["n2"] = {"tails": (tail,)}
    fleet.settle()
    (problem,) = fleet.problems("data-left-behind")
    assert all(f"notes/{each}-diverged-1@n2" in problem.advice for each in "ab")


@pytest.mark.parametrize("is_revoked", [False, True])
def test_only_a_former_primary_that_can_return_is_asked_for(is_revoked):
    fleet = ReplicatingFleet(primary())
    if is_revoked:
        fleet.revoke("n2")
    takeover = TakeoverStatusRow(device=fleet.devices["n2"].id, generation=1, lag=10)
    loss = LostVolume(deployment="notes", volume="data", slot=DB, node="n1", takeover=takeover)
    rows = api_rows(fleet.state)
    nodes = [replace(e, lost_volumes=(loss,)) if e.name == "n1" else e for e in rows.nodes]
    (problem,) = lost_volumes.check_losses(replace(rows, nodes=nodes))
    assert "accept-loss" in problem.advice
    assert ("n2" in problem.advice) != is_revoked
