"""The kinds of stored documents, in the order in which they must be verified.

A kind comes after the kinds needed to verify it, so loading from disk and recovering
lost documents follow this table. A new kind needs a row here and a rule for its signers
(`edge.trust.operators`, `edge.trust.devices`).
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType

from msgspec import Struct

from edge.documents.orders import (
    Command,
    Control,
    Deployment,
    Integration,
    Maintenance,
    Node,
    Revocation,
    Secret,
    SecretValue,
    Session,
    SiteSettings,
    Tombstone,
    Voters,
    Voucher,
)
from edge.documents.roots import Trust
from edge.documents.shape import Document
from edge.documents.voices import (
    Assignment,
    Beacon,
    CertificateRequest,
    Member,
    Plan,
    Report,
)

ALL = 0
RESERVED = ("config", "claim", "grant")
"""Kinds reserved for future features; they are rejected until then."""


class KeptKind(Struct, frozen=True, kw_only=True):
    """The storage rules for documents whose streams share a prefix."""

    shapes: tuple[type[Document], ...]
    versions: int = 1
    """How many versions per stream the hub's database keeps, or `KEEP_ALL`."""
    is_vital: bool = False
    """Whether a device stores a second copy of its own, as part of its identity."""


KINDS: Mapping[str, KeptKind] = MappingProxyType(
    {
        # The whole chain of trust, against which everything else is verified.
        "trust": KeptKind(shapes=(Trust,), versions=ALL, is_vital=True),
        "revocation": KeptKind(shapes=(Revocation,)),
        "voucher": KeptKind(shapes=(Voucher,), versions=ALL, is_vital=True),
        "member": KeptKind(shapes=(Member,), versions=ALL, is_vital=True),
        "node": KeptKind(shapes=(Node,), is_vital=True),
        "voters": KeptKind(shapes=(Voters,)),
        "maintenance": KeptKind(shapes=(Maintenance,)),
        "site": KeptKind(shapes=(SiteSettings,)),
        # Enough for history and rollback.
        "deployment": KeptKind(shapes=(Deployment, Tombstone), versions=10),
        # An aborted rollout stays aborted, whatever commands follow.
        "control": KeptKind(shapes=(Control,), versions=10),
        "secret": KeptKind(shapes=(Secret,)),
        "assignment": KeptKind(shapes=(Assignment,)),
        "plan": KeptKind(shapes=(Plan,)),
        "beacon": KeptKind(shapes=(Beacon,)),
        "integration": KeptKind(shapes=(Integration,)),
    }
)
"""Keyed by the first segment of the stream name."""
KEPT = tuple(shape for kind in KINDS.values() for shape in kind.shapes)
"""The stored document types, which a device accepts from outside."""
SIGNED: tuple[type[Document], ...] = (
    *KEPT,
    Report,
    CertificateRequest,
    Session,
    SecretValue,
    Command,
)
"""All document types."""
_RANKS = {word: rank for rank, word in enumerate(KINDS)}


def rank(stream: str) -> int:
    """Return the position of a stream's kind in the verification order."""
    return _RANKS[stream.partition("/")[0]]


def in_order(streams: Iterable[str]) -> list[str]:
    """Sort streams so that each follows the streams needed to verify it."""
    return sorted(streams, key=lambda each: (rank(each), each))


def versions(stream: str) -> int:
    """Return how many versions of a stream the hub keeps, or `KEEP_ALL`."""
    kind = KINDS.get(stream.partition("/")[0])
    return kind.versions if kind else 1
