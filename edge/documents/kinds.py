"""The kinds of documents that hub and devices keep, in the order of judging.

What a document is judged by comes before it: whoever reads a disk, or asks for what was
lost, follows the table. A new kind is a row here, and a rule for whoever signs it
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
"""Kinds that come with the features that need them, and are refused until then."""


class KeptKind(Struct, frozen=True, kw_only=True):
    """The documents whose streams begin with one word."""

    shapes: tuple[type[Document], ...]
    versions: int = 1
    """So many of a stream stay in the hub's database, or `ALL`."""
    is_vital: bool = False
    """Whether a device keeps its own twice: without it nobody knows who it is."""


KINDS: Mapping[str, KeptKind] = MappingProxyType(
    {
        # The chain everything else is judged by, from its beginning.
        "trust": KeptKind(shapes=(Trust,), versions=ALL, is_vital=True),
        "revocation": KeptKind(shapes=(Revocation,)),
        "voucher": KeptKind(shapes=(Voucher,), versions=ALL, is_vital=True),
        "member": KeptKind(shapes=(Member,), versions=ALL, is_vital=True),
        "node": KeptKind(shapes=(Node,), is_vital=True),
        "voters": KeptKind(shapes=(Voters,)),
        "maintenance": KeptKind(shapes=(Maintenance,)),
        "site": KeptKind(shapes=(SiteSettings,)),
        # Enough to look back and to undo.
        "deployment": KeptKind(shapes=(Deployment, Tombstone), versions=10),
        # What an operator aborted stays aborted, whatever was said after it.
        "control": KeptKind(shapes=(Control,), versions=10),
        "secret": KeptKind(shapes=(Secret,)),
        "assignment": KeptKind(shapes=(Assignment,)),
        "plan": KeptKind(shapes=(Plan,)),
        "beacon": KeptKind(shapes=(Beacon,)),
        "integration": KeptKind(shapes=(Integration,)),
    }
)
"""By the first word of their streams."""
KEPT = tuple(shape for kind in KINDS.values() for shape in kind.shapes)
"""Shapes of all of them: what a device takes from outside. It writes the others."""
SIGNED: tuple[type[Document], ...] = (
    *KEPT,
    Report,
    CertificateRequest,
    Session,
    SecretValue,
    Command,
)
"""Shapes of all documents."""
_RANKS = {word: rank for rank, word in enumerate(KINDS)}


def rank(stream: str) -> int:
    """Return the place of a stream's kind in the order of judging."""
    return _RANKS[stream.partition("/")[0]]


def in_order(streams: Iterable[str]) -> list[str]:
    """Return streams so that each can be judged in its turn."""
    return sorted(streams, key=lambda each: (rank(each), each))


def versions(stream: str) -> int:
    """Return how many versions of a stream the hub keeps, `ALL` or a number."""
    kind = KINDS.get(stream.partition("/")[0])
    return kind.versions if kind else 1
