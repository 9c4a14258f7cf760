"""Verification of incoming documents; refusals are counted."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from edge.documents import Deployment
from edge.trust import Refused
from node.desired.verification import DocumentVerifier
from tests.support import builders as a

N1, N2, N3 = (a.Device(f"n{n}") for n in (1, 2, 3))


def new_verifier() -> DocumentVerifier:
    return DocumentVerifier(ledger=a.ledger_of(a.enrolled(N1), me=N1.id, counts_uses=False))


def test_accepts_all_documents_of_a_bundle():
    verifier = new_verifier()
    bundle = envelope.bundle([a.signed(a.node(N1)), a.signed(a.deployment())])
    received = verifier.receive(bundle, a.NOW)
    assert len(received.accepted) == 2
    assert verifier.ledger.deployments["web"].version == 1


def test_repeated_document_is_known():
    verifier = new_verifier()
    bundle = envelope.bundle([a.signed(a.deployment())])
    verifier.receive(bundle, a.NOW)
    assert len(verifier.receive(bundle, a.NOW).known) == 1


def test_refusals_are_counted_by_kind_and_reason():
    verifier = new_verifier()
    forged = envelope.bundle([a.signed(a.deployment(), a.HUB)])
    assert not verifier.receive(forged, a.NOW).accepted
    assert verifier.refusals == {"deployment: not-authorised": 1}


def test_refuses_another_devices_assignment():
    verifier = new_verifier()
    bundle = envelope.bundle([a.signed(a.assignment(a.Device("n2")))])
    verifier.receive(bundle, a.NOW)
    assert verifier.refusals == {"assignment: wrong-recipient": 1}


def test_neighbour_is_accepted_only_with_its_voucher():
    verifier = new_verifier()
    n2 = a.signed(a.member(N2, voucher="v2"))
    verifier.receive(envelope.bundle([n2]), a.NOW)
    assert verifier.refusals == {"member: unknown-voucher": 1}
    chain = envelope.bundle([a.signed(a.voucher("v2")), n2])
    assert len(verifier.receive(chain, a.NOW).accepted) == 2
    assert verifier.ledger.members[N2.id].member.name == "n2"


def test_refuses_a_new_member_document_for_this_device():
    """Even with its own signature, which a copy of its disk could produce."""
    verifier = new_verifier()
    verifier.receive(envelope.bundle([a.signed(a.member(N1, 2))]), a.NOW)
    assert verifier.refusals == {"member: wrong-kind": 1}
    again = envelope.bundle([a.signed(a.member(N1))])
    assert len(verifier.receive(again, a.NOW).known) == 1


@pytest.mark.parametrize("marks", ["", "abc"], ids=["first schema", "newest schema"])
def test_neighbours_report_is_evidence_and_is_not_stored(marks):
    verifier = new_verifier()
    verifier.receive(envelope.bundle([a.signed(a.member(N2))]), a.NOW)
    heads = dict(verifier.ledger.heads)
    reports = [a.report(each, facts=a.facts(device_marks=marks)) for each in (N2, N1, N3)]
    bundle = envelope.bundle([a.signed(each) for each in (*reports, reports[0])])
    received = verifier.receive(bundle, a.NOW)
    assert received.evidence == (reports[0],)
    assert (received.accepted, received.known, verifier.ledger.heads) == ((), (), heads)
    assert verifier.refusals == {"report: wrong-kind": 1, "report: unknown-device": 1}


def test_member_documents_that_come_with_a_report_are_not_stored():
    verifier = new_verifier()
    documents = (
        a.deployment(),
        a.deployment(version=2),
        a.voucher("v2", site="elsewhere"),
        a.member(N2, voucher="v2"),
        a.report(N2),
        a.assignment(N1),
    )
    received = verifier.receive(envelope.bundle(map(a.signed, documents)), a.NOW)
    assert not verifier.refusals
    assert received.evidence == (a.report(N2),)
    retained = [each.document for each in received.accepted]
    assert retained == [documents[0], documents[1], documents[-1]]
    assert N2.id not in verifier.ledger.members
    assert "v2" not in verifier.ledger.vouchers
    alone = verifier.receive(envelope.bundle([a.signed(a.report(N2))]), a.NOW)
    assert alone.evidence == ()


def test_reports_of_revoked_or_unverified_devices_are_no_evidence():
    verifier = new_verifier()
    revoked = a.revocation(devices=(N2.id,))
    forged = a.signed(a.voucher("v3"), a.HUB)
    bundle = [
        a.signed(revoked),
        *(a.signed(each) for each in (a.member(N2), a.report(N2))),
        forged,
        *(a.signed(each) for each in (a.member(N3, voucher="v3"), a.report(N3))),
    ]
    assert not verifier.receive(envelope.bundle(bundle), a.NOW).evidence


def test_rollback_target_is_accepted_after_the_newest_revision():
    """The ledger stays at the newest revision."""
    verifier = new_verifier()
    old, newest = a.deployment(version=2), a.deployment(version=3, fallback=2)
    verifier.receive(envelope.bundle([a.signed(newest)]), a.NOW)
    received = verifier.receive(envelope.bundle([a.signed(old)]), a.NOW)
    assert [each.document for each in received.rollback_targets] == [old]
    assert (received.accepted, received.refused) == ((), ())
    assert verifier.ledger.deployments["web"] == newest
    bundle = [a.deployment(version=1), a.tombstone(version=2)]
    others = verifier.receive(envelope.bundle(map(a.signed, bundle)), a.NOW)
    assert [each.reason for each in others.refused] == ["rolled-back"] * 2
    forged = envelope.bundle([a.signed(old, a.HUB)])
    assert not verifier.receive(forged, a.NOW).rollback_targets


def test_site_plan_and_its_dependencies_verify_in_one_bundle():
    verifier = new_verifier()
    documents = (a.member(N2), a.node(N2), a.voters(N1, N2), a.plan(N1, N2))
    verifier.receive(envelope.bundle([a.signed(each) for each in documents]), a.NOW)
    assert not verifier.refusals
    assert verifier.ledger.plan == documents[-1]


def test_older_trust_documents_in_a_chain_are_not_refusals():
    """The topic carries the chain for devices that are behind."""
    verifier = new_verifier()
    verifier.receive(envelope.bundle([a.signed(a.trusted(2))]), a.NOW)
    chain = envelope.bundle([a.signed(a.trusted(1)), a.signed(a.trusted(2))])
    assert not verifier.receive(chain, a.NOW).refused


def test_refuses_an_old_trust_document_on_its_own():
    verifier = new_verifier()
    verifier.receive(envelope.bundle([a.signed(a.trusted(2))]), a.NOW)
    verifier.receive(envelope.bundle([a.signed(a.trusted(1))]), a.NOW)
    assert verifier.refusals == {"trust: rolled-back": 1}


def test_ignores_an_empty_payload():
    """An empty payload is MQTT's way to clear a retained message."""
    assert not new_verifier().receive(b"", a.NOW).refused


@given(st.binary(max_size=400))
def test_refuses_arbitrary_bytes(payload):
    received = new_verifier().receive(payload, a.NOW)
    assert not received.accepted


def test_local_check_applies_only_to_new_documents():
    verifier = new_verifier()
    bundle = envelope.bundle([a.signed(a.deployment())])
    verifier.local_check = lambda _: Refused(reason="out-of-limits", problem="no")
    (refused,) = verifier.receive(bundle, a.NOW).refused
    assert (refused.kind, refused.reason) == ("deployment", "out-of-limits")
    assert "web" not in verifier.ledger.deployments
    verifier.local_check = lambda _: None
    verifier.receive(bundle, a.NOW)
    verifier.local_check = lambda _: Refused(reason="out-of-limits", problem="no")
    assert len(verifier.receive(bundle, a.NOW).known) == 1


def test_locally_rejected_revision_is_reported_as_failed():
    """All other devices accept it, so nobody else can report the reason."""
    verifier = new_verifier()
    no = Refused(reason="out-of-limits", problem="it looks")
    verifier.local_check = lambda each: no if isinstance(each, Deployment) else None
    places = (a.place("web/web.1"),)
    both = [a.signed(a.deployment()), a.signed(a.assignment(N1, replicas=places))]
    verifier.receive(envelope.bundle(both), a.NOW)
    (status,) = verifier.rejected_statuses(())
    assert (status.slot, status.state, status.reason) == ("web/web.1", "failed", "it looks")
    assert verifier.rejected_statuses([status]) == ()
