"""Rollback protection: the version of a signed document never decreases.

A newer version is accepted, and the same digest is already known. The same version with
another digest is a conflict, which only the next version resolves. Jumps are limited,
so that one document cannot exhaust the counter. The limit also applies to a reader with
no document yet, which could otherwise be led to a version that no honest document can
reach.
"""

from edge.documents import Document
from edge.trust.ledger import Head
from edge.trust.verdict import Refused, RejectReason

VERSION_JUMP_MAX = 1_000_000
"""How many versions a document may skip.

A device that was off for years catches up in one step, and 2**53 versions last for nine
billion such jumps.
"""
SEQUENCE_JUMP_MAX = 2**40
"""How far the sequence number of a hub or device may jump: 1,000 a second for 30 years.

Increasing the hub generation resets the hub's sequence numbers.
"""


def check_document_version(document: Document, digest: str, head: Head | None) -> Refused | None:
    """Return why a document's version is rejected, or None if it is new or known."""
    counter = document.counter
    held = head.counter if head else (0,) * len(counter)
    if head and counter == held:
        return None if digest == head.digest else _conflict(document)
    if head and counter < held:
        return _refuse(document, "rolled-back", f"already at {_format_counter(held)}")
    if not _is_near(counter, held):
        return _refuse(document, "counter-jump", f"too far from {_format_counter(held)}")
    return None


def _is_near(counter: tuple[int, ...], held: tuple[int, ...]) -> bool:
    """Return whether a version is within the allowed jump from the stored version.

    If a version has several numbers, the last is a sequence number, which may jump further.
    """
    caps = [VERSION_JUMP_MAX] * len(counter)
    if len(counter) > 1:
        caps[-1] = SEQUENCE_JUMP_MAX
    padded = held + (0,) * (len(counter) - len(held))  # a floor may name fewer
    steps = zip(counter, padded, caps, strict=False)
    return all(new - max(old, 0) <= cap for new, old, cap in steps)


def _format_counter(counter: tuple[int, ...]) -> str:
    return ".".join(str(number) for number in counter)


def _conflict(document: Document) -> Refused:
    problem = f"{document.stream} {_format_counter(document.counter)} already exists"
    advice = "sign the next version of the document to resolve this"
    return Refused(reason="conflict", problem=f"{problem} with different content; {advice}")


def _refuse(document: Document, reason: RejectReason, detail: str) -> Refused:
    number = _format_counter(document.counter)
    return Refused(reason=reason, problem=f"cannot accept {document.stream} {number}: {detail}")
