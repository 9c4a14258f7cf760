"""The properties of `VerificationInput`."""

import msgspec

from edge.trust.rule_input import VerificationInput
from tests.support import builders as a


def unsigned(document, ledger=None, now: float | None = a.NOW) -> VerificationInput:
    """Return the verification input for an unsigned document."""
    return VerificationInput(
        document=document,
        digest=a.digest(document),
        signers=frozenset(),
        ledger=ledger or a.ledger_of([a.signed(a.trusted())]),
        now=now,
    )


def test_is_known_compares_the_digest_with_the_head():
    ledger = a.ledger_of([a.signed(a.trusted()), a.signed(a.deployment())])
    assert unsigned(a.deployment(), ledger).matches_newest_accepted
    assert not unsigned(a.deployment(parent=a.INDEX), ledger).matches_newest_accepted
    assert not unsigned(a.deployment("web", 2), ledger).matches_newest_accepted


def test_known_and_replayed_documents_were_accepted():
    ledger = a.ledger_of([a.signed(a.trusted()), a.signed(a.deployment())])
    assert unsigned(a.deployment(), ledger).was_accepted
    assert unsigned(a.deployment("db"), now=None).was_accepted
    assert unsigned(a.deployment("db"), now=None).is_from_storage
    assert not unsigned(a.deployment("db")).was_accepted


def test_validity_time_is_the_latest_of_clock_floor_and_signing_time():
    ledger = a.ledger_of([a.signed(a.trusted())])
    assert unsigned(a.deployment(), ledger, now=0.0).expiry_check_at == a.NOW
    assert unsigned(a.deployment(), ledger, now=a.NOW + 5).expiry_check_at == a.NOW + 5
    late = msgspec.structs.replace(a.deployment(), issued_at=a.NOW + 9)
    assert unsigned(late, ledger).expiry_check_at == a.NOW + 9


def test_a_replayed_document_has_no_validity_time():
    assert unsigned(a.deployment(), now=None).expiry_check_at is None


def test_time_never_falls_below_the_floor():
    """A board without a clock boots in 1970."""
    ledger = a.ledger_of([a.signed(a.trusted())])
    assert unsigned(a.beacon(), ledger, now=0.0).time == a.NOW
    assert unsigned(a.beacon(), ledger, now=None).time == a.NOW


def test_hub_and_device_documents_have_no_signing_time():
    assert unsigned(a.beacon(at=9e9)).issued_at == 0.0
    assert unsigned(a.report(a.Device("n1"))).issued_at == 0.0
