"""What the hub knows of each device, folded from documents, reports and hints.

- Site and labels are the operator's word: the node document's, before there is one the
  voucher's. What a device says of itself only ever appears under ``fact.``.
- The state is the first that applies: revoked, pending (its voucher waits for an
  operator), offline, drained, cordoned, ready.
- Offline means: it never reported, its last will says so, it is silent for longer than
  the slowest uplink profile allows, or it did not return to a restarted broker. The
  first three words of a broker are hints; nothing is ever taken away because of them.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Literal, Protocol, TypeVar

import msgspec
from msgspec import Struct, field

from edge.documents import Member, Report, Scheduling, schemas
from edge.model import Facts, Neighbour, VolumeStatus
from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView, facts_labels
from edge.trust import Ledger

SILENT_FOR_MAX = 25 * 3600.0
"""Seconds: a metered uplink reports once a day, and may be an hour late."""
RETURN_WITHIN = 60.0
"""Seconds for a device to come back to a broker that started anew; devices try
again within 5 s, a loaded broker takes a while to shake 10,000 hands."""
SHARED_MAX = 16_384
"""Words on neighbours that are kept once for all who say them: one for each device."""

NodeState = Literal[
    "revoked", "pending", "offline", "drained", "cordoned", "not ready", "ready"
]


class HasSchema(Protocol):
    """Something signed, with the schema number it takes to read it."""

    @property
    def schema(self) -> int:
        """Return the number."""


Readable = TypeVar("Readable", bound=HasSchema)


class Heard(Struct, frozen=True, kw_only=True, gc=False):
    """The newest report of a device; ``facts`` are the last it ever told."""

    report: Report
    at: float
    """When the hub took it in, by the hub's clock."""
    facts: Facts | None = None
    labels: Mapping[str, str] = field(default_factory=dict)
    """What follows from these, as ``fact.`` labels."""
    doubts: tuple[Neighbour, ...] = ()
    """The neighbours in its report that are not alive for it."""


class Presence(Struct, frozen=True, kw_only=True, gc=False):
    """What the broker lets us guess: the last live word, and whether it was a will."""

    is_online: bool
    at: float


class Standing(Struct, frozen=True, kw_only=True, gc=False):
    """One member of the fleet, as of now."""

    name: NodeName
    device: str
    site: SiteName
    labels: Mapping[str, str]
    """What the operator gave it."""
    facts_labels: Mapping[str, str]
    scheduling: Scheduling
    is_approved: bool
    """Whether it may run anything."""
    is_revoked: bool
    is_reporting: bool
    heard: Heard | None
    last_seen: float
    """Seconds since the epoch by the hub's clock, 0.0 for never."""

    @property
    def state(self) -> NodeState:
        """Return the one word for it."""
        if self.is_revoked:
            return "revoked"
        if not self.is_approved:
            return "pending"
        if not self.is_reporting:
            return "offline"
        if self.scheduling != "active":
            return self.scheduling
        return "not ready" if self.trouble else "ready"

    @property
    def trouble(self) -> str:
        """Return why it can run no container, "" where it can."""
        facts = self.heard.facts if self.heard else None
        return facts.trouble if facts else ""

    @property
    def schema(self) -> int:
        """Return the schema number that the device reads, 0 until it reported."""
        return schemas.read(self.heard.report.schemas) if self.heard else 0

    @property
    def volumes(self) -> tuple[VolumeStatus, ...] | None:
        """Return the volumes in its last report, None if it does not report them."""
        return self.heard.report.volumes if self.heard else None

    @property
    def release(self) -> str:
        """Return the version of its edge-node, "" until it says one."""
        return schemas.release(self.heard.report.schemas) if self.heard else ""

    def readable(self, documents: Iterable[Readable]) -> Iterator[Readable]:
        """Yield what the device understands: an order is never half understood."""
        return readable(documents, self.schema or schemas.FIRST)

    @property
    def all_labels(self) -> dict[str, str]:
        """Return its labels, ``fact.`` ones included."""
        return {**self.labels, **self.facts_labels}


class Signals(Struct, frozen=True, kw_only=True):
    """Everything the hub heard, apart from signed documents that stay."""

    heard: Mapping[str, Heard] = field(default_factory=dict)
    """By device id."""
    presence: Mapping[str, Presence] = field(default_factory=dict)
    """By device id."""
    broker_since: float = 0.0
    """When the broker last began with nobody connected; 0.0 when unknown."""
    listens_since: float = 0.0
    """When the hub began to listen; infinite while it does not, 0.0 for always."""


def readable(documents: Iterable[Readable], number: int) -> Iterator[Readable]:
    """Yield what a device understands that reads a schema number."""
    return (each for each in documents if each.schema <= number)


def common_schema(ledger: Ledger, heard: Mapping[str, Heard]) -> int:
    """Return the schema number that this hub and all its devices read.

    Devices report in it: in rollouts a device believes what others report.
    """
    read = (
        schemas.read(each.report.schemas)
        for device, each in heard.items()
        if not ledger.is_revoked(device)
    )
    return min((schemas.newest(), *read))


def take_in(
    report: Report, at: float, facts: Facts | None, before: Heard | None = None
) -> Heard:
    """Return what is remembered of a report; ``facts`` are the last it told."""
    if before is not None and before.facts == facts:
        labels = before.labels
    else:
        labels = facts_labels(facts) if facts else {}
    neighbours = tuple(map(_shared, report.neighbours))
    return Heard(
        report=msgspec.structs.replace(report, neighbours=neighbours),
        at=at,
        facts=facts,
        labels=labels,
        doubts=tuple(each for each in neighbours if each.state != "alive"),
    )


@lru_cache(maxsize=SHARED_MAX)
def _shared(said: Neighbour) -> Neighbour:
    """Return the first of equal words: all of a site say the same of each other."""
    return said


def fold(ledger: Ledger, signals: Signals, now: float) -> dict[NodeName, Standing]:
    """Return every member that joined, by name, in the order of names.

    One that was revoked is left out as soon as another device has its name.
    """
    standings = (
        _standing(ledger, enrolled.member, signals, now)
        for device, enrolled in ledger.members.items()
        if ledger.names.get(enrolled.member.name, device) == device
    )
    return {each.name: each for each in sorted(standings, key=lambda each: each.name)}


def known_at(ledger: Ledger, signals: Signals) -> float:
    """Return when it is known who is there, 0.0 if it is already.

    A hub that started anew takes everybody for online whose last report is young. Who
    is away is told by last wills, or by not returning.
    """
    since = signals.listens_since
    silent = (
        device
        for device in signals.heard
        if not ledger.is_revoked(device) and not _is_told(signals, device, since)
    )
    return since + RETURN_WITHIN if since and any(silent) else 0.0


def standing_of(
    ledger: Ledger, signals: Signals, name: str, now: float
) -> Standing | None:
    """Return one member by name."""
    enrolled = ledger.member_named(name)
    return _standing(ledger, enrolled.member, signals, now) if enrolled else None


def sealed(ledger: Ledger) -> dict[str, frozenset[str]]:
    """Return the names of the secrets that are sealed to each device id."""
    found: dict[str, set[str]] = {}
    for name, recipients in ledger.secrets.items():
        for recipient in recipients:
            found.setdefault(recipient, set()).add(name)
    return {device: frozenset(secrets) for device, secrets in found.items()}


def view(
    standing: Standing, secrets: frozenset[str], former_slots: Iterable[Slot] = ()
) -> NodeView:
    """Return a member as placement sees it."""
    bare = NodeView(
        name=standing.name,
        site=standing.site,
        labels=standing.all_labels,
        scheduling=standing.scheduling,
        ready=standing.is_approved,
        reporting=standing.is_reporting,
        sealed=secrets,
        schema=standing.schema,
        volumes=standing.volumes,
        former_slots=tuple(former_slots),
    )
    facts = standing.heard.facts if standing.heard else None
    if facts is None:
        return bare
    return msgspec.structs.replace(
        bare,
        architecture=facts.architecture,
        memory=facts.memory,
        cpus=facts.cpus,
        devices=facts.devices,
        device_marks=facts.device_marks,
        unlimited=facts.unlimited,
        trouble=facts.trouble,
        ports=facts.ports,
    )


def _standing(ledger: Ledger, member: Member, signals: Signals, now: float) -> Standing:
    node = ledger.nodes.get(member.device)
    word = ledger.word_on(member.device)
    heard = signals.heard.get(member.device)
    presence = signals.presence.get(member.device)
    is_online = heard is not None and (presence is None or presence.is_online)
    last_seen = _last_seen(heard, presence)
    return Standing(
        name=NodeName(member.name),
        device=member.device,
        site=SiteName(word.site if word else ""),
        labels=word.labels if word else {},
        facts_labels=heard.labels if heard else {},
        scheduling=node.scheduling if node else "active",
        is_approved=ledger.may_run(member.device),
        is_revoked=ledger.is_revoked(member.device),
        is_reporting=is_online and _is_back(last_seen, signals.broker_since, now),
        heard=heard,
        last_seen=last_seen,
    )


def _is_told(signals: Signals, device: str, since: float) -> bool:
    presence = signals.presence.get(device)
    return presence is not None and presence.at >= since


def _is_back(last_seen: float, broker_since: float, now: float) -> bool:
    """Return whether a device was heard lately, and by the broker of today."""
    is_missing = last_seen < broker_since and now - broker_since > RETURN_WITHIN
    return not is_missing and now - last_seen <= SILENT_FOR_MAX


def _last_seen(heard: Heard | None, presence: Presence | None) -> float:
    live = presence.at if presence is not None and presence.is_online else 0.0
    return max(heard.at if heard else 0.0, live)
