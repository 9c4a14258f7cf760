"""Verification of documents that devices and the hub sign."""

import msgspec
import pytest

from edge import sealing
from edge.documents import Scope
from edge.encryption.labels import encryption_labels
from edge.trust import Accepted, Ledger, judge, withheld
from edge.trust.device_rules import STORED_ENROLMENTS_MAX, device_id
from tests.support import builders as a
from tests.support.verification import reason, record_accepted

N1, N2 = a.Device("n1"), a.Device("n2")
OTHER_HUB = a.signing_key("other hub")


def fleet(*devices: a.Device, **changes) -> Ledger:
    """Return a ledger with trust, voucher v1 (site home) and members."""
    return a.ledger_of(a.enrolled(*devices), **changes)


def keys(device: a.Device, **changes):
    """Return a device's public keys with some exchanged."""
    return msgspec.structs.replace(device.keys, **changes)


def test_a_device_id_is_derived_from_its_key():
    assert device_id(N1.sign.public) == N1.id != N2.id
    assert N1.id.startswith("d-")
    assert len(N1.id) == 26


# Joining


def test_accepts_a_member_with_a_complete_chain():
    assert reason(a.member(N1), fleet()) == "accepted"


@pytest.mark.parametrize(
    "signers", [(a.JOIN,), (N1.sign,), (a.HUB, N1.sign), (a.OPERATOR, N1.sign), (a.JOIN, N2.sign)]
)
def test_rejects_a_member_without_join_key_and_device_signatures(signers):
    assert reason(a.member(N1), fleet(), *signers) == "not-authorised"


def test_rejects_a_member_with_an_unknown_voucher():
    stray = a.member(N1, voucher="v2")
    assert reason(stray, fleet()) == "unknown-voucher"


def test_rejects_a_known_member_whose_voucher_is_withheld():
    """Withholding the voucher would hide its site, labels and time window."""
    ledger = record_accepted(a.empty_ledger(), a.trusted())
    head = a.trust.Head(counter=(1,), digest=a.digest(a.member(N1)))
    ledger.heads[f"member/{N1.id}"] = head
    assert reason(a.member(N1), ledger) == "unknown-voucher"


def test_replays_a_member_whose_voucher_was_lost():
    """A device that loses one file must keep its name."""
    ledger = record_accepted(a.empty_ledger(me=N1.id), a.trusted())
    assert reason(a.member(N1), ledger, now=None) == "accepted"
    other = msgspec.structs.replace(a.member(N1), device=N2.id)
    assert reason(other, ledger, now=None) == "wrong-device"


def test_a_join_key_is_valid_only_for_its_own_voucher():
    ledger = record_accepted(fleet(), a.voucher("v2", site="vault"))
    assert reason(a.member(N1, voucher="v2"), ledger, a.JOIN, N1.sign) == "not-authorised"


def test_rejects_an_id_that_does_not_match_the_key():
    """Otherwise a stolen join key could take over any device's streams."""
    taken = msgspec.structs.replace(a.member(N1), device=N2.id)
    assert reason(taken, fleet()) == "wrong-device"


def test_rejects_a_name_that_is_taken():
    hijack = a.member(N2, name="n1")
    assert reason(hijack, fleet(N1), a.JOIN, N2.sign) == "name-taken"


def test_the_hub_rejects_a_new_device_named_hub():
    """The first release's devices do not reject that name themselves."""
    refused = judge(a.signed(a.member(a.Device("hub"))), fleet(), a.NOW)
    assert refused.reason == "name-taken"
    assert "no device may be called 'hub'" in refused.problem


def test_an_existing_device_named_hub_stays_a_member():
    """After a restart, with new keys, at a restored hub, and for its neighbours."""
    device = a.Device("hub")
    ledger = record_accepted(fleet(), a.member(device), now=None)
    assert reason(a.member(device), ledger) == "known"
    assert reason(a.member(device, 2), ledger) == "accepted"
    held = judge(a.signed(a.member(device)), fleet(), a.NOW, is_held=True)
    assert isinstance(held, Accepted)
    assert reason(a.member(device), fleet(counts_uses=False)) == "accepted"


def test_a_revoked_devices_name_stays_taken():
    """The holder of a leaked token must not inherit it, even after a hub restart."""
    revoked = a.revocation(devices=(N1.id,))
    live = record_accepted(fleet(N1), revoked)
    restarted = record_accepted(record_accepted(fleet(), revoked), a.member(N1), now=None)
    for ledger in (live, restarted):
        assert reason(a.member(N2, name="n1"), ledger, a.JOIN, N2.sign) == "name-taken"


@pytest.mark.parametrize("use", ["seal", "mesh", "wireguard"])
def test_rejects_a_low_order_encryption_key(use):
    """Anyone could decrypt what is sealed to it."""
    weak = keys(N1, **{use: sealing.to_text(b"\x01" + bytes(31))})
    assert reason(a.member(N1, keys=weak), fleet()) == "malformed"


@pytest.mark.parametrize("now", [a.NOW - 2 * a.DAY, a.NOW + a.DAY, a.NOW + 9 * a.DAY])
def test_the_hub_rejects_a_join_outside_the_vouchers_window(now):
    ledger = a.empty_ledger(floor=0.0)
    record_accepted(ledger, a.trusted(issued_at=0.0))
    record_accepted(ledger, a.voucher(issued_at=0.0))
    assert reason(a.member(N1), ledger, now=now) == "voucher-closed"
    assert reason(a.member(N1), ledger, now=a.NOW) == "accepted"


def test_only_the_hub_checks_the_vouchers_window():
    """A peer or edgectl may first see the member years later."""
    peer = fleet(counts_uses=False)
    assert reason(a.member(N1), peer, now=a.NOW + 999 * a.DAY) == "accepted"


def test_the_vouchers_window_is_checked_against_the_time_floor():
    """A dead clock battery must not reopen an expired token."""
    ledger = record_accepted(fleet(), a.revocation(issued_at=a.NOW + a.DAY))
    assert reason(a.member(N1), ledger, now=0.0) == "voucher-closed"


def test_a_removed_operators_token_admits_no_new_devices():
    ledger = record_accepted(a.empty_ledger(), a.trusted(operators=(a.operator(), a.operator("x"))))
    record_accepted(ledger, a.voucher(), a.signing_key("x"))
    record_accepted(ledger, a.member(N1))
    record_accepted(ledger, a.trusted(2))
    assert reason(a.member(N2), ledger) == "voucher-closed"
    assert reason(a.member(N1), ledger) == "known"
    assert reason(a.member(N1, 2), ledger) == "accepted"


def test_an_expired_operators_token_works_again_after_renewal():
    ledger = record_accepted(a.empty_ledger(), a.trusted())
    record_accepted(ledger, a.voucher(closes_at=a.NOW + 900 * a.DAY))
    later = a.NOW + 400 * a.DAY
    assert reason(a.member(N1), ledger, now=later) == "voucher-closed"
    renewed = a.operator(expires_at=a.NOW + 800 * a.DAY)
    record_accepted(ledger, a.trusted(2, operators=(renewed,)))
    assert reason(a.member(N1), ledger, now=later) == "accepted"


def used_up() -> Ledger:
    """Return a hub's ledger after a voucher for one device let n1 in."""
    ledger = record_accepted(record_accepted(a.empty_ledger(), a.trusted()), a.voucher(uses=1))
    return record_accepted(ledger, a.member(N1))


def test_a_token_admits_a_limited_number_of_devices():
    assert reason(a.member(N2), used_up()) == "voucher-used-up"
    assert reason(a.member(N1), used_up()) == "known"
    assert reason(a.member(N1, 2), used_up()) == "accepted"


def test_revoking_a_device_does_not_refund_a_use():
    ledger = record_accepted(record_accepted(a.empty_ledger(), a.trusted()), a.voucher(uses=1))
    record_accepted(ledger, a.revocation(devices=(N1.id,)))
    record_accepted(ledger, a.member(N1), now=None)
    assert reason(a.member(N2), ledger) == "voucher-used-up"


# Key rotation


def test_key_rotation_needs_the_old_and_the_new_key():
    new = a.signing_key("new n1")
    rotated = a.member(N1, 2, keys=keys(N1, sign=new.public))
    ledger = fleet(N1)
    assert reason(rotated, ledger, new) == "not-authorised"
    assert reason(rotated, ledger, N1.sign) == "not-authorised"
    assert reason(rotated, ledger, N1.sign, new) == "accepted"


@pytest.mark.parametrize("use", ["seal", "wireguard", "mesh"])
def test_the_plain_signing_key_cannot_replace_an_encrypted_devices_keys(use):
    changed = keys(N1, **{use: a.opening_key("thief").public})
    for labels, verdict in (({}, "accepted"), (encryption_labels(), "wrong-member")):
        ledger = record_accepted(fleet(), a.voucher("v2", labels=labels))
        record_accepted(ledger, a.member(N1, voucher="v2"), a.signing_key("join v2"), N1.sign)
        assert reason(a.member(N1, 2, voucher="v2", keys=changed), ledger, N1.sign) == verdict


def test_the_join_key_cannot_rotate_a_devices_keys():
    thief = a.signing_key("thief")
    stolen = a.member(N1, 2, keys=keys(N1, sign=thief.public))
    assert reason(stolen, fleet(N1), a.JOIN, thief) == "not-authorised"


def test_a_rotated_member_is_known_and_replays():
    new = a.signing_key("new n1")
    rotated = a.member(N1, 2, keys=keys(N1, sign=new.public))
    ledger = record_accepted(fleet(N1), rotated, N1.sign, new)
    assert reason(rotated, ledger, N1.sign, new) == "known"
    assert (
        reason(rotated, record_accepted(fleet(), a.revocation()), N1.sign, new, now=None)
        == "accepted"
    )


def test_a_rotated_member_needs_its_earlier_version():
    new = a.signing_key("new n1")
    rotated = a.member(N1, 2, keys=keys(N1, sign=new.public))
    assert reason(rotated, fleet(), N1.sign, new, a.JOIN) == "wrong-device"


def test_a_device_cannot_change_its_name():
    assert reason(a.member(N1, 2, name="n9"), fleet(N1), N1.sign) == "wrong-member"


def test_a_device_cannot_change_its_voucher():
    """The voucher gave it its site, and revoking the voucher must still affect it."""
    ledger = record_accepted(fleet(N1), a.voucher("v2", site="vault"))
    moved = a.member(N1, 2, voucher="v2")
    assert reason(moved, ledger, N1.sign) == "wrong-member"
    assert reason(moved, ledger, N1.sign, a.signing_key("join v2")) == "wrong-member"
    nowhere = a.member(N1, 2, voucher="nowhere")
    assert reason(nowhere, ledger, N1.sign) == "unknown-voucher"


# Revocation


def test_rejects_all_documents_of_a_revoked_device():
    ledger = record_accepted(fleet(N1), a.report(N1))
    record_accepted(ledger, a.certificate_request(N1))
    record_accepted(ledger, a.revocation(devices=(N1.id,)))
    for document in (
        a.member(N1),
        a.member(N1, 2),
        a.report(N1),
        a.report(N1, 2),
        a.certificate_request(N1),
        a.certificate_request(N1, 2),
    ):
        assert reason(document, ledger) == "revoked"


def test_revoking_a_voucher_revokes_its_devices():
    ledger = record_accepted(fleet(N1), a.revocation(vouchers=("v1",)))
    assert reason(a.report(N1), ledger) == "revoked"
    assert reason(a.member(N2), ledger) == "revoked"


def test_no_device_joins_while_the_newest_revocation_is_missing():
    ledger = fleet(N1)
    ledger.heads["revocation"] = a.trust.Head(counter=(1,), digest=a.INDEX)
    assert reason(a.member(N1, 2), ledger) == "rolled-back"
    assert reason(a.member(N2), ledger) == "rolled-back"
    assert reason(a.member(N1), ledger) == "known"


def test_a_revocation_does_not_affect_other_devices():
    ledger = record_accepted(fleet(N1, N2), a.revocation(devices=(N1.id,)))
    assert reason(a.report(N2), ledger) == "accepted"


# Reports and certificates


@pytest.mark.parametrize("key", [N2.sign, a.HUB, a.OPERATOR, a.JOIN])
def test_only_the_device_may_sign_its_reports_and_certificate_requests(key):
    ledger = fleet(N1, N2)
    assert reason(a.report(N1), ledger, key) == "not-authorised"
    assert reason(a.certificate_request(N1), ledger, key) == "not-authorised"


def test_a_device_cannot_report_as_another():
    ledger = fleet(N1, N2)
    as_n1 = a.report(N2, node="n1")
    assert reason(as_n1, ledger, N2.sign) == "unknown-device"
    stolen = msgspec.structs.replace(a.report(N2), device=N1.id)
    assert reason(stolen, ledger, N2.sign) == "unknown-device"


def test_rejects_documents_of_an_unknown_device():
    assert reason(a.report(N1), fleet()) == "unknown-device"
    assert reason(a.certificate_request(N1), fleet()) == "unknown-device"


def viewer(serial=1):
    """Return a request for a dashboard's certificate."""
    return msgspec.structs.replace(a.certificate_request(N1, serial), subject="view.wall")


def test_a_viewer_certificate_needs_an_unscoped_operator():
    seven = a.operator("seven", scope=Scope(name="seven", sites=("home",)))
    ledger = record_accepted(fleet(N1), a.trusted(2, operators=(a.operator(), seven)))
    assert reason(viewer(), ledger, N1.sign) == "not-authorised"
    assert reason(viewer(), ledger, a.signing_key("seven")) == "out-of-scope"
    assert reason(viewer(), ledger, a.OPERATOR) == "accepted"


def test_a_known_viewer_request_is_verified_again():
    """The response to it is a new certificate."""
    ledger = record_accepted(fleet(N1), viewer(), a.OPERATOR)
    assert reason(viewer(), ledger, a.OPERATOR) == "known"
    record_accepted(ledger, a.trusted(2, operators=(a.operator("new"),)))
    assert reason(viewer(), ledger, a.OPERATOR) == "not-authorised"


# The hub


def test_accepts_assignments_and_beacons_from_the_hub():
    assert reason(a.assignment(N1), fleet(N1)) == "accepted"
    assert reason(a.beacon(), fleet(N1)) == "accepted"


@pytest.mark.parametrize("key", [a.OPERATOR, a.ROOT, N1.sign, OTHER_HUB])
def test_rejects_assignments_and_beacons_from_other_signers(key):
    assert reason(a.assignment(N1), fleet(N1), key) == "not-authorised"
    assert reason(a.beacon(), fleet(N1), key) == "not-authorised"


def test_a_device_accepts_only_its_own_assignment():
    device = fleet(N1, N2, me=N1.id)
    assert reason(a.assignment(N2), device) == "wrong-recipient"
    assert reason(a.assignment(N1, node="n2"), device) == "wrong-recipient"
    assert reason(a.assignment(N1), device) == "accepted"


@pytest.mark.parametrize("generation", [1, 3])
def test_rejects_a_hub_generation_other_than_roots(generation):
    """For example a hub restored from a backup, or one that promotes itself."""
    ledger = record_accepted(fleet(N1), a.trusted(2, generation=2))
    assert reason(a.assignment(N1, generation=generation), ledger) == "wrong-generation"
    assert reason(a.beacon(generation=generation), ledger) == "wrong-generation"
    assert reason(a.assignment(N1, generation=2), ledger) == "accepted"


def test_a_former_hubs_assignment_survives_a_restart():
    """Power may fail between the new trust document and the new hub's first assignment."""
    new_hub = a.trusted(2, generation=2, hubs=(a.hub_site(key=OTHER_HUB.public),))
    ledger = record_accepted(record_accepted(fleet(N1, me=N1.id), a.assignment(N1)), new_hub)
    assert reason(a.assignment(N1), ledger) == "known"
    assert reason(a.assignment(N1, 2), ledger) == "not-authorised"
    restarted = record_accepted(fleet(N1, me=N1.id), new_hub)
    assert reason(a.assignment(N1), restarted, now=None) == "accepted"
    assert reason(a.assignment(N1), restarted, a.STRANGER, now=None) == "not-authorised"


@pytest.mark.parametrize("key", [a.OPERATOR, a.ROOT, N1.sign, OTHER_HUB])
def test_only_the_hub_may_sign_a_plan(key):
    assert reason(a.plan(N1), fleet(N1), key) == "not-authorised"


def test_a_device_accepts_only_its_sites_plan_except_on_replay():
    device = fleet(N1, me=N1.id)
    away = a.plan(N1, site="vault")
    assert reason(a.plan(N1), device) == "accepted"
    assert reason(away, device) == "wrong-recipient"
    assert reason(away, device, now=None) == "accepted"
    assert reason(away, fleet(N1)) == "accepted"


def test_a_plan_needs_roots_generation_and_a_newer_counter():
    ledger = record_accepted(fleet(N1), a.plan(N1, seq=2))
    assert reason(a.plan(N1, seq=3, generation=2), ledger) == "wrong-generation"
    assert reason(a.plan(N1, seq=1), ledger) == "rolled-back"
    assert reason(a.plan(seq=2), ledger) == "conflict"
    assert reason(a.plan(N1, seq=3), ledger) == "accepted"


def test_rejects_a_plan_with_a_duplicate_device_or_slot():
    slot = a.plan_slot("web/web.1", N1)
    again = a.plan_slot("web/web.1", N2)
    assert reason(a.plan(N1, N1), fleet(N1)) == "malformed"
    assert reason(a.plan(N1, slots=(slot, again)), fleet(N1)) == "malformed"


def test_a_device_verifies_its_neighbours_like_the_hub():
    device = fleet(N1, me=N1.id)
    assert reason(a.member(N2), device) == "accepted"
    assert reason(a.member(N2), device, a.JOIN) == "not-authorised"
    assert reason(a.member(N2, name="n1"), device, a.JOIN, N2.sign) == "name-taken"
    out = record_accepted(device, a.revocation(devices=(N2.id,)))
    assert reason(a.member(N2), out) == "revoked"


def test_a_device_stores_a_limited_number_of_members():
    """Otherwise anyone with a join key could fill its disk."""
    device = fleet(N1, me=N1.id)
    crowd = {f"d-{n}": device.members[N1.id] for n in range(STORED_ENROLMENTS_MAX)}
    device.members.update(crowd)
    assert reason(a.member(N2), device) == "out-of-limits"
    assert reason(a.member(N1, 2), device) == "accepted"


def test_the_hub_threshold_counts_distinct_keys():
    hubs = (a.hub_site(), a.hub_site(key=OTHER_HUB.public))
    ledger = record_accepted(fleet(N1), a.trusted(2, hubs=hubs, hub_threshold=2))
    assert reason(a.beacon(), ledger, a.HUB, a.HUB) == "not-authorised"
    assert reason(a.beacon(), ledger, a.HUB, OTHER_HUB) == "accepted"


def test_rejects_hub_documents_before_the_first_trust_document():
    assert reason(a.beacon(), a.empty_ledger()) == "not-authorised"


def test_the_hubs_clock_does_not_move_the_time_floor():
    ledger = record_accepted(fleet(N1), a.beacon(at=4.1e9))
    assert ledger.floor == a.NOW


def test_an_unapproved_member_gets_no_secrets():
    refused = withheld(fleet(N1), "web/token", N1.id)
    assert refused is not None
    assert refused.reason == "wrong-member"


SPARE = a.Device("spare")
SUCCESSION = a.voucher("v2", replaces="n1")


def test_a_successor_may_take_a_revoked_devices_name():
    ledger = record_accepted(fleet(N1), SUCCESSION)
    successor = a.successor(SPARE, "n1", "v2")
    refused = judge(successor, ledger, a.NOW)
    assert refused.reason == "name-taken"
    assert "`edgectl node replace n1`" in refused.problem
    record_accepted(ledger, a.revocation(devices=(N1.id,)))
    ledger.record(judge(successor, ledger, a.NOW))
    assert ledger.names["n1"] == SPARE.id


@pytest.mark.parametrize("turned", [False, True])
def test_the_successor_has_the_name_in_any_replay_order(turned):
    """Documents are read from disk in the order of their file names."""
    members = [a.signed(a.member(N1)), a.successor(SPARE, "n1", "v2")]
    gone = a.signed(a.revocation(devices=(N1.id,)))
    ledger = record_accepted(fleet(), SUCCESSION)
    for data in (gone, *(members[::-1] if turned else members)):
        verdict = judge(data, ledger, None)
        assert isinstance(verdict, Accepted)
        ledger.record(verdict)
    assert ledger.names["n1"] == SPARE.id
