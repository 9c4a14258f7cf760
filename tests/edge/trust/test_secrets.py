"""Which devices may receive a secret, and which secrets can be decrypted."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import documents, sealing
from edge.documents import Scope, SecretValue
from edge.errors import TrustError
from edge.trust import Head, doubt, open_secret, withheld
from tests.support import builders as a
from tests.support.verification import record_accepted

N1, N2 = a.Device("n1"), a.Device("n2")
NAME = "web/token"
SEVEN = a.operator("seven", scope=Scope(name="seven", sites=("home",)))
FLEET = [*a.enrolled(N1, N2), a.signed(a.trusted(2, operators=(a.operator(), SEVEN)))]


def fleet_ledger(*envelopes: bytes):
    """Return a ledger of a fleet with a scoped operator."""
    return a.ledger_of([*FLEET, *envelopes])


def wrapped(inside: bytes, device=N1, **changes):
    """Return a secret for a device around any bytes, as if an operator signed it."""
    box = sealing.to_text(sealing.seal(device.seal.public, inside))
    document = msgspec.structs.replace(a.secret(NAME, N1), box=box)
    return msgspec.structs.replace(document, **changes)


def value(**changes) -> SecretValue:
    """Return the inside of the secret for n1."""
    document = SecretValue(
        fleet="shop", name=NAME, version=1, recipient=N1.id, value=sealing.to_text(b"v")
    )
    return msgspec.structs.replace(document, **changes)


def open_error(secret, device=N1, ledger=None) -> str:
    """Return the reason a secret does not open."""
    with pytest.raises(TrustError, match=r"^cannot") as caught:
        open_secret(secret, device.seal, ledger or fleet_ledger())
    return caught.value.reason


def opens(secret, ledger) -> bool:
    """Return whether n1 gets the value."""
    return open_secret(secret, N1.seal, ledger) == b"hunter2"


@given(st.binary(max_size=300))
def test_a_sealed_secret_round_trips(content):
    assert open_secret(a.secret(NAME, N1, content), N1.seal, fleet_ledger()) == content


def test_another_device_cannot_open_a_secret():
    assert open_error(a.secret(NAME, N1), N2) == "not-sealed-to-us"


@pytest.mark.parametrize("key", [a.HUB, a.ROOT, a.STRANGER, N1.sign])
def test_rejects_content_not_signed_by_an_operator(key):
    """Anyone can create a sealed box."""
    assert open_error(wrapped(documents.sign(value(), key))) == "not-authorised"


@pytest.mark.parametrize(
    "changes", [{"recipient": N2.id}, {"name": "db/token"}, {"version": 2}, {"fleet": "other"}]
)
def test_rejects_content_for_another_recipient_name_version_or_fleet(changes):
    assert open_error(wrapped(documents.sign(value(**changes), a.OPERATOR))) == "re-wrapped"


def test_rejects_an_old_value_under_a_new_version():
    renamed = msgspec.structs.replace(a.secret(NAME, N1), version=2)
    assert open_error(renamed) == "re-wrapped"


def test_rejects_content_that_is_another_kind_of_document():
    assert open_error(wrapped(a.signed(a.deployment()))) == "re-wrapped"


@pytest.mark.parametrize(
    "inside", [b"", b"plain", b"[" * 9999, documents.sign(value(), a.OPERATOR)[:-1]]
)
def test_damaged_content_is_malformed(inside):
    assert open_error(wrapped(inside)) == "malformed"


@pytest.mark.parametrize("text", ["AB", "A", "not base64", "é"])
def test_invalid_base64_is_malformed(text):
    assert open_error(msgspec.structs.replace(a.secret(NAME, N1), box=text)) == "malformed"
    assert open_error(wrapped(documents.sign(value(value=text), a.OPERATOR))) == "malformed"


def test_a_removed_operators_secret_still_opens():
    """It was accepted when it was new; a reboot must not take it away."""
    ledger = record_accepted(fleet_ledger(), a.trusted(3, operators=(SEVEN,)))
    assert opens(a.secret(NAME, N1), ledger)


def in_scope(scope: str):
    """Return the secret in the name of a scope."""
    return msgspec.structs.replace(a.secret(NAME, N1), scope=scope)


def test_a_secret_of_another_scope_does_not_open():
    """It was accepted because it arrived before its deployment."""
    assert opens(in_scope("seven"), fleet_ledger())
    fleets = fleet_ledger(a.signed(a.deployment()))
    assert open_error(in_scope("seven"), ledger=fleets) == "out-of-scope"


def test_a_secret_of_the_deployments_scope_or_no_scope_opens():
    ledger = fleet_ledger(a.signed(a.deployment(scope="seven")))
    assert opens(in_scope("seven"), ledger)
    assert opens(in_scope(""), ledger)


def withheld_for(ledger, device=N1) -> str:
    """Return the reason a device gets no secret, "" when it may."""
    refused = withheld(ledger, NAME, device.id)
    return refused.reason if refused else ""


def test_an_approved_device_may_receive_secrets():
    assert withheld_for(fleet_ledger(a.signed(a.node(N1)))) == ""


def test_an_unapproved_member_may_not_receive_secrets():
    """A leaked join key can create members."""
    assert withheld_for(fleet_ledger()) == "wrong-member"
    assert withheld_for(fleet_ledger(), a.Device("ghost")) == "unknown-device"


def test_new_keys_need_a_new_approval():
    """Otherwise a thief could have secrets sealed to a key of their own."""
    ledger = record_accepted(fleet_ledger(a.signed(a.node(N1))), a.member(N1, 2))
    assert withheld_for(ledger) == "wrong-member"


def test_a_revoked_device_may_not_receive_secrets():
    ledger = record_accepted(fleet_ledger(a.signed(a.node(N1))), a.revocation(devices=(N1.id,)))
    assert withheld_for(ledger) == "revoked"


def test_a_scopes_approval_covers_only_its_own_secrets():
    approved = a.signed(a.node(N1, scope="seven"), a.signing_key("seven"))
    assert withheld_for(fleet_ledger(approved)) == "out-of-scope"
    assert withheld_for(fleet_ledger(approved, a.signed(a.deployment()))) == "out-of-scope"
    own = a.signed(a.deployment(scope="seven"))
    assert withheld_for(fleet_ledger(approved, own)) == ""


def test_a_scoped_approval_does_not_cancel_a_wider_one():
    seven = a.signing_key("seven")
    wide, narrow = a.node(N1), a.node(N1, 2, scope="seven", labels={"shelf": "3"})
    ledger = fleet_ledger(a.signed(wide), a.signed(narrow, seven))
    assert withheld_for(ledger) == ""


def test_an_approval_ends_when_its_operator_is_removed():
    ledger = record_accepted(fleet_ledger(a.signed(a.node(N1))), a.trusted(3, operators=(SEVEN,)))
    assert withheld_for(ledger) == "wrong-member"


@pytest.mark.parametrize(
    ("stream", "counter"),
    [("trust", 3), ("revocation", 1), (f"member/{N1.id}", 2), (f"node/{N1.id}", 2)],
)
def test_secrets_are_withheld_while_a_newest_document_is_missing(stream, counter):
    """A hub that withholds the revocation would get secrets for a stolen device."""
    ledger = fleet_ledger(a.signed(a.node(N1)))
    assert withheld_for(ledger) == ""
    ledger.heads[stream] = Head(counter=(counter,), digest=a.INDEX)
    assert withheld_for(ledger) == "rolled-back"


def test_a_join_file_floor_does_not_withhold_secrets():
    ledger = fleet_ledger(a.signed(a.node(N1)))
    ledger.heads["revocation"] = Head(counter=(7,), digest="")
    assert withheld_for(ledger) == ""


def test_doubt_does_not_require_an_approval():
    """`doubt` is checked before an approval, `withheld` after it."""
    assert doubt(fleet_ledger(), N1.id) is None
    ghost = doubt(fleet_ledger(), "d-ghost")
    assert ghost is not None
    assert ghost.reason == "unknown-device"
