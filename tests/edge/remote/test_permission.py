"""Verification and authorisation of remote calls."""

import pytest

from edge import documents
from edge.documents import Scope
from edge.errors import TrustError
from edge.model import Security
from edge.remote import permission
from edge.remote.permission import RemoteCallTarget
from tests.support import builders as a
from tests.support.remote_commands import ALL, KEY, N1, N2, NONCE, SHOP, command, ledger

PLAIN = RemoteCallTarget(deployment="web", workload=a.workload())
OPEN = RemoteCallTarget(deployment="web", workload=a.workload(network="host"))


def verify(ledger, signer=a.OPERATOR, now=a.NOW, **changes):
    """Verify a command as n1."""
    signed = documents.sign(command(**changes), signer)
    return permission.verify_signed_command(signed, ledger, now, nonce=NONCE, key=KEY)


def test_a_verified_command_names_its_operator():
    assert verify(ledger()).operators == "operator"


@pytest.mark.parametrize(
    "changes",
    [
        {"device": N2.id},
        {"nonce": KEY},
        {"key": NONCE},
        {"fleet": "other"},
        {"signer": a.HUB},
        {"signer": a.STRANGER},
        {"signer": N1.sign},
        {"now": a.NOW + 400 * a.DAY},
        {"issued_at": a.NOW + 400 * a.DAY},
    ],
)
def test_rejects_a_wrong_recipient_call_signer_or_time(changes):
    with pytest.raises(TrustError):
        verify(ledger(), **changes)


def test_rejects_a_signed_document_that_is_not_a_command():
    with pytest.raises(TrustError, match="not a command"):
        permission.verify_signed_command(
            a.signed(a.deployment()), ledger(), a.NOW, nonce=NONCE, key=KEY
        )


def test_rejects_bytes_that_are_not_an_envelope():
    with pytest.raises(TrustError):
        permission.verify_signed_command(b"ls", ledger(), a.NOW, nonce=NONCE, key=KEY)


def test_an_unscoped_operator_may_access_everything():
    result = verify(ledger())
    for subject in (PLAIN, OPEN, None):
        permission.require_authorised(result, subject)


def test_a_scope_may_access_its_own_deployment():
    """It could deploy a workload that does the same."""
    permission.require_authorised(verify(ledger(SHOP)), PLAIN)


@pytest.mark.parametrize(
    ("scope", "owner", "subject"),
    [
        (SHOP, "bakery", PLAIN),
        (SHOP, "", PLAIN),  # an operator without a scope deployed it
        (SHOP, None, PLAIN),  # nobody did
        (SHOP, "shop", None),  # the device itself
        (SHOP, "shop", OPEN),  # a container with the device's own network
        (Scope(name="shop", sites=("shed",)), "shop", PLAIN),
        (Scope(name="shop", labels={"role": "till"}), "shop", PLAIN),
    ],
)
def test_a_scope_may_not_access_more_than_it_could_deploy(scope, owner, subject):
    with pytest.raises(TrustError) as refused:
        permission.require_authorised(verify(ledger(scope, owner)), subject)
    assert refused.value.reason == "out-of-scope"


def test_host_access_covers_privileged_containers():
    scope = Scope(name="shop", sites=("home",), host=True)
    permission.require_authorised(verify(ledger(scope)), OPEN)
    privileged = a.workload(security=Security(privileges=True))
    subject = RemoteCallTarget(deployment="web", workload=privileged)
    permission.require_authorised(verify(ledger(scope)), subject)


def test_a_call_needs_the_operator_threshold():
    """Otherwise a call would bypass the threshold for deployments."""
    result = ledger(operator_threshold=2, owner=None, also=(a.OPERATOR,))
    with pytest.raises(TrustError):
        verify(result)


@pytest.mark.parametrize("owner", ["shop", "bakery", "", None])
def test_an_unmounted_volume_belongs_to_its_deployments_scope(owner):
    left = RemoteCallTarget(deployment="web", workload=None)
    assert permission.is_authorised(verify(ledger(SHOP, owner)), left) == (owner == "shop")
    assert permission.is_authorised(verify(ledger(ALL, owner)), left)


@pytest.mark.parametrize(
    ("scope", "is_allowed"),
    [
        (ALL, True),
        (Scope(name="other", sites=("home",), host=True), True),
        (SHOP, False),
        (Scope(name="shop", sites=("away",), host=True), False),
    ],
)
def test_the_system_needs_host_access_to_this_device(scope, is_allowed):
    assert permission.is_authorised(verify(ledger(scope)), permission.HOST) == is_allowed
