"""One-line helpers that sign a document and verify it against a ledger."""

import random
from collections.abc import Iterable

from edge import trust
from edge.documents import Document
from edge.sealing import SigningKey
from edge.trust import Accepted, Ledger, Refused, Verdict
from tests.support import builders as a


def sign_and_verify(
    document: Document, ledger: Ledger, *keys: SigningKey, now: float | None = a.NOW
) -> Verdict:
    """Return the verdict on a document signed by ``keys`` or by its usual signer."""
    return trust.judge(a.signed(document, *keys), ledger, now)


def reason(document: Document, ledger: Ledger, *keys: SigningKey, now: float | None = a.NOW) -> str:
    """Return the reason for rejecting a document, or else `accepted` or `known`."""
    verdict = sign_and_verify(document, ledger, *keys, now=now)
    if isinstance(verdict, Refused):
        return verdict.reason
    return "accepted" if isinstance(verdict, Accepted) else "known"


def record_accepted(
    ledger: Ledger, document: Document, *keys: SigningKey, now: float | None = a.NOW
) -> Ledger:
    """Record a document that must be accepted, and return the ledger."""
    verdict = sign_and_verify(document, ledger, *keys, now=now)
    assert isinstance(verdict, Accepted), verdict
    ledger.record(verdict)
    return ledger


def replay_until_stable(
    ledger: Ledger, envelopes: Iterable[bytes], rng: random.Random | None = None
) -> Ledger:
    """Verify the envelopes repeatedly, shuffled by ``rng``, until the ledger stops changing."""
    everything, heads = list(envelopes), None
    while heads != ledger.heads:
        heads = dict(ledger.heads)
        if rng is not None:
            rng.shuffle(everything)
        for data in everything:
            verdict = trust.judge(data, ledger, a.NOW)
            if isinstance(verdict, Accepted):
                ledger.record(verdict)
    return ledger
