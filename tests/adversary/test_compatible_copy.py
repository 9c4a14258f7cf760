"""Misuse of a revision's copy for Tutti 0.2.0, by a hub or by an operator with a scope."""

import pytest
from msgspec.structs import replace

from edge.documents import Scope
from edge.documents.older_releases import compatible
from edge.model import Security, Volume
from edge.trust import Accepted, Refused, judge
from tests.support import builders as a
from tests.support.compatible import revision_with_copy

N1 = a.Device("n1")
REVISION = revision_with_copy()
COPY = compatible.embedded_copy(REVISION)


@pytest.mark.parametrize("me", [N1.id, ""], ids=["device", "hub or edgectl"])
@pytest.mark.parametrize("is_held", [False, True])
def test_a_hub_cannot_substitute_the_copy(me, is_held):
    ledger = a.ledger_of(a.enrolled(N1), me=me)
    assert isinstance(judge(COPY, ledger, a.NOW, is_held=is_held), Refused)
    verdict = judge(a.signed(REVISION), ledger, a.NOW, is_held=is_held)
    assert isinstance(verdict, Accepted)
    ledger.record(verdict)
    assert isinstance(judge(COPY, ledger, a.NOW, is_held=is_held), Refused)


@pytest.mark.parametrize(
    "changes",
    [
        {"name": "other"},
        {"version": 2},
        {"parent": ""},
        {"workloads": (a.workload(volumes=(Volume(source="/srv", target="/srv"),)),)},
    ],
)
def test_an_embedded_copy_must_match_its_revision(changes):
    other = a.signed(replace(a.decode_unverified(COPY)[0], **changes))
    data = a.signed(replace(REVISION, compatible=other.decode()))
    assert isinstance(judge(data, a.ledger_of(a.enrolled(N1)), a.NOW), Refused)


@pytest.mark.parametrize(("privileges", "expected"), [(False, Accepted), (True, Refused)])
def test_an_embedded_copy_cannot_exceed_the_scope_of_its_signer(privileges, expected):
    bob, scope = a.signing_key("bob"), Scope(name="bobs", sites=("home",))
    trust = a.trusted(operators=(a.operator(), a.operator("bob", scope=scope)))
    workload = a.workload(sites=("home",))
    revision = a.deployment(scope="bobs", workloads=(workload,))
    inner = replace(workload, security=Security(privileges=privileges))
    copy = a.signed(replace(revision, workloads=(inner,), parent=compatible.COPY_MARKER), bob)
    data = a.signed(replace(revision, compatible=copy.decode()), bob)
    assert isinstance(judge(data, a.ledger_of([a.signed(trust)]), a.NOW), expected)
