"""The results of verifying a document: accepted, already known, or rejected.

Rejections are expected, so they are values. Each has a reason code for counting.
"""

from typing import Literal

import msgspec

from edge.documents import Document

RejectReason = Literal[
    "malformed",
    "unsigned",
    "not-authorised",
    "wrong-fleet",
    "wrong-recipient",
    "wrong-kind",
    "wrong-device",
    "rolled-back",
    "conflict",
    "counter-jump",
    "expired",
    "future-dated",
    "out-of-scope",
    "revoked",
    "unknown-voucher",
    "voucher-closed",
    "voucher-used-up",
    "name-taken",
    "unknown-device",
    "wrong-member",
    "wrong-generation",
    "not-sealed-to-us",
    "re-wrapped",
    "takes-away",
    "out-of-limits",
    "missing-image",
    "not-stored",
]


class Accepted(msgspec.Struct, frozen=True, kw_only=True):
    """Verification result: the document is valid and new, but not stored yet."""

    document: Document
    digest: str
    envelope: bytes
    signers: frozenset[str]


class Known(msgspec.Struct, frozen=True, kw_only=True):
    """Verification result: the same document was accepted before.

    The caller may store it again if its file was lost.
    """

    document: Document
    digest: str
    envelope: bytes
    signers: frozenset[str] = frozenset()


class Refused(msgspec.Struct, frozen=True, kw_only=True):
    """A rejected document, with a reason code and a message."""

    reason: RejectReason
    problem: str
    kind: str = ""


Verdict = Accepted | Known | Refused


def unauthorised(problem: str) -> Refused:
    """Return the rejection of a document that lacks a required signature."""
    return Refused(reason="not-authorised", problem=problem)
