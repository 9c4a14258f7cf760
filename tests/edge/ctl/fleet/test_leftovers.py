"""What stays of an operator whom root removed."""

from edge import trust
from edge.ctl.fleet import leftovers
from edge.documents import Scope
from edge.model import Volume
from tests.support import builders as a

N1, N2 = a.Device("n1"), a.Device("n2")
ANNA = a.signing_key("anna")


def fleet(*more):
    """Return what is known when anna made a token, approved n1 and deployed."""
    both = (a.operator(), a.operator("anna"))
    said = (
        a.signed(a.trusted(operators=both)),
        a.signed(a.voucher(), ANNA),
        a.signed(a.member(N1)),
        a.signed(a.member(N2)),
        a.signed(a.node(N1), ANNA),
        a.signed(a.node(N2), ANNA),
        a.signed(a.deployment("web"), ANNA),
        a.signed(a.deployment("api")),
    )
    return a.ledger_of((*said, *more))


def test_all_that_a_key_signed_is_named():
    """With the command that ends it."""
    found = leftovers.signed_by(fleet(), ANNA.public)
    assert found.tokens == {"v1": ("n1", "n2")}
    assert (found.approvals, found.deployments) == (("n1", "n2"), ("web",))
    assert any("edgectl token revoke v1" in line for line in found.lines())


def test_what_others_said_since_is_theirs():
    """An approval, and the next version of a deployment."""
    ledger = fleet(a.signed(a.node(N1, 2)), a.signed(a.deployment("web", 2)))
    found = leftovers.signed_by(ledger, ANNA.public)
    assert (found.approvals, found.deployments) == (("n2",), ())


def test_what_was_revoked_is_over():
    """And its devices with it."""
    ledger = fleet(a.signed(a.revocation(vouchers=("v1",))))
    found = leftovers.signed_by(ledger, ANNA.public)
    assert (found.tokens, found.approvals) == ({}, ())


BOB = a.signing_key("bob")
SCOPE = Scope(name="bobs", sites=("home",))


def reaching(name: str, source: str):
    """Return a deployment that mounts a folder of the device."""
    volumes = (Volume(source=source, target="/look"),)
    workload = a.workload(name, sites=("home",), volumes=volumes)
    return a.deployment(name, workloads=(workload,), scope="bobs")


def test_what_was_allowed_once_is_named_with_its_field():
    """By who signed it: an operator without a scope may, under a scope's name too."""
    operators = (a.operator(), a.operator("bob", scope=SCOPE))
    ledger = a.ledger_of([a.signed(a.trusted(operators=operators))])
    shown = [
        a.signed(reaching("peek", "/srv"), BOB),
        a.signed(reaching("ours", "/srv")),
        a.signed(reaching("panel", "/run/podman")),
        a.signed(reaching("kept", "data"), BOB),
    ]
    for data in shown:
        ledger.record(trust.judge(data, ledger, None))
    unknown = a.signed(reaching("new", "/srv"), BOB)
    found = leftovers.deployments_beyond_scope([*shown, unknown, b"{}"], ledger)
    assert sorted(found) == ["panel", "peek"]
    assert "workload.peek.volumes asks for '/srv'" in found["peek"]
    assert "/run/podman" in found["panel"]
