from collections.abc import Mapping
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from edge.model import Failure, ReplicaStatus, SealedText
from edge.names import NodeName, Slot
from hub.fleet.devices import DeviceStatus
from hub.placement.inputs import ReplicaOwner
from hub.rollouts import units
from hub.rollouts.inputs import RolloutSpec
from hub.rollouts.models import RolloutReplica
from hub.rollouts.units import DeploymentRolloutReplicas
from tests.support import builders, rollout_hub
from tests.support.builders import Device, enrolled, ledger_of
from tests.support.fleets import current_placement, received_report, statuses_of

N1, N2 = Device("n1"), Device("n2")
FLEET = statuses_of(ledger_of(enrolled(N1, N2)), N1, N2)
SLOT = Slot("web/web@n1")
PLACES = {SLOT: NodeName("n1")}
ON_N1 = builders.assignment(N1, replicas=(builders.place(SLOT),))
LOG = SealedText(box="end", keys={})
FAILURE = Failure(slot=SLOT, deployment="web", version=2, reason="why", sealed_log=LOG)


def spec(**changes: Any) -> RolloutSpec:
    """Return a rollout of revision 2 of ``web`` that rolls back to revision 1."""
    fields = {
        "newest": rollout_hub.version(2, fallback=1),
        "rollout": rollout_hub.LIMITS,
        "previous": rollout_hub.version(1),
    }
    return RolloutSpec(**{**fields, **changes})


def after_report(*replicas: ReplicaStatus, **changes: Any) -> dict[NodeName, DeviceStatus]:
    """Return the device statuses after n1 reported these replicas."""
    latest = received_report(N1, replicas=replicas, **changes)
    return {**FLEET, NodeName("n1"): replace(FLEET[NodeName("n1")], latest=latest)}


def build(
    signed: RolloutSpec | None = None,
    places: Mapping[Slot, NodeName] = PLACES,
    fleet: dict[NodeName, DeviceStatus] = FLEET,
    **changes: Any,
) -> DeploymentRolloutReplicas:
    """The units of ``web``, which n1 was assigned."""
    last = changes.pop("last", (ON_N1,))
    snapshot = units.take_fleet_snapshot(current_placement(fleet, *last, **changes))
    return units.collect_rollout_replicas(signed or spec(), snapshot, places)


def only(built: DeploymentRolloutReplicas) -> RolloutReplica:
    (unit,) = built.scope.units
    return unit


def test_unit_combines_placement_assignment_and_report() -> None:
    unit = only(build(fleet=after_report(builders.status(SLOT))))
    assert (unit.slot, unit.node, unit.site, unit.wave) == (SLOT, "n1", "home", 0)
    assert (unit.running, unit.assigned, unit.healthy, unit.online) == (1, 1, True, True)
    assert unit.can_roll_back


def test_unit_without_a_report_runs_nothing() -> None:
    unit = only(build(last=()))
    assert (unit.running, unit.assigned, unit.is_first_start_on_device) == (0, 0, True)
    assert build(places={SLOT: NodeName("n9")}).scope.units == ()
    gone = {NodeName("n1"): replace(after_report(builders.status(SLOT))["n1"], is_revoked=True)}
    assert only(build(fleet=gone)).running == 0


def test_only_the_newest_revision_counts_as_proved() -> None:
    old = builders.status(SLOT, 1, proved=True)
    new = builders.status(SLOT, 2, proved=True)
    assert not only(build(fleet=after_report(old))).proved
    assert only(build(fleet=after_report(new))).proved
    assert not only(build(fleet=after_report(new, failures=(FAILURE,)))).proved


def test_failure_carries_its_reason_and_log() -> None:
    unit = only(build(fleet=after_report(builders.status(SLOT), failures=(FAILURE,))))
    assert (unit.bad, unit.reason, unit.log) == (True, "why", LOG)
    other = msgspec.structs.replace(FAILURE, version=1)
    assert not only(build(fleet=after_report(builders.status(SLOT), failures=(other,)))).bad


@pytest.mark.parametrize(
    ("changes", "fails"),
    [
        ({}, False),
        ({"healthy": False, "state": "starting"}, False),
        ({"healthy": False, "state": "pulling"}, False),
        ({"healthy": False, "state": "backing-off"}, True),
        ({"healthy": False, "state": "starting", "restarts": 1}, True),
        ({"healthy": True, "restarts": 9}, False),
    ],
)
def test_replica_is_failing_if_it_started_and_does_not_stay_healthy(
    changes: dict[str, Any], fails: bool
) -> None:
    assert only(build(fleet=after_report(builders.status(SLOT, **changes)))).is_failing == fails


def test_moving_slot_takes_its_state_from_the_previous_device() -> None:
    """Unless that device is drained or unknown; then the unit is new."""
    slot, n1, n2 = Slot("web/web.1"), NodeName("n1"), NodeName("n2")
    web = rollout_hub.version(2, fallback=1, workloads=(builders.workload(),))
    last = builders.assignment(N1, replicas=(builders.place(slot),))
    changes: dict[str, Any] = {
        "signed": spec(newest=web, previous=None),
        "places": {slot: n2},
        "last": (last,),
        "slot_owners": {slot: ReplicaOwner(node=n1, term=1)},
    }
    fleet = after_report(builders.status(slot))
    unit = only(build(fleet=fleet, **changes))
    assert (unit.node, unit.running, unit.assigned) == ("n2", 1, 1)
    drained = {**fleet, n1: replace(fleet[n1], scheduling="drained")}
    assert only(build(fleet=drained, **changes)).is_first_start_on_device
    assert only(build(fleet={n2: fleet[n2]}, **changes)).is_first_start_on_device


def test_slot_that_the_newest_revision_cannot_place_is_pinned() -> None:
    lab = builders.workload(every="*", require={"role": "lab"})
    built = build(spec(newest=rollout_hub.version(2, fallback=1, workloads=(lab,))))
    assert (built.scope.units, built.pinned) == ((), {SLOT: 1})
    other = builders.workload("other", every="*")
    built = build(spec(newest=rollout_hub.version(2, workloads=(other,))), last=())
    assert (built.scope.units, built.pinned) == ((), {})


def test_slot_moved_by_the_newest_revision_is_not_pinned() -> None:
    lab = builders.workload(sites=("lab",))
    newest = rollout_hub.version(2, fallback=1, workloads=(lab,))
    slot, n2 = Slot("web/web.1"), NodeName("n2")
    last = builders.assignment(N1, replicas=(builders.place(slot, 2),))
    fleet = after_report(builders.status(slot, 2))
    built = build(spec(newest=newest), {slot: n2}, fleet, last=(last,))
    assert (built.scope.units, built.pinned) == ((), {})
    assert built.scope.nodes_on_new_revision == ["n1"]


def test_tracks_devices_that_run_the_newest_revision_outside_units() -> None:
    extra = builders.status("web/extra@n1", 2)
    built = build(fleet=after_report(builders.status(SLOT), extra))
    assert (built.scope.nodes_on_new_revision, built.scope.strays[0].online) == (["n1"], True)
    assert build(fleet=after_report(builders.status(SLOT))).scope.nodes_on_new_revision == []


def test_can_roll_back_where_the_previous_revision_may_run() -> None:
    other = builders.workload("other", every="*")
    lab = builders.workload(every="*", require={"role": "lab"})
    for workload in (other, lab):
        before = rollout_hub.version(1, workloads=(workload,))
        assert not only(build(spec(previous=before))).can_roll_back
    assert only(build(spec(previous=None))).can_roll_back


def test_ignores_controls_for_other_revisions() -> None:
    control = builders.control(target=2)
    assert build(spec(control=control)).scope.control == control
    assert build(spec(control=builders.control(target=1))).scope.control is None
    assert build(spec(aborted=2)).scope.is_aborted
    assert not build(spec(aborted=1)).scope.is_aborted


def test_rollout_facts_ignore_timestamps_and_reasons() -> None:
    one = builders.status(SLOT, since=1.0, reason="why")
    same = builders.status(SLOT, since=2.0)
    unhealthy = builders.status(SLOT, healthy=False)
    assert (
        units.status_fields_used_by_rollouts([one])
        == units.status_fields_used_by_rollouts([same])
        != units.status_fields_used_by_rollouts([unhealthy])
    )
