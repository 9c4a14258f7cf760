from collections.abc import Iterable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.documents import Report
from edge.names import NodeName, Slot
from edge.trust import Accepted, Ledger, judge
from edge.trust.versions import VERSION_JUMP_MAX
from hub.intake import decision
from hub.placement import takeovers
from hub.placement.assignments import AssignmentChanges
from hub.placement.colocation import TakenOverReplicas
from hub.placement.inputs import ReplicaOwner
from hub.placement.moves import DeploymentsToSchedule, ScheduledRevisions
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import HUB, NOW, Device, empty_ledger, enrolled, signed
from tests.support.fleets import places_of, received_report

N1, N2, N3 = DEVICES = Device("n1"), Device("n2"), Device("n3")
SLOT = Slot("web/web.1")
WEB = builders.deployment(workloads=(builders.workload(failover="available"),))


def ledger_with(*envelopes: bytes) -> Ledger:
    """A ledger of three devices of one site, and the deployment."""
    return builders.ledger_of((*enrolled(*DEVICES), signed(WEB), *envelopes))


def report_of(device: Device, term: int, slot: str = SLOT, **changes: object) -> Report:
    """Return a report that lists a slot in a term."""
    status = builders.status(slot, term=term, **changes)
    return builders.report(device, replicas=(status,))


def owners_of(node: str = "n1", term: int = 1) -> dict[Slot, ReplicaOwner]:
    return {SLOT: ReplicaOwner(node=NodeName(node), term=term)}


def find(
    ledger: Ledger, owners: dict[Slot, ReplicaOwner], reports: Iterable[Report]
) -> TakenOverReplicas:
    targets = DeploymentsToSchedule(deployments=ScheduledRevisions(ledger.deployments))
    return takeovers.find_new_failovers(ledger, owners, reports, targets)


def taken(ledger: Ledger, *reports: Report, term: int = 1) -> dict[Slot, str]:
    """Return slot → the device that took it over from n1."""
    result = find(ledger, owners_of(term=term), reports)
    return {slot: node for slot, (node, _) in result.items()}


def test_higher_term_takes_over_a_slot() -> None:
    result = find(ledger_with(), owners_of(), [report_of(N2, 2), report_of(N1, 1)])
    assert result == {SLOT: ("n2", builders.place(SLOT, term=2))}


@pytest.mark.parametrize("term", [1, 2])
def test_equal_or_lower_term_changes_nothing(term: int) -> None:
    assert taken(ledger_with(), report_of(N2, term), term=2) == {}


def test_owner_that_raised_its_term_keeps_the_slot() -> None:
    assert taken(ledger_with(), report_of(N1, 3), report_of(N2, 2)) == {SLOT: "n1"}


def test_larger_device_id_wins_in_equal_terms() -> None:
    """The devices use the same rule."""
    larger = max((N2, N3), key=lambda each: each.id)
    for order in ((N2, N3), (N3, N2)):
        reports = [report_of(each, 2) for each in order]
        assert taken(ledger_with(), *reports) == {SLOT: larger.name}


@pytest.mark.parametrize("state", ["stopping", "waiting"])
def test_stopping_or_waiting_replica_is_no_takeover(state: str) -> None:
    assert taken(ledger_with(), report_of(N2, 2, state=state)) == {}


def test_ignores_a_term_that_is_too_far_ahead() -> None:
    """One device must not use up all terms."""
    assert taken(ledger_with(), report_of(N2, 2 + VERSION_JUMP_MAX)) == {}
    assert taken(ledger_with(), report_of(N2, 1 + VERSION_JUMP_MAX)) == {SLOT: "n2"}


@pytest.mark.parametrize(
    "workload",
    [builders.workload(failover="none"), builders.workload(every="role=web", failover="available")],
)
def test_fixed_slot_cannot_be_taken_over(workload: object) -> None:
    fixed = signed(builders.deployment(version=2, workloads=(workload,)))
    slots = (SLOT, "web/web@n2")
    assert not any(taken(ledger_with(fixed), report_of(N2, 2, each)) for each in slots)


def test_slot_without_a_deployment_cannot_be_taken_over() -> None:
    assert taken(ledger_with(), report_of(N2, 2, "web/web.2")) == {}
    assert taken(ledger_with(), report_of(N2, 2, "db/db.1")) == {}
    assert taken(ledger_with(signed(builders.tombstone())), report_of(N2, 2)) == {}


def test_revoked_device_cannot_take_over() -> None:
    gone = signed(builders.revocation(devices=(N2.id,)))
    assert taken(ledger_with(gone), report_of(N2, 2)) == {}


def test_unapproved_or_unknown_device_cannot_take_over() -> None:
    waiting = signed(builders.voucher("v2", approve=True))
    late = Device("n4")
    member = signed(builders.member(late, voucher="v2"))
    assert taken(ledger_with(waiting, member), report_of(late, 2)) == {}
    assert taken(ledger_with(), report_of(Device("n5"), 2)) == {}


def test_device_at_another_site_cannot_take_over() -> None:
    away = signed(builders.node(N2, site="away"))
    assert taken(ledger_with(away), report_of(N2, 2)) == {}


def test_site_whose_plan_lists_the_slot_may_take_over() -> None:
    away = signed(builders.node(N1, site="away"))
    assert taken(ledger_with(away), report_of(N2, 2)) == {}
    slots = (builders.plan_slot(SLOT, N1),)
    plan = signed(builders.plan(*DEVICES, slots=slots))
    assert taken(ledger_with(plan, away), report_of(N2, 2)) == {SLOT: "n2"}


def test_slot_without_a_known_owner_goes_to_the_reporting_device() -> None:
    """That is how a hub restored from an old backup learns the owners."""
    ledger, report = ledger_with(), report_of(N2, 5)
    assert list(find(ledger, {}, [report])) == [SLOT]
    far = builders.workload(failover="available", sites=("away",))
    bound = ledger_with(signed(builders.deployment(version=2, workloads=(far,))))
    assert find(bound, {}, [report]) == {}


def test_highest_terms_include_all_reports() -> None:
    assert takeovers.highest_reported_terms(
        [report_of(N1, 1), report_of(N2, 9), report_of(N3, 4)]
    ) == {SLOT: 9}


class Hub:
    """A hub state that decides and signs on request."""

    def __init__(self) -> None:
        self.state = HubState(hub=HUB.public, ledger=empty_ledger())
        for each in (*enrolled(*DEVICES), signed(WEB)):
            self.add_document(each)
        self.seq = 0
        for device in DEVICES:
            self.state.reports[device.id] = received_report(device)

    def add_document(self, data: bytes) -> None:
        verdict = judge(data, self.state.ledger, NOW)
        assert isinstance(verdict, Accepted), verdict
        self.state.add_document(verdict)

    def add_device_report(self, device: Device, *terms: int, **changes: object) -> None:
        self.seq += 1
        status = tuple(builders.status(SLOT, term=each, **changes) for each in terms)
        self.state.reports[device.id] = received_report(device, seq=self.seq, replicas=status)

    def decide(self) -> decision.SchedulingDecision:
        decided = decision.compute_scheduling_decision(self.state, NOW)
        signed_documents = [decision.sign_document(each, HUB) for each in decided.documents_to_sign]
        decision.apply_scheduling_decision(self.state, decided, signed_documents)
        return decided

    @property
    def holders(self) -> dict[str, int]:
        """Node → term of the slot in its last assignment; a revoked one's aside."""
        return {
            each.node: place.term
            for each in self.state.assignments.values()
            if not self.state.ledger.is_revoked(each.device)
            for place in each.replicas
        }


def test_takeover_updates_the_assignments_and_the_site_plan() -> None:
    hub = Hub()
    hub.decide()
    assert hub.holders == {"n1": 1}
    hub.add_device_report(N2, 2)
    decided = hub.decide()
    assert places_of(decided.plan.assignments) == {"n1": (), "n2": (builders.place(SLOT, term=2),)}
    (plan,) = decided.site_plans.plans
    assert [(each.node, each.term) for each in plan.slots] == [("n2", 2)]
    assert decided.plan.taken_over == owners_of("n2", 2)
    assert hub.decide().documents_to_sign == ()


def test_returning_owner_does_not_get_the_slot_back_in_its_old_term() -> None:
    hub = Hub()
    hub.decide()
    hub.add_device_report(N2, 2)
    hub.decide()
    hub.add_device_report(N1, 1)
    assert hub.decide().documents_to_sign == ()
    assert hub.holders == {"n2": 2}
    hub.add_device_report(N1, 3)  # its copy is the one that stays: it raised the term
    hub.decide()
    assert hub.holders == {"n1": 3}


def test_moved_slot_gets_a_term_above_all_reported_ones() -> None:
    hub = Hub()
    hub.decide()
    hub.add_device_report(N2, 5)
    hub.decide()
    hub.add_device_report(N3, 7, state="stopping")
    hub.add_document(signed(builders.revocation(devices=(N2.id,))))
    hub.decide()
    assert list(hub.holders.values()) == [8]
    assert "n2" not in hub.holders


STEPS = st.lists(
    st.one_of(
        st.tuples(st.sampled_from(DEVICES), st.integers(1, 12)),
        st.tuples(st.sampled_from(DEVICES), st.none()),
    ),
    max_size=8,
)


@given(STEPS)
def test_terms_never_decrease_and_decisions_converge(
    steps: list[tuple[Device, int | None]],
) -> None:
    hub = Hub()
    hub.decide()
    for device, term in steps:
        before = hub.state.slot_owners[SLOT]
        hub.add_device_report(device, *([term] if term else []))
        hub.decide()
        after = hub.state.slot_owners[SLOT]
        assert after.term == max(before.term, term or 0)
        if term is not None and term > before.term:
            assert after.node == device.name
        assert hub.holders == {after.node: after.term}
        assert hub.decide().plan == AssignmentChanges()


def test_slot_of_the_previous_revision_can_be_taken_over_during_a_rollout() -> None:
    ledger = ledger_with()
    other = builders.deployment(version=2, workloads=(builders.workload("other"),))
    newest, before = {"web": other}, {"web": WEB}
    targets = DeploymentsToSchedule(deployments=ScheduledRevisions(newest), previous=before)
    result = takeovers.find_new_failovers(ledger, owners_of(), [report_of(N2, 2)], targets)
    assert list(result) == [SLOT]
    assert (
        takeovers.find_new_failovers(
            ledger,
            owners_of(),
            [report_of(N2, 2)],
            DeploymentsToSchedule(deployments=ScheduledRevisions(newest)),
        )
        == {}
    )


def test_per_site_slot_of_another_site_cannot_be_taken_over() -> None:
    web = builders.workload(every="site", failover="available")
    deployment = builders.deployment(version=2, workloads=(web,))
    ledger = ledger_with(signed(deployment))
    reports = [report_of(N1, 2, "web/web~home"), report_of(N2, 2, "web/web~shop")]
    assert list(find(ledger, {}, reports)) == ["web/web~home"]
