"""Reads the weaker copy in a stored revision: the same revision, as Tutti 0.2.0 could run it.

Only revisions that `edgectl` 0.3.0 signed contain one (docs/internals/stored-state.md).
"""

from msgspec.structs import replace

from edge import envelope
from edge.documents.base import Document
from edge.documents.operator_signed import Deployment
from edge.errors import WireError

COPY_MARKER = "sha256:" + "c" * 64
"""The ``parent`` of every copy. No document has this digest."""


def is_copy(document: Document) -> bool:
    """Return whether a document is the compatible copy of a revision."""
    return isinstance(document, Deployment) and document.parent == COPY_MARKER


def embedded_copy(document: Document) -> bytes:
    """Return the signed copy that a document contains, or b""."""
    return document.compatible.encode() if isinstance(document, Deployment) else b""


def copy_digest(document: Document) -> str:
    """Return the digest of the copy that a document contains, or ""."""
    data = embedded_copy(document)
    try:
        return envelope.decode(data).digest if data else ""
    except WireError:
        return ""


def without_copy(revision: Deployment) -> Deployment:
    """Return a revision without its embedded copy, for output."""
    return replace(revision, compatible="")
