"""The state that the trust ledger records."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec import structs

from edge.documents import KeySet
from edge.trust import Head, Ledger
from edge.trust.ledger import root_fingerprint
from tests.support import builders as a
from tests.support.verification import record_accepted

N1, N2 = a.Device("n1"), a.Device("n2")


def enrolled_ledger(*envelopes: bytes, **changes) -> Ledger:
    """Return a ledger with n1 enrolled."""
    return a.ledger_of((*a.enrolled(N1), *envelopes), **changes)


def test_the_head_is_the_newest_document_of_a_stream():
    ledger = enrolled_ledger(a.signed(a.deployment()), a.signed(a.deployment("web", 2)))
    assert ledger.head("deployment/web") == Head(
        counter=(2,), digest=a.digest(a.deployment("web", 2))
    )
    assert ledger.head("deployment/db") is None


def test_a_tombstone_removes_a_deployment_and_keeps_its_counter():
    ledger = enrolled_ledger(a.signed(a.deployment()), a.signed(a.tombstone()))
    assert "web" not in ledger.deployments
    head = ledger.head("deployment/web")
    assert head is not None
    assert head.counter == (2,)


def test_the_owner_is_the_scope_of_the_newest_document():
    ledger = enrolled_ledger()
    ledger.heads["deployment/db"] = Head(counter=(3,), digest="")
    assert ledger.owner("deployment/web") is None
    assert ledger.owner("deployment/db") is None
    record_accepted(ledger, a.deployment())
    assert ledger.owner("deployment/web") == ""
    record_accepted(ledger, a.deployment("web", 2, scope="seven"))
    assert ledger.owner("deployment/web") == "seven"


def test_finds_members_by_name():
    member = enrolled_ledger().member_named("n1")
    assert member is not None
    assert member.member == a.member(N1)
    assert enrolled_ledger().member_named("n2") is None


def test_a_device_is_revoked_by_id_or_by_voucher():
    assert not enrolled_ledger().is_revoked(N1.id)
    ledger = record_accepted(enrolled_ledger(), a.revocation(devices=(N2.id,)))
    assert ledger.is_revoked(N2.id)
    assert not ledger.is_revoked(N1.id)
    assert record_accepted(enrolled_ledger(), a.revocation(vouchers=("v1",))).is_revoked(N1.id)


def test_voucher_uses_are_counted_per_device():
    assert record_accepted(enrolled_ledger(), a.member(N1, 2)).uses == {"v1": {N1.id}}


def test_remembers_former_operators_and_hubs():
    """Their documents must still verify on replay."""
    ledger = enrolled_ledger()
    new = a.hub_site(key=a.STRANGER.public)
    record_accepted(ledger, a.trusted(2, operators=(a.operator("new"),), hubs=(new,)))
    assert set(ledger.operators) == {a.OPERATOR.public, a.signing_key("new").public}
    assert ledger.hubs == {a.HUB.public, a.STRANGER.public}


def test_indexes_secrets_by_name_and_recipient():
    ledger = record_accepted(enrolled_ledger(), a.secret("web/token", N1, version=4))
    assert ledger.secrets == {"web/token": {N1.id: 4}}


def test_indexes_nodes_and_vouchers_by_id():
    ledger = record_accepted(
        record_accepted(enrolled_ledger(), a.node(N1)), a.node(N1, 2, scheduling="drained")
    )
    assert ledger.nodes[N1.id].scheduling == "drained"
    assert ledger.vouchers["v1"] == a.voucher()


@pytest.mark.parametrize("late", [1.0, 5.0])
def test_operator_documents_only_ever_raise_the_time_floor(late):
    ledger = record_accepted(enrolled_ledger(), a.deployment(issued_at=a.NOW + late))
    record_accepted(ledger, a.deployment("web", 2, issued_at=a.NOW - 9))
    assert ledger.floor == a.NOW + late


def test_hub_and_device_documents_do_not_move_the_time_floor():
    ledger = record_accepted(enrolled_ledger(), a.beacon(at=9e9))
    record_accepted(ledger, a.report(N1, replicas=(a.status("web/web.1", since=9e9),)))
    record_accepted(ledger, a.assignment(N1))
    assert ledger.floor == a.NOW


@given(st.lists(st.sampled_from([a.ROOT, a.HUB, a.JOIN]), min_size=1, unique=True))
def test_the_root_fingerprint_covers_keys_and_threshold(keys):
    public = tuple(each.public for each in keys)
    fingerprint = root_fingerprint(KeySet(keys=public))
    assert fingerprint == root_fingerprint(KeySet(keys=public, threshold=1))
    assert fingerprint != root_fingerprint(KeySet(keys=public, threshold=2))
    assert fingerprint != root_fingerprint(KeySet(keys=(*public, a.STRANGER.public)))


def test_a_device_keeps_its_assignment_and_the_beacon():
    device = enrolled_ledger(a.signed(a.assignment(N1)), a.signed(a.beacon()), me=N1.id)
    assert device.assignment == a.assignment(N1)
    assert device.beacon == a.beacon()


def test_a_devices_plan_follows_its_current_site():
    ledger = enrolled_ledger(me=N1.id)
    assert (ledger.site_of(N1.id), ledger.site_of("x")) == ("home", "")
    here = a.plan(N1)
    assert record_accepted(ledger, here).plan == here
    record_accepted(ledger, a.node(N1, site="vault"))
    assert ledger.plans == {"home": here}
    assert (ledger.site_of(N1.id), enrolled_ledger(me=N1.id).plan) == ("vault", None)


def test_indexes_voters_by_site():
    assert record_accepted(enrolled_ledger(), a.voters(N1)).voters == {"home": a.voters(N1)}


def test_a_ledger_without_a_device_keeps_no_assignment():
    assert enrolled_ledger(a.signed(a.assignment(N1))).assignment is None


def test_take_over_replaces_the_state_and_bumps_the_revision():
    ledger, disk = enrolled_ledger(a.signed(a.deployment())), enrolled_ledger()
    before = ledger.revision
    ledger.take_over(disk)
    assert ledger == disk
    assert ledger.revision > before, "derived values must be invalidated"


@pytest.mark.parametrize("stream", ["trust", "revocation", f"member/{N1.id}", f"node/{N1.id}"])
def test_detects_a_missing_newest_document_of_a_trust_stream(stream):
    for ledger in (
        enrolled_ledger(a.signed(a.node(N1)), a.signed(a.revocation())),
        enrolled_ledger(),
    ):
        held = ledger.head(stream)
        assert not ledger.is_hidden(stream)
        counter = (held.counter[0] + 1,) if held else (1,)
        ledger.heads[stream] = Head(counter=counter, digest=a.INDEX)
        assert ledger.is_hidden(stream)


def test_join_file_floors_and_other_streams_are_never_hidden():
    ledger = enrolled_ledger()
    ledger.heads["revocation"] = Head(counter=(9,), digest="")
    ledger.heads["deployment/web"] = Head(counter=(9,), digest=a.INDEX)
    assert not ledger.is_hidden("revocation")
    assert not ledger.is_hidden("deployment/web")
    assert not ledger.is_hidden("nothing/at-all")


def test_a_member_may_run_workloads_unless_its_token_needs_approval():
    ledger = enrolled_ledger()
    assert ledger.may_run(N1.id)
    assert not ledger.may_run(N2.id)
    (token,) = ledger.vouchers.values()
    ledger.vouchers[token.id] = structs.replace(token, approve=True)
    assert not ledger.may_run(N1.id)
    ledger.vouchers.clear()
    assert ledger.may_run(N1.id)
    ledger.nodes[N1.id] = a.node(N1)
    assert ledger.may_run(N1.id)
