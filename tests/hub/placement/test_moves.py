import pytest
from msgspec.structs import replace

from edge.documents import schemas
from edge.model import ReplicaStatus
from edge.model.control_labels import DRAIN_MOVE_DATA_LABEL, MOVE_ALL
from edge.model.replication import REPLICATION_FEATURE, DataStatus
from edge.names import Slot
from hub.fleet.devices import DeviceStatus
from hub.placement import moves
from tests.support import builders
from tests.support.builders import Device, enrolled, ledger_of
from tests.support.fleets import received_report, statuses_of

N1, N2 = Device("n1"), Device("n2")
FLEET = statuses_of(ledger_of(enrolled(N1, N2)), N1, N2)
HOLDER, SUCCESSOR = FLEET["n1"], FLEET["n2"]
PLACE = builders.place("web/web.1")


def spec_of(version: int = 1, **changes: object) -> moves.WorkloadSpec:
    """Return a deployment and its only workload."""
    workload = builders.workload(**changes)
    return builders.deployment(version=version, workloads=(workload,)), workload


def drained(status: DeviceStatus = HOLDER) -> DeviceStatus:
    return replace(status, scheduling="drained")


def test_replica_does_not_move_without_a_cause() -> None:
    """The device would keep running it, so there would be two copies."""
    assert not moves.may_replica_leave_device(spec_of(), PLACE, HOLDER)


@pytest.mark.parametrize(
    ("spec", "node"),
    [
        (None, HOLDER),
        (spec_of(version=2), HOLDER),
        (spec_of(require={"role": "sensor"}), HOLDER),
        (spec_of(sites=("elsewhere",)), HOLDER),
        (spec_of(), drained()),
        (spec_of(), replace(HOLDER, is_revoked=True)),
        (spec_of(), None),
    ],
    ids=["ended", "newer", "relabelled", "resited", "drained", "revoked", "gone"],
)
def test_signed_changes_are_a_cause_to_leave(
    spec: moves.WorkloadSpec | None, node: DeviceStatus | None
) -> None:
    assert moves.may_replica_leave_device(spec, PLACE, node)


def test_unknown_facts_are_no_cause_to_leave() -> None:
    """A hub that lost its reports must not empty the fleet."""
    silent = statuses_of(ledger_of(enrolled(N1)))["n1"]
    spec = spec_of(require={"fact.arch": "amd64"})
    assert not moves.may_replica_leave_device(spec, PLACE, silent)
    assert moves.may_replica_leave_device(spec_of(require={"fact.arch": "riscv64"}), PLACE, HOLDER)


def test_drained_node_keeps_a_replica_until_its_successor_is_healthy() -> None:
    spec = spec_of(failover="available")
    healthy = received_report(N2, replicas=(builders.status("web/web.1"),))
    assert moves.stays_until_replaced(spec, PLACE, drained(), SUCCESSOR)
    assert moves.stays_until_replaced(spec, PLACE, drained(), None)
    assert not moves.stays_until_replaced(
        spec, PLACE, drained(), replace(SUCCESSOR, latest=healthy)
    )


@pytest.mark.parametrize("move", ["copying", "stopping", "failed", "handed-over"])
def test_reassigned_replica_stays_until_its_data_is_handed_over(move):
    """The drain began with --leave-data, and was then repeated without."""
    data = (DataStatus(slots=(PLACE.slot,), role="primary", move=move),)
    labels = {DRAIN_MOVE_DATA_LABEL: MOVE_ALL}
    report = received_report(N1, data=data, schemas=(schemas.FEATURE_PREFIX + REPLICATION_FEATURE,))
    source = replace(drained(), labels=labels, latest=report)
    stays = moves.stays_until_replaced(spec_of(failover="available"), PLACE, source, SUCCESSOR)
    assert stays == (move != "handed-over")


@pytest.mark.parametrize(("here", "there"), [(2, 1), (1, 2)])
def test_successor_may_run_another_revision_during_a_rollout(here: int, there: int) -> None:
    spec = spec_of(version=there, failover="available")
    place = builders.place("web/web.1", here)

    def is_kept(*replicas: ReplicaStatus) -> bool:
        successor = replace(SUCCESSOR, latest=received_report(N2, replicas=replicas))
        return moves.stays_until_replaced(spec, place, drained(), successor, is_staged=True)

    assert is_kept()
    assert is_kept(builders.status("web/web.1", there, healthy=False))
    assert not is_kept(builders.status("web/web.1", there))


@pytest.mark.parametrize("failover", ["none", "strict"])
def test_only_available_replicas_stay_during_a_drain(failover: str) -> None:
    """Two copies may be worse than none."""
    assert not moves.stays_until_replaced(spec_of(failover=failover), PLACE, drained(), SUCCESSOR)


def test_only_a_drained_node_hands_over() -> None:
    spec = spec_of(failover="available")
    assert not moves.stays_until_replaced(spec, PLACE, HOLDER, SUCCESSOR)
    revoked = replace(drained(), is_revoked=True)
    assert not moves.stays_until_replaced(spec, PLACE, revoked, SUCCESSOR)
    newer = spec_of(version=2, failover="available")
    assert not moves.stays_until_replaced(newer, PLACE, drained(), SUCCESSOR)


def test_per_device_replica_is_not_handed_over() -> None:
    spec = spec_of(every="*", failover="available")
    place = builders.place("web/web@n1")
    assert not moves.stays_until_replaced(spec, place, drained(), None)


@pytest.mark.parametrize(
    ("slot", "exists"),
    [("web/web.3", True), ("web/web.4", False), ("web/db.1", False), ("x/web.1", False)],
)
def test_spec_exists_only_for_slots_of_the_deployment(slot: str, *, exists: bool) -> None:
    spec = builders.deployment(workloads=(builders.workload(replicas=3),))
    assert bool(moves.find_replica_spec({"web": spec}, Slot(slot))) == exists


def test_numbered_and_per_device_slots_are_distinct() -> None:
    everywhere = builders.deployment(workloads=(builders.workload(every="*"),))
    numbered = builders.deployment(workloads=(builders.workload(replicas=2),))
    assert moves.find_replica_spec({"web": everywhere}, Slot("web/web@n1"))
    assert not moves.find_replica_spec({"web": everywhere}, Slot("web/web.1"))
    assert not moves.find_replica_spec({"web": numbered}, Slot("web/web@n1"))


def test_newer_revision_alone_is_no_cause_during_a_rollout() -> None:
    assert not moves.may_replica_leave_device(spec_of(version=2), PLACE, HOLDER, is_staged=True)
    bound = spec_of(version=2, sites=("elsewhere",))
    assert moves.may_replica_leave_device(bound, PLACE, HOLDER, is_staged=True)


def test_targets_fall_back_to_the_previous_revision() -> None:
    before = builders.deployment()
    newest = builders.deployment(version=2, workloads=(builders.workload("other"),))
    targets = moves.DeploymentsToSchedule(
        deployments=moves.ScheduledRevisions({"web": newest}), previous={"web": before}
    )
    old, new = Slot("web/web.1"), Slot("web/other.1")
    assert targets.spec_for_replica(old) == (before, before.workloads[0])
    assert targets.spec_for_replica(new) == (newest, newest.workloads[0])
    assert targets.spec_for_replica(Slot("web/none.1")) is None


def test_per_site_replica_leaves_a_device_that_changes_site() -> None:
    place = builders.place("web/web~home")
    spec = spec_of(every="site", failover="available")
    assert not moves.may_replica_leave_device(spec, place, HOLDER)
    assert moves.may_replica_leave_device(spec, place, replace(HOLDER, site="shop"))
    assert moves.can_fail_over(spec[1], place.slot)
