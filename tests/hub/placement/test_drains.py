from msgspec.structs import replace

from edge.model import Held
from edge.names import NodeName, Slot
from hub.fleet import devices
from hub.placement import drains
from hub.placement.drains import REPLICA_HANDOVER_TIMEOUT, DrainInput
from tests.support import builders
from tests.support.builders import NOW, Device, enrolled, ledger_of, signed
from tests.support.fleets import received_report

N1, N2, N3 = DEVICES = Device("n1"), Device("n2"), Device("n3")
SLOT = Slot("web/web.1")


def drain_input(*envelopes: bytes, planned: tuple[Device, ...] = (N2, N3)) -> DrainInput:
    """n1 is drained and holds the slot; n2 and n3 are its neighbours."""
    web = builders.workload(failover="available")
    base = (
        *enrolled(*DEVICES),
        signed(builders.deployment(workloads=(web,))),
        signed(builders.node(N1, scheduling="drained")),
        *envelopes,
    )
    ledger = ledger_of(base)
    plan = builders.plan(*DEVICES, slots=(builders.plan_slot(SLOT, N1),))
    here = Held(stream=plan.stream, version=1, digest=builders.digest(plan))
    signals = devices.LivenessData(
        reports={
            each.id: received_report(each, held=(here,) if each in planned else ())
            for each in DEVICES
        }
    )
    return DrainInput(
        statuses=devices.device_statuses(ledger, signals, NOW),
        deployments=ledger.deployments,
        holders={SLOT: NodeName("n1")},
        sealed=devices.secret_names_by_device(ledger),
        plans={plan.site: plan},
        drained_at={N1.id: NOW},
        lapsed={},
    )


def test_slot_is_left_to_an_eligible_neighbour() -> None:
    assert drains.replicas_drained_by_peers(drain_input(), NOW) == {SLOT}


def test_cordoned_device_does_not_hand_over() -> None:
    back = signed(builders.node(N1, 2, scheduling="cordoned"))
    assert drains.replicas_drained_by_peers(drain_input(back), NOW) == set()


def test_slot_without_failover_or_deployment_is_not_left_to_neighbours() -> None:
    fixed = builders.workload(failover="none")
    newer = signed(builders.deployment(version=2, workloads=(fixed,)))
    assert drains.replicas_drained_by_peers(drain_input(newer), NOW) == set()
    assert drains.replicas_drained_by_peers(drain_input(signed(builders.tombstone())), NOW) == set()


def test_hub_moves_the_slot_if_no_neighbour_has_it_in_a_plan() -> None:
    assert drains.replicas_drained_by_peers(drain_input(planned=()), NOW) == set()
    assert drains.replicas_drained_by_peers(drain_input(planned=(N1,)), NOW) == set()
    assert drains.replicas_drained_by_peers(drain_input(planned=(N3,)), NOW) == {SLOT}
    assert drains.replicas_drained_by_peers(replace(drain_input(), plans={}), NOW) == set()
    empty = {"home": builders.plan(*DEVICES)}
    assert drains.replicas_drained_by_peers(replace(drain_input(), plans=empty), NOW) == set()


def test_hub_moves_the_slot_if_the_devices_are_offline() -> None:
    for silent in ((N2, N3), (N1,)):
        inputs = drain_input()
        names = {each.name for each in silent}
        statuses = {
            name: replace(each, is_reporting=each.is_reporting and name not in names)
            for name, each in inputs.statuses.items()
        }
        assert drains.replicas_drained_by_peers(replace(inputs, statuses=statuses), NOW) == set()


def test_cordoned_revoked_or_remote_neighbours_do_not_count() -> None:
    two_more = (
        signed(builders.node(N2, scheduling="cordoned")),
        signed(builders.revocation(devices=(N3.id,))),
    )
    assert drains.replicas_drained_by_peers(drain_input(*two_more), NOW) == set()
    away = (signed(builders.node(each, site="away")) for each in (N2, N3))
    assert drains.replicas_drained_by_peers(drain_input(*away), NOW) == set()


def test_neighbour_that_lacks_a_revision_of_a_removed_key_does_not_count() -> None:
    inputs = drain_input()
    assert drains.replicas_drained_by_peers(replace(inputs, lapsed={"db": 1}), NOW) == {SLOT}
    assert drains.replicas_drained_by_peers(replace(inputs, lapsed={"web": 1}), NOW) == set()


def test_neighbour_without_capacity_does_not_count() -> None:
    web = builders.workload(failover="available", ports=(builders.port(80),))
    newer = signed(builders.deployment(version=2, workloads=(web,)))
    other = builders.workload("db", replicas=2, ports=(builders.port(80),))
    db = signed(builders.deployment("db", workloads=(other,)))
    inputs = drain_input(newer, db)
    full = {Slot("db/db.1"): NodeName("n2"), Slot("db/db.2"): NodeName("n3")}
    assert drains.replicas_drained_by_peers(inputs, NOW) == {SLOT}
    held = {**inputs.holders, **full}
    assert drains.replicas_drained_by_peers(replace(inputs, holders=held), NOW) == set()


def test_hub_moves_the_slot_after_the_handover_timeout() -> None:
    assert drains.replicas_drained_by_peers(drain_input(), NOW + REPLICA_HANDOVER_TIMEOUT - 1) == {
        SLOT
    }
    assert drains.replicas_drained_by_peers(drain_input(), NOW + REPLICA_HANDOVER_TIMEOUT) == set()
