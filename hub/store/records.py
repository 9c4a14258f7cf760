"""Plain record types that `hub.store.database` writes and reads."""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from edge import documents
from edge.api.audit import AuditItem
from edge.api.hub import Event
from edge.documents import Document
from edge.names import Slot
from edge.trust import Accepted
from hub.fleet.revisions import RevisionHistory, is_temporary, revision_kept_for_rollback
from hub.keys.enrolment import IssuedCertificate
from hub.placement.inputs import ReplicaOwner
from hub.rollouts.health_reports import RolloutHealthReports
from hub.rollouts.manager import RolloutRecord

TEMPORARY_KIND = "temporary-deployment"
"""Marks the row of a revision from `deploy --watch`, so that pruning need not decode it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DocumentRow:
    """An accepted signed document, as stored in the database."""

    kind: str
    stream: str
    counter: tuple[int, ...]
    digest: str
    envelope: bytes = field(repr=False)
    at: float
    """When the hub accepted the document, in Unix time."""
    pinned_version: int = 0
    """An older revision of the deployment that must be kept for rollback, or 0 for none."""
    pinned: tuple[int, ...] = ()
    """The revisions that must be kept because they still run, or show a handover to a scope."""
    verdict: Accepted | None = field(default=None, compare=False, repr=False)
    """Not stored. It saves the audit log from parsing and verifying a new document again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DeviceReportRow:
    """A device's latest status report as stored, with fields kept from its earlier reports."""

    device: str
    envelope: bytes = field(repr=False)
    facts: bytes
    """The device's last reported hardware and system details, as JSON; b"" for none."""
    instances: tuple[str, ...]
    at: float
    backups: str = ""
    """The last backup of each of its volumes, as JSON; "" for none."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriteBatch:
    """The rows that one transaction writes atomically."""

    documents: tuple[DocumentRow, ...] = ()
    slot_owners: Mapping[Slot, ReplicaOwner] = field(default_factory=dict)
    certificates: tuple[IssuedCertificate, ...] = ()
    reports: tuple[DeviceReportRow, ...] = ()
    events: tuple[Event, ...] = ()
    """New events for the event log. The database assigns their IDs."""
    calls: tuple[AuditItem, ...] = ()
    """Remote calls for the audit log. Documents are logged without being listed here."""
    meta: Mapping[str, str] = field(default_factory=dict)
    rollouts: Mapping[str, RolloutRecord] = field(default_factory=dict)
    """The progress of rollouts, by deployment name."""
    evidence: Mapping[str, RolloutHealthReports] = field(default_factory=dict)
    """The health reports that rollouts forward to devices, by deployment name."""

    def __bool__(self) -> bool:
        return any(getattr(self, name) for name in self.__slots__)


@dataclass(frozen=True, slots=True, kw_only=True)
class HubDbSession:
    """A hub's connection to a shared database; times use the server's clock."""

    pid: int
    address: str
    """The ``host:port`` at which other hubs reach this hub's API."""
    since: float
    last_seen: float
    """When the hub's last query began or ended; 0.0 if PostgreSQL does not report it."""
    has_lock: bool


def keep_pinned_revisions(batch: WriteBatch, history: RevisionHistory) -> WriteBatch:
    """Return a database write batch in which each deployment's row lists the revisions to keep.

    Storing a new revision prunes old ones. Those that ``history`` pins, for example because devices
    still run them, must survive that.
    """
    rows = []
    for row in batch.documents:
        pinned = history.pinned_revisions(row.stream.removeprefix("deployment/"))
        rows.append(replace(row, pinned=pinned) if pinned else row)
    return replace(batch, documents=tuple(rows))


def accepted_document_row(accepted: Accepted, at: float) -> DocumentRow:
    """Return the database row for a signed document that passed verification."""
    row = document_row(accepted.document, accepted.digest, accepted.envelope, at)
    return replace(row, verdict=accepted)


def document_row(document: Document, digest: str, envelope: bytes, at: float) -> DocumentRow:
    """Return the database row for a document."""
    return DocumentRow(
        kind=TEMPORARY_KIND if is_temporary(document) else documents.kind_of(type(document)),
        stream=document.stream,
        counter=document.counter,
        digest=digest,
        envelope=envelope,
        at=at,
        pinned_version=revision_kept_for_rollback(document),
    )
