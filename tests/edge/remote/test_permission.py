"""A command counts only from who may say it, for this device and this very call."""

import pytest

from edge import documents
from edge.documents import Command, Scope
from edge.errors import TrustError
from edge.model import Security
from edge.remote import permission
from edge.remote.permission import CallTarget
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
NONCE, KEY = a.opening_key("nonce").public, a.opening_key("key").public
ALL, SHOP = Scope(), Scope(name="shop", sites=("home",))
PLAIN = CallTarget(deployment="web", workload=a.workload())
OPEN = CallTarget(deployment="web", workload=a.workload(network="host"))


def ledger(scope=ALL, owner="shop", also=(), **trust):
    """Return what a device knows that runs ``web``; its operator has a scope."""
    operators = (a.operator(scope=scope), a.operator("admin"))
    admin = a.signing_key("admin")
    story = (
        a.signed(a.trusted(operators=operators, **trust)),
        a.signed(a.voucher(), admin, *also),
        a.signed(a.member(N1)),
    )
    found = a.ledger_of(story, me=N1.id)
    if owner is not None:
        deployed = a.deployment(scope=owner)
        signed = a.signed(deployed, admin)
        found.record(a.trust.judge(signed, found, a.NOW))
    return found


def command(**changes):
    """Return a command for n1."""
    said = {"fleet": a.FLEET, "device": N1.id, "nonce": NONCE, "key": KEY, "issued_at": a.NOW}
    return Command(call="exec", **{**said, **changes})


def read(ledger, signer=a.OPERATOR, now=a.NOW, **changes):
    """Return what n1 makes of a command."""
    signed = documents.sign(command(**changes), signer)
    return permission.verify_command(signed, ledger, now, nonce=NONCE, key=KEY)


def test_an_operator_is_obeyed_by_name():
    """The name is what events show."""
    assert read(ledger()).operators == "operator"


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
def test_everything_else_is_refused(changes):
    """For another device or call, by whoever is no operator, or is none any more."""
    with pytest.raises(TrustError):
        read(ledger(), **changes)


def test_other_documents_are_no_commands():
    """Though an operator signed them."""
    with pytest.raises(TrustError, match="not a command"):
        permission.verify_command(a.signed(a.deployment()), ledger(), a.NOW, nonce=NONCE, key=KEY)


def test_bytes_are_no_command():
    """Whoever sealed them."""
    with pytest.raises(TrustError):
        permission.verify_command(b"ls", ledger(), a.NOW, nonce=NONCE, key=KEY)


def test_an_operator_without_a_scope_reaches_everything():
    """The device itself included."""
    found = read(ledger())
    for subject in (PLAIN, OPEN, None):
        permission.require_authorised(found, subject)


def test_a_scope_reaches_what_it_deployed():
    """It could deploy a workload that does the same."""
    permission.require_authorised(read(ledger(SHOP)), PLAIN)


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
def test_a_scope_reaches_no_further_than_a_deployment_of_its(scope, owner, subject):
    """What root said of an operator before there were calls must not mean more now."""
    with pytest.raises(TrustError) as refused:
        permission.require_authorised(read(ledger(scope, owner)), subject)
    assert refused.value.reason == "out-of-scope"


def test_host_opens_containers_that_reach_the_device():
    """As it lets them be deployed."""
    scope = Scope(name="shop", sites=("home",), host=True)
    permission.require_authorised(read(ledger(scope)), OPEN)
    privileged = a.workload(security=Security(privileges=True))
    subject = CallTarget(deployment="web", workload=privileged)
    permission.require_authorised(read(ledger(scope)), subject)


def test_where_two_have_to_sign_one_is_not_enough():
    """Or a call would be the way around it."""
    found = ledger(operator_threshold=2, owner=None, also=(a.OPERATOR,))
    with pytest.raises(TrustError):
        read(found)


@pytest.mark.parametrize("owner", ["shop", "bakery", "", None])
def test_a_volume_without_a_workload_is_its_deployments(owner):
    """Where nobody knows whose that was, no scope reaches it."""
    left = CallTarget(deployment="web", workload=None)
    assert permission.is_authorised(read(ledger(SHOP, owner)), left) == (owner == "shop")
    assert permission.is_authorised(read(ledger(ALL, owner)), left)
