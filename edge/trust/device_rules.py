"""Verification rules for documents that devices and the hub sign."""

import hashlib
from collections.abc import Mapping
from functools import lru_cache
from typing import cast

from edge import sealing
from edge.documents import (
    Assignment,
    Beacon,
    CertificateRequest,
    Document,
    Member,
    Plan,
    Report,
    Revocation,
    Voucher,
)
from edge.names import ENCRYPTED_LABEL, NO_DEVICE, DeviceId
from edge.trust import authority
from edge.trust.ledger import Enrolled, Ledger
from edge.trust.rule_input import VerificationInput, VerificationRule
from edge.trust.verdict import Refused, unauthorised
from edge.util.text_utils import pluralise

READ_ONLY_CLIENT_PREFIX = "view."
"""The subject prefix of read-only certificates; no device name contains a dot."""
STORED_ENROLMENTS_MAX = 1_000
"""The most enrolment records that a device stores: ten times the size of the largest site.

Without a limit, anyone with a join token could fill the device's disk.
"""
DEVICE_ID_DIGITS = 24  # 96 bits: finding a second key for an id is infeasible


@lru_cache(maxsize=1024)
def device_id(sign_key: str) -> DeviceId:
    """Return the id of a device: the digest of its first signing key."""
    digest = hashlib.sha256(sealing.from_text(sign_key)).hexdigest()
    return DeviceId(f"d-{digest[:DEVICE_ID_DIGITS]}")


def verify_device_enrolment(context: VerificationInput) -> Refused | None:
    """Verify a device's enrolment record against its chain of signatures.

    The chain is: fleet root key → operator → join token → join key and device key.
    """
    document = cast("Member", context.document)
    ledger = context.ledger
    refused = _check_any_member(context, document)
    if refused or context.matches_newest_accepted:
        return refused
    if ledger.is_hidden("revocation"):
        problem = "the newest revocation list was seen before, but is now missing"
        return Refused(reason="rolled-back", problem=problem)
    before = ledger.members.get(document.device)
    voucher = ledger.vouchers.get(document.voucher)
    refused = (
        _check_member_update(context, before) if before else _check_new_member(context, voucher)
    )
    return refused or _weak_key(document) or _check_member_limit(ledger, document)


def _check_member_limit(ledger: Ledger, document: Member) -> Refused | None:
    """Reject an enrolment record if this device already stores the maximum number of them."""
    is_new = document.device not in ledger.members
    if not ledger.me or not is_new or len(ledger.members) < STORED_ENROLMENTS_MAX:
        return None
    problem = f"the limit of {STORED_ENROLMENTS_MAX} stored device enrolments is reached"
    return Refused(reason="out-of-limits", problem=problem)


def _check_any_member(context: VerificationInput, document: Member) -> Refused | None:
    """Apply the checks that both new and known enrolment records must pass."""
    ledger = context.ledger
    if ledger.is_revoked(document.device) and not context.is_from_storage:
        return Refused(reason="revoked", problem=f"{document.name} was revoked")
    if refused := _check_name_is_free(context, document):
        return refused
    if document.keys.sign not in context.signers:
        return unauthorised("the enrolment record is not signed by the device")
    if document.voucher not in ledger.vouchers and not context.is_from_storage:
        problem = f"no operator of this fleet signed join token {document.voucher}"
        return Refused(reason="unknown-voucher", problem=problem)
    return None


def _check_name_is_free(context: VerificationInput, document: Member) -> Refused | None:
    """Reject a device name that another device already has.

    A name is freed only when its device is revoked and a join token is issued to replace it, so a
    leaked token cannot take over a name.
    """
    ledger = context.ledger
    name = document.name
    holder = ledger.names.get(name, document.device)
    voucher = ledger.vouchers.get(document.voucher)
    is_successor = voucher is not None and voucher.replaces == name
    if holder == document.device or (is_successor and ledger.is_revoked(holder)):
        return None
    if context.is_from_storage and ledger.revocation and _is_listed(ledger.revocation, document):
        return None  # it had the name before
    problem = f"the name {name!r} belongs to device {holder}"
    advice = f"to replace it, join with a token from `edgectl node replace {name}`"
    return Refused(reason="name-taken", problem=f"{problem}; {advice}")


def _is_listed(revocation: Revocation, document: Member) -> bool:
    is_device = document.device in revocation.devices
    return is_device or document.voucher in revocation.vouchers


def _check_member_update(context: VerificationInput, before: Enrolled) -> Refused | None:
    """Reject an enrolment update that changes the device's name or join token.

    The token determines the device's site, and revoking the token must still revoke the device.
    An encrypted device cannot change its keys either, because a thief can read its signing key.
    """
    document = cast("Member", context.document)
    identity = (before.member.name, before.member.voucher)
    if (document.name, document.voucher) != identity:
        problem = "a device cannot change its name or its join token"
        return Refused(reason="wrong-member", problem=problem)
    if before.member.keys.sign not in context.signers:
        return unauthorised("the key change is not signed by the device's previous key")
    is_encrypted = ENCRYPTED_LABEL in context.ledger.labels_of(document.device)
    if is_encrypted and document.keys != before.member.keys:
        problem = "an encrypted device cannot change its keys; use `edgectl node replace`"
        return Refused(reason="wrong-member", problem=problem)
    return None


def _check_new_member(context: VerificationInput, voucher: Voucher | None) -> Refused | None:
    """Verify a device's first enrolment record.

    When stored records are reloaded, a damaged join token is tolerated.
    """
    document = cast("Member", context.document)
    if context.is_from_storage and document.version > 1:
        return None  # the earlier versions, which had the chain, were not stored
    if document.device != device_id(document.keys.sign):
        return Refused(reason="wrong-device", problem="the device id does not match its key")
    if voucher is None:
        return None
    if voucher.key not in context.signers:
        return unauthorised("the enrolment record is not signed by the join token's key")
    if context.is_from_storage:
        return None
    return _voucher_refusal(context, voucher) or _check_reserved_name(context, document)


def _check_reserved_name(context: VerificationInput, document: Member) -> Refused | None:
    """Reject a reserved name, unless the device has it from an earlier release."""
    if document.name not in NO_DEVICE or not context.ledger.counts_uses or context.is_held:
        return None
    problem = f"no device may be called {document.name!r}: brokers confuse it with the hub"
    message = f"{problem}; choose another device name with `edge-node run --name`"
    return Refused(reason="name-taken", problem=message)


def _voucher_refusal(context: VerificationInput, voucher: Voucher) -> Refused | None:
    """Reject a join token that is revoked, expired, used up or no longer authorised.

    Only revocation applies to a device that re-registers with a hub that lost its record, because
    its certificate proves that it joined in time.
    """
    ledger = context.ledger
    if ledger.revocation and voucher.id in ledger.revocation.vouchers:
        return Refused(reason="revoked", problem=f"join token {voucher.id} was revoked")
    if not ledger.counts_uses or context.is_held:
        return None
    if not voucher.opens_at <= context.time < voucher.closes_at:
        problem = "the join token is expired or not yet valid"
        return Refused(reason="voucher-closed", problem=problem)
    if not authority.are_all_signers_valid(ledger, voucher.stream, context.time):
        problem = "the join token's signer is no longer authorised: create a new one"
        return Refused(reason="voucher-closed", problem=problem)
    if len(ledger.uses.get(voucher.id, ())) >= voucher.uses:
        problem = (
            f"the join token is used up: it was limited to {pluralise(voucher.uses, 'device')}"
        )
        return Refused(reason="voucher-used-up", problem=problem)
    return None


def _weak_key(document: Member) -> Refused | None:
    """Reject weak (low-order) public keys, since anyone can decrypt data encrypted for them."""
    keys = document.keys
    if all(sealing.can_seal(each) for each in (keys.seal, keys.mesh, keys.wireguard)):
        return None
    return Refused(reason="malformed", problem="one of the device's keys is insecure")


def verify_status_report(context: VerificationInput) -> Refused | None:
    """Verify that a status report is signed by the key that its device enrolled with."""
    document = cast("Report", context.document)
    return _from_device(context, document.device, document.node)


def verify_certificate_request(context: VerificationInput) -> Refused | None:
    """Verify a request for a device's certificate renewal or for a read-only certificate.

    Even a known request is verified again, because the response is a new certificate.
    """
    document = cast("CertificateRequest", context.document)
    if not document.subject.startswith(READ_ONLY_CLIENT_PREFIX):
        device = context.ledger.names.get(document.subject, "")
        if context.ledger.is_revoked(device) and not _is_signed_by_any_member(context):
            device = ""  # a replacement that a restored hub has lost; it must send its enrolment
        return _from_device(context, device, document.subject)
    signed = authority.verified_signing_operators(context.ledger, context.signers, context.now)
    if isinstance(signed, Refused):
        return signed
    if any(authority.is_fleet_wide_scope(each.scope) for each in signed):
        return None
    problem = "only a fleet-wide operator may request a read-only certificate"
    return Refused(reason="out-of-scope", problem=problem)


def _is_signed_by_any_member(context: VerificationInput) -> bool:
    return any(each.member.keys.sign in context.signers for each in context.ledger.members.values())


def verify_replica_assignment(context: VerificationInput) -> Refused | None:
    """Verify that a replica assignment is for this device and from the current hub."""
    document = cast("Assignment", context.document)
    enrolled = context.ledger.members.get(document.device)
    is_mine = context.ledger.me in {"", document.device}
    if not is_mine or (enrolled and enrolled.member.name != document.node):
        return Refused(reason="wrong-recipient", problem=f"it is for {document.node}")
    return _from_hub(context, document.generation)


def verify_failover_plan(context: VerificationInput) -> Refused | None:
    """Verify a site's failover plan from the hub; a device accepts only its own site's."""
    document = cast("Plan", context.document)
    ledger = context.ledger
    if ledger.me and not context.was_accepted:
        site = ledger.site_of(ledger.me)
        if document.site != site:
            problem = f"the failover plan is for site {document.site}, not {site or 'this one'}"
            return Refused(reason="wrong-recipient", problem=problem)
    devices = [each.device for each in document.members]
    slots = [each.slot for each in document.slots]
    if len(set(devices)) < len(devices) or len(set(slots)) < len(slots):
        return Refused(reason="malformed", problem="the failover plan has duplicate entries")
    return _from_hub(context, document.generation)


def verify_hub_heartbeat(context: VerificationInput) -> Refused | None:
    """Verify that a hub heartbeat is signed by the current hub."""
    return _from_hub(context, cast("Beacon", context.document).generation)


def _from_hub(context: VerificationInput, generation: int) -> Refused | None:
    if not authority.is_signed_by_hub(context):
        return unauthorised("the document is not signed by a hub of this fleet")
    trusted = context.ledger.trust
    if context.was_accepted or (trusted and generation == trusted.generation):
        return None
    expected = trusted.generation if trusted else 0
    problem = f"the document is from hub generation {generation}, not the current {expected}"
    return Refused(reason="wrong-generation", problem=problem)


def _from_device(context: VerificationInput, device: str, name: str) -> Refused | None:
    enrolled = context.ledger.members.get(device)
    if enrolled is None or enrolled.member.name != name:
        return Refused(reason="unknown-device", problem=f"no member {name!r}")
    if context.ledger.is_revoked(device):
        return Refused(reason="revoked", problem=f"{name} was revoked")
    if enrolled.member.keys.sign not in context.signers:
        return unauthorised(f"the document is not signed by {name}")
    return None


RULES: Mapping[type[Document], VerificationRule] = frozendict(
    {
        Member: verify_device_enrolment,
        Report: verify_status_report,
        CertificateRequest: verify_certificate_request,
        Assignment: verify_replica_assignment,
        Plan: verify_failover_plan,
        Beacon: verify_hub_heartbeat,
    }
)
