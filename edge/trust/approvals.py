"""Which approvals a device has, and how a change of its settings leaves them as they are.

A `Node` document approves its device unless it has the reserved label `APPROVAL_LABEL`. Hubs and
devices store only the newest document, so that label must restate the earlier approval. Its value
is one of the constants below, or the IDs of the operator keys on which the approval depends.

Readers have only the signer's statement for those keys. So a restated approval has the document's
scope, and ends when the signer or any of the named operators is removed.
"""

import hashlib

from msgspec import Struct

from edge.documents.operator_signed import APPROVAL_PENDING
from edge.trust.ledger import Ledger

NEVER_APPROVED = "none"
"""The device was never approved, but its join token lets it run workloads."""
UNVERIFIED = "unverified"
"""The device was approved once, but the signer could not verify or restate that approval."""
KEY_ID_LENGTH = 8
"""Hex digits. An ID stands for all keys that match it, so a collision grants nothing."""
KEY_IDS_MAX = 7  # what fits in a label's value


class DeviceApproval(Struct, frozen=True, kw_only=True):
    """An approval for the secrets of ``scope``, valid while all ``keys`` belong to operators."""

    keys: frozenset[str]
    scope: str

    def removed_keys(self, ledger: Ledger) -> frozenset[str]:
        operators = ledger.trust.operators if ledger.trust else ()
        return self.keys.difference(each.key for each in operators)


def newest_approval(ledger: Ledger, device: str) -> DeviceApproval | None:
    """Return the approval that a device's newest document gives or restates, even if it lapsed."""
    node = ledger.nodes.get(device)
    enrolled = ledger.members.get(device)
    if node is None or enrolled is None or node.member != enrolled.digest:
        return None
    keys = ledger.signed.get(node.stream, frozenset())
    if (mark := ledger.approval_marks.get(device)) is not None:
        ids = set(mark.split("."))
        named = {key for key in ledger.operators if _key_id(key) in ids}
        if ids != set(map(_key_id, named)):
            return None
        keys |= named
    return DeviceApproval(keys=keys, scope=node.scope) if keys else None


def known_approvals(ledger: Ledger, device: str) -> list[DeviceApproval]:
    """Return all approvals of a device's current keys, the newest first, including lapsed ones."""
    newest = newest_approval(ledger, device)
    known = [newest] if newest else []
    seen = ledger.approvals.get(device)
    if seen and seen.member == ledger.members[device].digest:
        words = reversed(seen.words)
        known += (DeviceApproval(keys=frozenset(e.signers), scope=e.scope) for e in words)
    return known


def is_never_approved(mark: str | None) -> bool:
    """Return whether a value of the reserved label says that the device was never approved."""
    return mark in {APPROVAL_PENDING, NEVER_APPROVED}


def approval_to_restate(ledger: Ledger, device: str, signer: str) -> DeviceApproval | None:
    """Return a device's widest approval, limited to what the operator key ``signer`` may sign."""
    own_scope = ledger.operators[signer].scope.name if signer in ledger.operators else ""
    candidates = [
        DeviceApproval(keys=each.keys, scope=own_scope or each.scope)
        for each in known_approvals(ledger, device)
        if not own_scope or each.scope in {"", own_scope}
    ]

    def rank(approval: DeviceApproval) -> tuple[bool, bool, int]:
        has_lapsed = bool(approval.removed_keys(ledger))
        return has_lapsed, bool(approval.scope), len(approval.keys - {signer})

    return min(candidates, key=rank, default=None)


def encode_mark(keys: frozenset[str]) -> str | None:
    """Return the label's value for an approval that depends on ``keys`` besides the signer's.

    None means that the document needs no label, because the approval is the signer's own.
    """
    if len(keys) > KEY_IDS_MAX:
        return UNVERIFIED
    return ".".join(sorted(map(_key_id, keys))) or None


def _key_id(key: str) -> str:
    return hashlib.sha256(key.encode()).hexdigest()[:KEY_ID_LENGTH]
