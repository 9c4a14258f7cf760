import pytest

from edge import documents
from edge.documents import Assignment
from edge.model import Neighbour
from edge.trust import Accepted, judge
from hub.fleet.devices import DevicePresence
from hub.fleet.neighbours import ForwardedHeartbeat
from hub.intake import decision
from hub.placement.assignments import AssignmentChanges
from tests.support import builders
from tests.support.builders import HUB, NOW, enrolled, signed
from tests.support.fleets import places_of, received_report
from tests.support.intake import N1, N2, decide_and_apply, state


def test_deployment_is_placed_and_assigned() -> None:
    hub_state = state(signed(builders.deployment()))
    decided = decision.compute_scheduling_decision(hub_state, NOW)
    assert places_of(decided.plan.assignments) == {"n1": (builders.place("web/web.1"),)}


def test_second_decision_changes_nothing() -> None:
    hub_state = state(signed(builders.deployment()))
    assert decide_and_apply(hub_state).plan != AssignmentChanges()
    assert decision.compute_scheduling_decision(hub_state, NOW).plan == AssignmentChanges()


def test_devices_accept_the_assignments_that_the_hub_signs() -> None:
    hub_state = state(signed(builders.deployment()))
    (assignment,) = decision.compute_scheduling_decision(hub_state, NOW).plan.assignments
    signed_document = decision.sign_document(assignment, HUB)
    ledger = builders.ledger_of(enrolled(N1), me=N1.id)
    verdict = judge(signed_document.envelope, ledger, NOW)
    assert isinstance(verdict, Accepted)
    assert (verdict.document, verdict.digest) == (assignment, signed_document.digest)


def test_second_replica_goes_to_the_other_node() -> None:
    hub_state = state(signed(builders.deployment()))
    decide_and_apply(hub_state)
    wider = builders.deployment(version=2, workloads=(builders.workload(replicas=2),))
    hub_state.add_document(judge(signed(wider), hub_state.ledger, NOW))
    assert places_of(decide_and_apply(hub_state).plan.assignments) == {
        "n1": (builders.place("web/web.1", 2),),
        "n2": (builders.place("web/web.2", 2),),
    }


def test_new_revision_that_needs_a_used_port_is_unplaced() -> None:
    """A replica holds the ports of the revision it runs, not those of the next one."""
    taken = builders.facts(ports=(builders.port(8080),))
    hub_state = state(signed(builders.deployment()))
    decide_and_apply(hub_state)
    for device in (N1, N2):
        hub_state.reports[device.id] = received_report(device, facts=taken)
    needs = builders.workload(ports=(builders.port(8080),))
    newer = builders.deployment(version=2, workloads=(needs,))
    hub_state.add_document(judge(signed(newer), hub_state.ledger, NOW))
    (why,) = decide_and_apply(hub_state).placement.unplaced
    assert "taken by a program of the device" in why.reasons["n1"]


def test_replica_stays_placed_when_its_host_device_is_unplugged() -> None:
    camera = builders.workload(devices=("/dev/video0",))
    hub_state = state(signed(builders.deployment(workloads=(camera,))))
    with_camera = builders.facts(devices=("/dev/video0",))
    hub_state.reports[N1.id] = received_report(N1, facts=with_camera)
    decide_and_apply(hub_state)
    hub_state.reports[N1.id] = received_report(N1)
    decided = decide_and_apply(hub_state)
    assert decided.plan == AssignmentChanges()
    assert decided.placement.unplaced == ()


def test_replicas_of_a_revoked_device_move_in_a_higher_term() -> None:
    hub_state = state(signed(builders.deployment()))
    decide_and_apply(hub_state)
    gone = builders.revocation(devices=(N1.id,))
    hub_state.add_document(judge(signed(gone), hub_state.ledger, NOW))
    assert places_of(decide_and_apply(hub_state).plan.assignments) == {
        "n2": (builders.place("web/web.1", term=2),)
    }


def test_replica_of_a_revoked_device_that_fits_nowhere_is_unplaced() -> None:
    port = builders.workload(replicas=2, ports=(builders.port(8080),))
    hub_state = state(signed(builders.deployment(workloads=(port,))))
    decide_and_apply(hub_state)
    gone = builders.revocation(devices=(N1.id,))
    hub_state.add_document(judge(signed(gone), hub_state.ledger, NOW))
    assert [each.slot for each in decide_and_apply(hub_state).placement.unplaced] == ["web/web.1"]


@pytest.mark.parametrize("hub", [builders.STRANGER.public, "x"])
def test_hub_missing_from_the_trust_document_decides_nothing(hub: str) -> None:
    hub_state = state(signed(builders.deployment()), hub=hub)
    assert decision.compute_scheduling_decision(hub_state, NOW).plan == AssignmentChanges()


def test_beacon_sequence_numbers_increase() -> None:
    hub_state = state()
    first = decision.next_freshness_timestamp(hub_state.ledger, NOW)
    signed_document = decision.sign_document(first, HUB)
    hub_state.add_hub_signed_document(
        signed_document.document, signed_document.digest, signed_document.envelope
    )
    second = decision.next_freshness_timestamp(hub_state.ledger, NOW + 1)
    assert (first.counter, second.counter) == ((1, 1, 1), (1, 1, 2))


def test_handover_flag_is_set_until_the_successor_is_healthy() -> None:
    web = builders.workload(failover="available")
    hub_state = state(signed(builders.deployment(workloads=(web,))))
    decide_and_apply(hub_state)
    drained = builders.node(N1, scheduling="drained")
    hub_state.add_document(judge(signed(drained), hub_state.ledger, NOW))
    assert list(places_of(decide_and_apply(hub_state).plan.assignments)) == ["n2"]
    assert hub_state.is_handing_over
    hub_state.reports[N2.id] = received_report(N2, replicas=(builders.status("web/web.1"),))
    assert places_of(decide_and_apply(hub_state).plan.assignments) == {"n1": ()}
    assert not hub_state.is_handing_over
    assert isinstance(hub_state.assignments[N1.id], Assignment)


def test_relayed_node_keeps_its_replicas_but_gets_no_new_ones() -> None:
    """It is healthy, but may not receive what the hub publishes."""
    hub_state = state(signed(builders.deployment()))
    decide_and_apply(hub_state)
    hub_state.presence = {N1.id: DevicePresence(is_online=False, at=NOW)}
    hub_state.heartbeats = {N1.id: ForwardedHeartbeat(sequence=2, text="", at=NOW)}
    neighbour = Neighbour(device=N1.id, name="n1", state="alive")
    hub_state.reports[N2.id] = received_report(N2, neighbours=(neighbour,))
    assert hub_state.view(NOW).connectivity["n1"].state == "relayed"
    workloads = (builders.workload(replicas=3),)
    wider = builders.deployment(version=2, workloads=workloads)
    hub_state.add_document(judge(signed(wider), hub_state.ledger, NOW))
    given = places_of(decide_and_apply(hub_state).plan.assignments)
    assert [each.slot for each in given["n1"]] == ["web/web.1"]
    assert [each.slot for each in given["n2"]] == ["web/web.2", "web/web.3"]


def test_postponed_site_plan_schedules_another_decision() -> None:
    hub_state = state()
    first = decide_and_apply(hub_state)
    assert hub_state.planned_at == {"home": NOW}
    assert hub_state.next_decision_at is None
    plans = {each.site: each for each in first.site_plans.plans}
    hub_state.ledger.others[documents.Plan] = plans
    hub_state.reports[N1.id] = received_report(N1, address="10.0.0.9")
    decide_and_apply(hub_state)
    assert hub_state.next_decision_at is not None
    assert hub_state.next_decision_at > NOW


def test_assignments_from_a_stale_term_are_signed_again() -> None:
    """A new leader term alone is no reason to sign again."""
    hub_state = state(signed(builders.deployment()))
    decide_and_apply(hub_state)
    hub_state.add_document(judge(signed(builders.beacon(9, term=5)), hub_state.ledger, NOW))
    assert [(e.term, e.seq) for e in decide_and_apply(hub_state).plan.assignments] == [(5, 2)]
    hub_state.term += 1
    assert not decide_and_apply(hub_state).plan.assignments
