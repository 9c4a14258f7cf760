"""What the clients and the runner record, and the checks read. Times are monotonic seconds.

Client threads only append to lists and set fields, so a reader needs no lock.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field

ROWS, MESSAGES, DATAGRAMS = "rows", "messages", "datagrams"


@dataclass(frozen=True, slots=True)
class Attempt:
    """One request of a client: a row, a message or a datagram."""

    started_at: float
    ended_at: float
    key: str = ""
    """The row or message, if the attempt stores one."""
    error: str = ""
    """Empty if the request was acknowledged."""
    reply: str = ""


@dataclass(slots=True)
class Connection:
    """A long-lived TCP connection on which the client only listens."""

    client: str
    last_data_at: float
    ended_at: float | None = None


@dataclass(frozen=True, slots=True)
class Audit:
    """The rows or messages that could not be read back although they were acknowledged."""

    store: str
    missing: frozenset[str]
    is_displaced: bool = False
    """Whether the operator had moved the replica away from its data."""
    alerts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Takeover:
    """The loss of the database's device, after which a neighbour started from its copy."""

    lost_at: float
    """Just before the power was cut."""
    lag: float
    """The most seconds of writes that the copy lacked, according to the neighbour's event."""
    missing: frozenset[str]
    """The acknowledged rows that the database lacks since then."""
    diverged: frozenset[str]
    """The rows in the volume that the lost device kept as diverged."""


@dataclass(frozen=True, slots=True)
class ServerReport:
    """A line from app/supervise.sh: ``started``, ``stopped`` or ``exited``."""

    at: float
    kind: str
    container: str
    device: str
    slot: str


@dataclass(frozen=True, slots=True)
class Placement:
    """The sorted (device, slot) of the servers in `edgectl ps`; None unless all is healthy."""

    at: float
    servers: tuple[tuple[str, str], ...] | None


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The problems that `edgectl doctor` found, and the kinds of the active alerts."""

    at: float
    problems: tuple[str, ...]
    alerts: tuple[str, ...]
    duration: float = 0.0


@dataclass(slots=True)
class Observations:
    """Everything that was observed in one run."""

    slowdown: float = 1.0
    attempts: dict[tuple[str, str], list[Attempt]] = field(default_factory=dict)
    """(kind of work, client) → its attempts."""
    connections: list[Connection] = field(default_factory=list)
    audits: list[Audit] = field(default_factory=list)
    takeovers: list[Takeover] = field(default_factory=list)
    reports: list[ServerReport] = field(default_factory=list)
    boots: list[tuple[str, float]] = field(default_factory=list)
    """Each device that was powered on after a power cut, and when."""
    seamless: list[tuple[float, float]] = field(default_factory=list)
    """The start and end of each event that clients must not notice."""
    placements: list[Placement] = field(default_factory=list)
    """Those since the last event ended."""
    diagnoses: list[Diagnosis] = field(default_factory=list)
    resources: list[Mapping[tuple[str, str], int]] = field(default_factory=list)
