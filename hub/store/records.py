"""Plain record types that `hub.store.database` writes and reads."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from edge import documents
from edge.api.hub import Event
from edge.documents import Document
from edge.names import Slot
from edge.trust import Accepted
from hub.fleet.versions import spared_by
from hub.keys.enrolment import Issued
from hub.placement.assignments import Holding
from hub.rollouts.health_reports import Evidence
from hub.rollouts.under_way import KeptRollout


@dataclass(frozen=True, slots=True, kw_only=True)
class Stored:
    """An accepted signed document, as stored in the database."""

    kind: str
    stream: str
    counter: tuple[int, ...]
    digest: str
    envelope: bytes = field(repr=False)
    at: float
    """When the hub accepted it, in seconds since the epoch."""
    spares: int = 0
    """An older version of the stream that must be kept for rollback."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReportRow:
    """A device's latest report, with the data carried over from earlier reports."""

    device: str
    envelope: bytes = field(repr=False)
    facts: bytes
    """The last facts that the device reported, as JSON; b"" for none."""
    instances: tuple[str, ...]
    at: float


@dataclass(frozen=True, slots=True, kw_only=True)
class Batch:
    """The rows that one transaction writes atomically."""

    documents: tuple[Stored, ...] = ()
    holdings: Mapping[Slot, Holding] = field(default_factory=dict)
    certificates: tuple[Issued, ...] = ()
    reports: tuple[ReportRow, ...] = ()
    events: tuple[Event, ...] = ()
    """Their ``id`` is 0 until they are stored."""
    meta: Mapping[str, str] = field(default_factory=dict)
    rollouts: Mapping[str, KeptRollout] = field(default_factory=dict)
    """By deployment."""
    evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """By deployment."""

    def __bool__(self) -> bool:
        return any(getattr(self, name) for name in self.__slots__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Seat:
    """A hub's connection to a shared database; times use the server's clock."""

    process: int
    address: str
    """``address:port`` at which other hubs reach its API."""
    since: float
    heard_at: float
    """When its last query began or ended; 0.0 if the server does not report it."""
    has_lock: bool


def stored(accepted: Accepted, at: float) -> Stored:
    """Return the database row for an accepted document."""
    return of(accepted.document, accepted.digest, accepted.envelope, at)


def of(document: Document, digest: str, envelope: bytes, at: float) -> Stored:
    """Return the database row for a document."""
    return Stored(
        kind=documents.kind_of(type(document)),
        stream=document.stream,
        counter=document.counter,
        digest=digest,
        envelope=envelope,
        at=at,
        spares=spared_by(document),
    )
