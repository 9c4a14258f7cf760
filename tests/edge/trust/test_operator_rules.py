"""Verification of documents that operators sign, and the limits of scopes."""

import pytest

from edge.documents import Scope
from edge.trust import Ledger
from tests.support import builders as a
from tests.support.verification import reason, record_accepted, sign_and_verify

N1, N2 = a.Device("n1"), a.Device("n2")
SEVEN, EIGHT = a.signing_key("seven"), a.signing_key("eight")
GONE = a.signing_key("gone")
TEAM = a.signing_key("team")
OPERATORS = (
    a.operator(),
    a.operator("seven", scope=Scope(name="seven", sites=("store-7",))),
    a.operator("eight", scope=Scope(name="eight", sites=("store-8",))),
    a.operator("team", scope=Scope(name="team", labels={"team": "a"})),
    a.operator("gone", expires_at=a.NOW - 1),
)
AT_7 = a.voucher("v7", site="store-7", labels={"team": "a"})
AT_8 = a.voucher("v8", site="store-8")


def fleet(*envelopes: bytes, **changes) -> Ledger:
    """Return a hub's ledger: five operators, n1 at store-7, n2 at store-8."""
    whole = (
        a.signed(a.trusted(operators=OPERATORS)),
        a.signed(AT_7),
        a.signed(AT_8),
        a.signed(a.member(N1, voucher="v7")),
        a.signed(a.member(N2, voucher="v8")),
        *envelopes,
    )
    return a.ledger_of(whole, **changes)


def limited(version=1, site="store-7", **changes):
    """Return a deployment that stays at one site."""
    return a.deployment("web", version, workloads=(a.workload("web", sites=(site,)),), **changes)


def node(device, version=1, **changes):
    """Return an approval of a device that came by the voucher of its site."""
    voucher = "v7" if device == N1 else "v8"
    member = a.digest(a.member(device, voucher=voucher))
    site = "store-7" if device == N1 else "store-8"
    labels = {"team": "a"} if device == N1 else {}
    return a.node(device, version, **{"member": member, "site": site, "labels": labels, **changes})


EACH = [a.deployment(), a.tombstone(), a.voucher(), a.revocation(), node(N1), a.secret("web/t", N1)]
ids = [type(each).__name__ for each in EACH]


@pytest.mark.parametrize("document", EACH, ids=ids)
def test_accepts_an_unscoped_operator(document):
    assert reason(document, fleet()) == "accepted"


@pytest.mark.parametrize("document", EACH, ids=ids)
def test_rejects_signers_that_are_not_operators(document):
    keys = (a.HUB, a.ROOT, a.JOIN, N1.sign, a.STRANGER)
    reasons = [reason(document, fleet(), key) for key in keys]
    assert reasons == ["not-authorised"] * len(keys)


@pytest.mark.parametrize("document", EACH, ids=ids)
def test_rejects_an_expired_operator(document):
    assert reason(document, fleet(), GONE) == "expired"


@pytest.mark.parametrize("document", EACH, ids=ids)
def test_rejects_a_removed_operator(document):
    ledger = record_accepted(fleet(), a.trusted(2, operators=(a.operator("seven"),)))
    assert reason(document, ledger, a.OPERATOR) == "not-authorised"


def test_the_message_says_that_the_operator_was_removed():
    ledger = record_accepted(fleet(), a.trusted(2, operators=(a.operator("seven"),)))
    refused = sign_and_verify(a.voucher("v9"), ledger, a.OPERATOR)
    assert refused.problem == "root removed the operator who signed"


@pytest.mark.parametrize("document", EACH, ids=ids)
def test_a_removed_operators_documents_stay_known_and_replay(document):
    ledger = record_accepted(fleet(), document)
    record_accepted(ledger, a.trusted(2, operators=(a.operator("seven"),)))
    assert reason(document, ledger) == "known"
    again = record_accepted(fleet(), a.trusted(2, operators=(a.operator("seven"),)))
    assert reason(document, again, now=None) == "accepted"


def test_rejects_a_document_dated_after_its_key_expired():
    """This works even on a device whose clock shows 1970."""
    late = a.deployment(issued_at=a.NOW + 400 * a.DAY)
    device = fleet(me=N1.id)
    assert reason(late, device, now=0.0) == "expired"
    assert device.floor == a.NOW


# Deployments and their names


def test_a_scope_may_deploy_within_its_limits():
    assert reason(limited(scope="seven"), fleet(), SEVEN) == "accepted"


@pytest.mark.parametrize(
    "document",
    [
        limited(site="store-8", scope="seven"),
        a.deployment(scope="seven"),
        a.deployment(workloads=(a.workload("web", sites=("store-7", "store-8")),), scope="seven"),
        a.deployment(
            workloads=(a.workload("web", sites=("store-7",)), a.workload("more")), scope="seven"
        ),
        limited(),
        limited(scope="eight"),
    ],
)
def test_a_scope_may_not_deploy_beyond_its_limits(document):
    assert reason(document, fleet(), SEVEN) == "out-of-scope"


def test_two_scopes_do_not_add_up():
    both = a.deployment(
        workloads=(a.workload("x", sites=("store-7",)), a.workload("y", sites=("store-8",))),
        scope="seven",
    )
    assert reason(both, fleet(), SEVEN, EIGHT) == "out-of-scope"


@pytest.mark.parametrize("scope", ["", "eight"])
def test_a_scope_cannot_take_over_another_scopes_deployment(scope):
    owned = limited(site="store-8", scope=scope)
    ledger = record_accepted(fleet(), owned, a.OPERATOR)
    assert reason(limited(2, scope="seven"), ledger, SEVEN) == "out-of-scope"
    assert reason(a.tombstone(scope="seven"), ledger, SEVEN) == "out-of-scope"


def test_a_deleted_deployments_name_stays_with_its_scope():
    ledger = record_accepted(fleet(), limited(site="store-8", scope="eight"), EIGHT)
    record_accepted(ledger, a.tombstone(scope="eight"), EIGHT)
    assert reason(limited(3, scope="seven"), ledger, SEVEN) == "out-of-scope"
    assert reason(limited(3, site="store-8", scope="eight"), ledger, EIGHT) == "accepted"


def test_an_unscoped_operator_may_transfer_a_deployment():
    ledger = record_accepted(fleet(), limited(scope="eight"), a.OPERATOR)
    record_accepted(ledger, limited(2, scope="seven"), a.OPERATOR)
    assert reason(limited(3, scope="seven"), ledger, SEVEN) == "accepted"


def test_a_join_file_floor_has_no_owner():
    ledger = fleet()
    ledger.heads["deployment/web"] = a.trust.Head(counter=(4,), digest="")
    assert reason(limited(4, scope="seven"), ledger, SEVEN) == "conflict"
    assert reason(limited(5, scope="seven"), ledger, SEVEN) == "accepted"


def test_a_label_scope_needs_its_label_in_require_or_every():
    ledger = fleet()
    inside = a.deployment(workloads=(a.workload(every="team=a"),), scope="team")
    outside = a.deployment(workloads=(a.workload(every="team=b"),), scope="team")
    assert reason(outside, ledger, TEAM) == "out-of-scope"
    assert reason(inside, ledger, TEAM) == "accepted"


def test_rejects_duplicate_workload_names():
    twice = a.deployment(workloads=(a.workload(), a.workload()))
    assert reason(twice, fleet()) == "malformed"


def test_at_threshold_two_both_scopes_must_cover_the_deployment():
    ledger = record_accepted(fleet(), a.trusted(2, operators=OPERATORS, operator_threshold=2))
    assert reason(a.deployment(), ledger) == "not-authorised"
    assert reason(a.deployment(), ledger, a.OPERATOR, SEVEN) == "out-of-scope"
    inside = limited(scope="seven")
    assert reason(inside, ledger, a.OPERATOR, SEVEN) == "accepted"
    assert reason(inside, ledger, EIGHT, SEVEN) == "out-of-scope"


# Devices


def test_a_scope_may_approve_its_own_devices():
    assert reason(node(N1, scope="seven"), fleet(), SEVEN) == "accepted"
    assert reason(node(N1, scope="team"), fleet(), TEAM) == "accepted"


@pytest.mark.parametrize(
    "document",
    [
        node(N2, site="store-7", scope="seven"),
        node(N1, site="store-8", scope="seven"),
        node(N2, scope="seven"),
        node(N1),
        node(N1, scope="eight"),
    ],
)
def test_a_scope_cannot_move_a_device_in_or_out(document):
    assert reason(document, fleet(), SEVEN) == "out-of-scope"


def test_a_scope_loses_a_device_that_was_moved_away():
    ledger = record_accepted(fleet(), node(N1, site="store-8"))
    assert reason(node(N1, 2, scope="seven"), ledger, SEVEN) == "out-of-scope"


def test_a_label_scope_cannot_add_its_label_to_another_device():
    foreign = node(N2, labels={"team": "a"}, scope="team")
    assert reason(foreign, fleet(), TEAM) == "out-of-scope"


def test_rejects_an_approval_of_an_unknown_device():
    ghost = a.node(a.Device("ghost"))
    assert reason(ghost, fleet()) == "unknown-device"
    assert (
        reason(a.node(a.Device("ghost"), scope="seven", site="store-7"), fleet(), SEVEN)
        == "out-of-scope"
    )


@pytest.mark.parametrize("changes", [{"member": a.INDEX}, {"name": "n9"}])
def test_an_approval_must_match_the_members_digest_and_name(changes):
    assert reason(node(N1, **changes), fleet()) == "wrong-member"


def test_an_approval_stays_known_after_a_member_update():
    ledger = record_accepted(fleet(), node(N1))
    record_accepted(ledger, a.member(N1, 2, voucher="v7"))
    assert reason(node(N1), ledger) == "known"
    restarted = record_accepted(fleet(), a.member(N1, 2, voucher="v7"))
    assert reason(node(N1), restarted, now=None) == "accepted"


def test_a_device_accepts_approvals_only_for_known_members():
    device = fleet(me=N1.id)
    assert reason(node(N1), device) == "accepted"
    assert reason(node(N2), device) == "accepted"
    stranger = a.Device("n3")
    assert reason(node(stranger, site="store-7"), device) == "unknown-device"
    assert reason(node(N2, member=a.INDEX), device) == "wrong-member"


def test_a_device_checks_only_the_new_state_of_a_neighbours_approval():
    """It may have missed that an unscoped operator moved the neighbour."""
    moved = node(N2, 2, site="store-7", scope="seven")
    assert reason(moved, fleet(me=N1.id), SEVEN) == "accepted"
    assert reason(moved, fleet(me=N2.id), SEVEN) == "out-of-scope"
    assert reason(moved, fleet(), SEVEN) == "out-of-scope"
    assert reason(node(N2, scope="seven"), fleet(me=N1.id), SEVEN) == "out-of-scope"


def test_a_neighbours_approval_may_name_an_earlier_member_version():
    ledger = record_accepted(fleet(me=N1.id), a.member(N2, 2, voucher="v8"))
    assert reason(node(N2), ledger) == "accepted"


# Voters


def at_7(*devices, version=1, **changes):
    """Return the voters of store-7."""
    return a.voters(*devices, version=version, site="store-7", **changes)


def test_only_the_deployments_scope_controls_its_rollout():
    ledger = fleet(a.signed(limited(scope="seven"), SEVEN))
    control = a.control(scope="seven")
    assert reason(control, ledger, SEVEN) == "accepted"
    assert reason(a.control(scope="eight"), ledger, EIGHT) == "out-of-scope"
    assert reason(control, ledger, a.HUB) == "not-authorised"


def test_a_scope_may_set_the_voters_of_its_sites():
    mine = at_7(N1, scope="seven")
    assert reason(mine, fleet(), SEVEN) == "accepted"
    assert reason(mine, fleet(), EIGHT) == "out-of-scope"
    assert reason(at_7(N1), fleet(), SEVEN) == "out-of-scope"
    assert reason(at_7(N1, scope="team"), fleet(), TEAM) == "out-of-scope"


def test_a_scope_may_set_maintenance_for_its_sites():
    mine = a.maintenance(site="store-7", scope="seven")
    assert reason(mine, fleet(), SEVEN) == "accepted"
    assert reason(mine, fleet(), EIGHT) == "out-of-scope"
    assert reason(a.maintenance(site="store-7"), fleet(), SEVEN) == "out-of-scope"
    quiet = record_accepted(fleet(), a.maintenance()).quiet
    assert (quiet(a.NOW), quiet(a.NOW + 7200)) == ({"home": a.NOW + 7200}, {})


def test_one_voter_may_change_per_version():
    """So that the majorities of consecutive versions overlap."""
    ledger = record_accepted(fleet(), at_7(N1, N2))
    third = a.Device("n3")
    assert reason(at_7(N1, N2, third, version=2), ledger) == "accepted"
    assert reason(at_7(N1, version=2), ledger) == "accepted"
    assert reason(at_7(N2, N1, version=2), ledger) == "accepted"
    assert reason(at_7(N1, third, version=2), ledger) == "out-of-limits"
    assert reason(at_7(N1, N1, version=2), ledger) == "malformed"


def test_each_missed_version_allows_one_more_voter_change():
    """Otherwise a device that was offline could never catch up."""
    ledger = record_accepted(fleet(), at_7(N1, N2))
    third, fourth = a.Device("n3"), a.Device("n4")
    assert reason(at_7(N1, third, version=3), ledger) == "accepted"
    assert reason(at_7(third, fourth, version=3), ledger) == "out-of-limits"
    assert reason(at_7(third, fourth, version=5), ledger) == "accepted"


def test_a_device_accepts_only_its_sites_voters_except_on_replay():
    assert reason(at_7(N1), fleet(me=N1.id)) == "accepted"
    elsewhere = fleet(me=N2.id)
    assert reason(at_7(N1), elsewhere) == "wrong-recipient"
    assert reason(at_7(N1), elsewhere, now=None) == "accepted"


def test_a_lost_voter_list_is_replaced_by_any_later_version():
    ledger = fleet()
    head = a.trust.Head(counter=(2,), digest=a.digest(at_7(N1, version=2)))
    ledger.heads["voters/store-7"] = head
    assert ledger.is_hidden("voters/store-7")
    assert reason(at_7(N1, version=2), ledger) == "known"
    assert reason(at_7(N2, version=1), ledger) == "rolled-back"
    assert reason(at_7(N1, N2, version=3), ledger) == "accepted"


@pytest.mark.parametrize("label", [("fact.arch", "arm64"), ("", "x"), ("a", "x\ny"), ("A", "b")])
def test_rejects_invalid_and_fact_labels(label):
    labels = dict([label])
    assert reason(node(N1, labels=labels), fleet()) == "malformed"
    assert reason(a.voucher(labels=labels), fleet()) == "malformed"


# Vouchers


def test_a_scope_may_create_vouchers_only_within_its_limits():
    ledger = fleet()
    for beyond in (
        a.voucher(site="store-8", scope="seven"),
        a.voucher(site="store-7"),
        a.voucher(site="store-7", scope="eight"),
    ):
        assert reason(beyond, ledger, SEVEN) == "out-of-scope"
    assert reason(a.voucher(scope="team"), ledger, TEAM) == "out-of-scope"
    inside = a.voucher(site="store-7", scope="seven")
    assert reason(inside, ledger, SEVEN) == "accepted"
    labelled = a.voucher("v2", labels={"team": "a"}, scope="team")
    assert reason(labelled, ledger, TEAM) == "accepted"


def test_rejects_a_voucher_with_an_empty_window():
    assert reason(a.voucher(opens_at=5.0, closes_at=5.0), fleet()) == "malformed"


def test_a_voucher_never_changes():
    ledger = record_accepted(fleet(), a.voucher())
    assert reason(a.voucher(uses=9), ledger) == "conflict"


# Revocations


def test_only_an_unscoped_operator_may_revoke():
    assert reason(a.revocation(), fleet(), SEVEN) == "out-of-scope"


@pytest.mark.parametrize(
    "later", [{}, {"devices": ("d-2",)}, {"devices": ("d-1",)}, {"vouchers": ("v1",)}]
)
def test_a_revocation_may_not_drop_entries(later):
    ledger = record_accepted(fleet(), a.revocation(devices=("d-1",), vouchers=("v1",)))
    assert reason(a.revocation(2, **later), ledger) == "rolled-back"


def test_a_revocation_may_add_entries():
    first = a.revocation(devices=("d-1",))
    ledger = record_accepted(fleet(), a.revocation(2, devices=("d-1", "d-2"), vouchers=("v1",)))
    assert reason(first, ledger) == "rolled-back"
    more = a.revocation(3, devices=("d-1", "d-2", "d-3"), vouchers=("v1",))
    assert reason(more, ledger) == "accepted"


# Secrets


def secret(name="web/token", device=N1, version=1, scope=""):
    """Return a secret in the name of a scope."""
    document = a.secret(name, device, version=version)
    return a.msgspec.structs.replace(document, scope=scope)


def test_a_scope_may_seal_secrets_for_its_own_or_unknown_deployments():
    """A secret may arrive before its deployment."""
    ledger = record_accepted(fleet(), limited(scope="seven"), SEVEN)
    assert reason(secret(scope="seven"), ledger, SEVEN) == "accepted"
    assert reason(secret(scope="seven"), fleet(), SEVEN) == "accepted"


@pytest.mark.parametrize("owner", ["", "eight"])
@pytest.mark.parametrize("signed_as", ["", "seven", "eight"])
def test_a_scope_cannot_add_a_secret_to_another_scopes_deployment(owner, signed_as):
    deployment = limited(site="store-8", scope=owner)
    ledger = record_accepted(fleet(), deployment, a.OPERATOR)
    assert reason(secret(scope=signed_as), ledger, SEVEN) == "out-of-scope"


def test_a_scope_cannot_replace_another_scopes_secret():
    ledger = record_accepted(fleet(), secret(scope="eight"), EIGHT)
    assert reason(secret(version=2, scope="seven"), ledger, SEVEN) == "out-of-scope"


def test_a_device_accepts_only_its_own_secrets():
    assert reason(secret(device=N2), fleet(me=N1.id)) == "wrong-recipient"
    assert reason(secret(), fleet(me=N1.id)) == "accepted"


def test_an_out_of_scope_message_names_the_workload():
    verdict = sign_and_verify(limited(site="store-8", scope="seven"), fleet(), SEVEN)
    assert "'web'" in getattr(verdict, "problem", "")
