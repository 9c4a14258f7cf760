"""The kinds of stored documents, in the order in which they must be verified.

A kind comes after the kinds needed to verify it, so loading from disk and recovering
lost documents follow this table. A new kind needs a row here and a rule for its signers
(`edge.trust.operator_rules`, `edge.trust.device_rules`).
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType

from msgspec import Struct

from edge.documents import deploy_keys, operator_signed, root_signed, upgrades, voices
from edge.documents.base import Document

KEEP_ALL_VERSIONS = 0
RESERVED = ("config", "claim", "grant")
"""Document kinds reserved for future features; this release rejects them."""


class StoredDocumentKind(Struct, frozen=True, kw_only=True):
    """The storage rules for one kind of signed document, such as ``deployment``."""

    types: tuple[type[Document], ...]
    versions: int = 1
    """How many versions of each document the hub's database keeps, or `KEEP_ALL_VERSIONS`."""
    is_vital: bool = False
    """Whether a device keeps a backup copy, because the document is part of its identity."""


STORED_KINDS: Mapping[str, StoredDocumentKind] = MappingProxyType(
    {
        # The whole chain of trust, against which everything else is verified.
        "trust": StoredDocumentKind(
            types=(root_signed.Trust,), versions=KEEP_ALL_VERSIONS, is_vital=True
        ),
        deploy_keys.RESTRICTED_KEYS_STREAM: StoredDocumentKind(
            types=(deploy_keys.RestrictedKeys,), is_vital=True
        ),
        "revocation": StoredDocumentKind(types=(operator_signed.Revocation,)),
        "voucher": StoredDocumentKind(
            types=(operator_signed.Voucher,), versions=KEEP_ALL_VERSIONS, is_vital=True
        ),
        "member": StoredDocumentKind(
            types=(voices.Member,), versions=KEEP_ALL_VERSIONS, is_vital=True
        ),
        "node": StoredDocumentKind(types=(operator_signed.Node,), is_vital=True),
        "voters": StoredDocumentKind(types=(operator_signed.Voters,)),
        "maintenance": StoredDocumentKind(types=(operator_signed.Maintenance,)),
        "site": StoredDocumentKind(types=(operator_signed.SiteSettings,)),
        # Enough for history and rollback.
        "deployment": StoredDocumentKind(
            types=(operator_signed.Deployment, operator_signed.Tombstone), versions=10
        ),
        # An aborted rollout stays aborted, whatever commands follow.
        "control": StoredDocumentKind(types=(operator_signed.Control,), versions=10),
        "secret": StoredDocumentKind(types=(operator_signed.Secret,)),
        "upgrade": StoredDocumentKind(types=(upgrades.Upgrade,), versions=10),
        "assignment": StoredDocumentKind(types=(voices.Assignment,)),
        "plan": StoredDocumentKind(types=(voices.Plan,)),
        "beacon": StoredDocumentKind(types=(voices.Beacon,)),
        "integration": StoredDocumentKind(types=(operator_signed.Integration,)),
    }
)
"""The storage rules by document kind, which is the first segment of a document's name."""
TRUST_LISTS = ("trust", deploy_keys.RESTRICTED_KEYS_STREAM, "revocation")
"""The fleet-wide lists against which all other documents are verified, in verification order."""
STORED_DOCUMENT_TYPES = tuple(shape for kind in STORED_KINDS.values() for shape in kind.types)
"""The types of signed document that are stored, and that a device accepts from others."""
SIGNED_TYPES: tuple[type[Document], ...] = (
    *STORED_DOCUMENT_TYPES,
    voices.Report,
    voices.CertificateRequest,
    operator_signed.Session,
    operator_signed.SecretValue,
    operator_signed.Command,
    deploy_keys.Grant,
    deploy_keys.ReleasedImage,
)
"""All document types."""
_RANKS = {prefix: rank for rank, prefix in enumerate(STORED_KINDS)}


def verification_order_index(stream: str) -> int:
    """Return the position of a document's kind in the order of verification."""
    return _RANKS[stream.partition("/")[0]]


def in_verification_order(streams: Iterable[str]) -> list[str]:
    """Sort document names so that each follows the documents needed to verify it."""
    return sorted(streams, key=lambda each: (verification_order_index(each), each))


def versions_to_keep(stream: str) -> int:
    """Return how many versions of the named document the hub keeps, or `KEEP_ALL_VERSIONS`."""
    kind = STORED_KINDS.get(stream.partition("/")[0])
    return kind.versions if kind else 1
