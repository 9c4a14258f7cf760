"""The kinds of stored documents, in the order in which they must be verified.

A kind comes after the kinds needed to verify it, so loading from disk and recovering
lost documents follow this table. So does delivery by the broker, offline bundles and neighbours.
A new kind needs a row here and a rule for its signers (`edge.trust.operator_rules`,
`edge.trust.device_rules`).
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from typing import Literal

from msgspec import Struct

from edge.documents import deploy_keys, operator_signed, root_signed, sites, upgrades, voices
from edge.documents.base import Document, SettingsDocument
from edge.names import deployment_of, is_name

KEEP_ALL_VERSIONS = 0
RESERVED = ("config", "claim", "grant")
"""Document kinds reserved for future features; this release rejects them."""
Recipients = Literal["hub", "fleet", "site", "device", "custom"]
"""Who gets the documents of a kind.

- ``hub``: no device.
- ``fleet``: every device. The document's name is ``KIND``.
- ``site``: the devices in a site's failover plan. The name is ``KIND/SITE``.
- ``device``: one device. The name is ``KIND/DEVICE-ID``.
- ``custom``: the kind has its own topic, or goes with the documents that depend on it.
"""


class StoredDocumentKind(Struct, frozen=True, kw_only=True):
    """The storage and delivery rules for one kind of signed document, such as ``deployment``."""

    types: tuple[type[Document], ...]
    recipients: Recipients
    is_shared: bool = False
    """Whether a ``fleet``, ``site`` or ``device`` document can also be fetched from a neighbour."""
    versions: int = 1
    """How many versions of each document the hub's database keeps, or `KEEP_ALL_VERSIONS`."""
    is_vital: bool = False
    """Whether a device keeps a backup copy, because the document is part of its identity."""


STORED_KINDS: Mapping[str, StoredDocumentKind] = frozendict(
    {
        # The whole chain of trust, against which everything else is verified.
        "trust": StoredDocumentKind(
            types=(root_signed.Trust,),
            recipients="custom",
            versions=KEEP_ALL_VERSIONS,
            is_vital=True,
        ),
        deploy_keys.RESTRICTED_KEYS_STREAM: StoredDocumentKind(
            types=(deploy_keys.RestrictedKeys,), recipients="fleet", is_shared=True, is_vital=True
        ),
        "revocation": StoredDocumentKind(types=(operator_signed.Revocation,), recipients="custom"),
        "voucher": StoredDocumentKind(
            types=(operator_signed.Voucher,),
            recipients="custom",
            versions=KEEP_ALL_VERSIONS,
            is_vital=True,
        ),
        "member": StoredDocumentKind(
            types=(voices.Member,), recipients="custom", versions=KEEP_ALL_VERSIONS, is_vital=True
        ),
        "node": StoredDocumentKind(
            types=(operator_signed.Node,), recipients="device", is_shared=True, is_vital=True
        ),
        "voters": StoredDocumentKind(
            types=(operator_signed.Voters,), recipients="site", is_shared=True
        ),
        "maintenance": StoredDocumentKind(types=(operator_signed.Maintenance,), recipients="hub"),
        "site": StoredDocumentKind(types=(operator_signed.SiteSettings,), recipients="site"),
        "network": StoredDocumentKind(
            types=(operator_signed.SiteNetwork,), recipients="site", is_shared=True
        ),
        # For its site, but not sent with the failover plan: each device has its turn for a changed
        # value. Vital, because replicas that use its values wait without it.
        "record": StoredDocumentKind(types=(sites.SiteRecord,), recipients="custom", is_vital=True),
        # Before its deployment, and vital, because a device without it starts the workloads.
        "stop": StoredDocumentKind(
            types=(operator_signed.SiteStop,), recipients="custom", is_vital=True
        ),
        # Enough for history and rollback.
        "deployment": StoredDocumentKind(
            types=(operator_signed.Deployment, operator_signed.Tombstone),
            recipients="custom",
            versions=10,
        ),
        # An aborted rollout stays aborted, whatever commands follow.
        "control": StoredDocumentKind(
            types=(operator_signed.Control,), recipients="custom", versions=10
        ),
        "secret": StoredDocumentKind(types=(operator_signed.Secret,), recipients="custom"),
        "upgrade": StoredDocumentKind(types=(upgrades.Upgrade,), recipients="custom", versions=10),
        "assignment": StoredDocumentKind(types=(voices.Assignment,), recipients="custom"),
        "plan": StoredDocumentKind(types=(voices.Plan,), recipients="custom"),
        "beacon": StoredDocumentKind(types=(voices.Beacon,), recipients="custom"),
        "integration": StoredDocumentKind(types=(operator_signed.Integration,), recipients="hub"),
    }
)
"""The rules by document kind, which is the first segment of a document's name."""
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
SETTINGS_PREFIXES = tuple(
    name if kind.recipients == "fleet" else f"{name}/"
    for name, kind in STORED_KINDS.items()
    if issubclass(kind.types[0], SettingsDocument)
)
"""How the names of all `SettingsDocument` kinds begin."""
_DEPLOYMENT_KINDS = frozenset({"deployment", "control", "stop", "secret"})
"""The kinds whose names begin with ``KIND/DEPLOYMENT``, except for registry logins."""
_RANKS = {prefix: rank for rank, prefix in enumerate(STORED_KINDS)}


def verification_order_index(stream: str) -> int:
    """Return the position of a document's kind in the order of verification."""
    return _RANKS[stream.partition("/")[0]]


def in_verification_order(streams: Iterable[str]) -> list[str]:
    """Sort document names so that each follows the documents needed to verify it."""
    return sorted(streams, key=lambda each: (verification_order_index(each), each))


def find_kind(stream: str) -> StoredDocumentKind | None:
    """Return the rules for the named document, or None if it is of no stored kind."""
    return STORED_KINDS.get(stream.partition("/")[0])


@cache  # the hub asks for each device
def kinds_for(recipients: Recipients) -> Mapping[str, StoredDocumentKind]:
    """Return the kinds with these recipients, in verification order."""
    return {name: kind for name, kind in STORED_KINDS.items() if kind.recipients == recipients}


def streams_for(recipients: Recipients, subject: str = "") -> list[str]:
    """Return the names of the documents for the fleet, or for the site or device ``subject``."""
    return [
        name if recipients == "fleet" else f"{name}/{subject}" for name in kinds_for(recipients)
    ]


def with_site_stops(streams: Iterable[str], site: str) -> Iterator[str]:
    """Yield the document names in ``streams``, adding the stop orders before each deployment.

    `edgectl stop` signs them, for one site or for all. A device that gets them first cannot start
    a revision's workloads before it learns that they are stopped.
    """
    for stream in streams:
        kind, _, name = stream.partition("/")
        if kind == "deployment":
            yield operator_signed.stop_stream(name, operator_signed.ALL_SITES)
            yield operator_signed.stop_stream(name, site)
        yield stream


def stream_deployment(stream: str) -> str:
    """Return the deployment that the named document belongs to; "" for none."""
    kind, _, path = stream.partition("/")
    name = deployment_of(path)
    return name if kind in _DEPLOYMENT_KINDS and is_name(name) else ""


def is_shared(stream: str) -> bool:
    """Return whether the named document is of a kind with `StoredDocumentKind.is_shared`."""
    kind = find_kind(stream)
    return kind is not None and kind.is_shared


def versions_to_keep(stream: str) -> int:
    """Return how many versions of the named document the hub keeps, or `KEEP_ALL_VERSIONS`."""
    kind = find_kind(stream)
    return kind.versions if kind else 1
