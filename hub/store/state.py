"""The hub's in-memory state, which is rebuilt from the database at each start.

The trust ledger records which documents are valid, the cache holds their bytes, and
reports and presence describe the devices. `load_state` verifies every stored document
again, in the order of acceptance, so a modified byte is never trusted. A stream that
fails is listed in ``damaged``, and its sequence numbers are not reused.
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec
from msgspec import Struct, field

from edge import model
from edge.documents import (
    Assignment,
    Beacon,
    Control,
    Deployment,
    Document,
    Plan,
    Report,
)
from edge.names import NodeName, Slot
from edge.placement import Placement
from edge.placement.left_behind import LeftBehind
from edge.trust import Accepted, Known, Ledger, Refused, judge
from edge.trust.versions import JUMP_MAX
from hub.fleet import devices, neighbours
from hub.fleet.devices import Heard, Presence, Signals, Standing
from hub.fleet.envelopes import Shelf, basis
from hub.fleet.neighbours import Beat, Contact
from hub.keys import enrolment, viewers
from hub.keys.enrolment import Issued
from hub.keys.viewers import Viewers
from hub.placement.assignments import Holding
from hub.placement.doors import Meeting
from hub.placement.moves import Ground
from hub.rollouts import under_way
from hub.rollouts.health_reports import Evidence, Sources
from hub.rollouts.under_way import Course, KeptRollout
from hub.rollouts.units import Terms
from hub.scaling.scales import Scales
from hub.store.records import ReportRow, Stored
from hub.store.recovery import Recovery

FLEET, ANCHOR = "fleet", "anchor"
"""Keys in the meta table, set when an operator adopts the hub."""
TERM, LEADS_SINCE = "term", "leads-since"
"""Keys in the meta table, set by each newly elected leader."""
TERM_MAX = JUMP_MAX
"""A new device rejects higher terms; sequence numbers keep rising regardless."""
BASES_MAX = 2_000
"""Older site plans whose dependencies are remembered.

A device that holds a forgotten plan is sent all dependencies.
"""


class FleetView(Struct, frozen=True, kw_only=True):
    """A snapshot of the fleet, from which API rows are built."""

    ledger: Ledger
    shelf: Shelf
    standings: Mapping[NodeName, Standing]
    assignments: Mapping[str, Assignment]
    """Device id → its latest signed assignment."""
    placement: Placement
    sealed: Mapping[str, frozenset[str]]
    """Device id → names of the secrets sealed to it."""
    alarms: Mapping[str, str]
    """Device id → an alarm about its identity, such as a cloned key."""
    links: Mapping[NodeName, Contact] = field(default_factory=dict)
    """Each device's connectivity state, with the evidence for it."""
    issued: Mapping[str, Sequence[Issued]] = field(default_factory=dict)
    """Device name → its certificates."""
    scales: Mapping[str, str] = field(default_factory=dict)
    """``deployment/workload`` → a summary of its replica count and CPU load."""
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    """Device name → the replicas that ran there last and are assigned nowhere now."""
    left_behind: Sequence[LeftBehind] = ()
    """Volumes whose replica is assigned to another device."""


class State(Struct, kw_only=True):
    """The hub's in-memory state; ``hub`` is its own public key."""

    hub: str
    ledger: Ledger
    term: int = 1
    """The leader term in signed documents; each new leader uses a higher one."""
    outranked: frozenset[int] = frozenset()
    """Terms that this hub used before it learned of a higher one that its database had
    lost. Devices may have refused the documents signed in them."""
    shelf: Shelf = field(default_factory=Shelf)
    heard: dict[str, Heard] = field(default_factory=dict)
    presence: dict[str, Presence] = field(default_factory=dict)
    broker_since: float = 0.0
    listens_since: float = 0.0
    """This and ``broker_since`` are as in `hub.fleet.devices.DeviceSignals`."""
    instances: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Device id → the daemon instances (starts) that have reported."""
    assignments: dict[str, Assignment] = field(default_factory=dict)
    """Device id → the last assignment signed for it."""
    holdings: dict[Slot, Holding] = field(default_factory=dict)
    floors: dict[str, int] = field(default_factory=dict)
    """Device id, or ``plan/<site>`` → the sequence number of a damaged assignment or
    plan."""
    bases: dict[str, frozenset[str]] = field(default_factory=dict)
    """Digest of a recent site plan → digests of the documents it depends on."""
    planned_at: dict[str, float] = field(default_factory=dict)
    """Site → when its newest plan was signed, since the hub started."""
    relay: Meeting | None = Meeting()
    """The address of the UDP relay between sites; None if it is off."""
    passing: frozenset[int] = frozenset()
    """The relay ports on which both sites are active."""
    recovery: Recovery = field(default_factory=Recovery)
    """The requests for documents that were lost by restoring an old backup."""
    placed: dict[str, Deployment] = field(default_factory=dict)
    """The deployments as of the last scheduling decision."""
    placement: Placement = field(default_factory=lambda: Placement(places={}))
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    left_behind: Sequence[LeftBehind] = ()
    """This and ``former_slots`` are as in `FleetView`, as of the last decision."""
    is_handing_over: bool = False
    """Whether a drained device is waiting for a replacement to report healthy."""
    aborted: dict[str, int] = field(default_factory=dict)
    """Deployment → its newest revision that an operator aborted."""
    rollouts: dict[str, KeptRollout] = field(default_factory=dict)
    """Deployment → the stored record of its rollout."""
    courses: Mapping[str, Course] = field(default_factory=dict)
    """Deployment → the state of its rollout after the last decision."""
    evidence: dict[str, Evidence] = field(default_factory=dict)
    """Deployment → the health reports that its rollout forwards to devices."""
    scales: Scales = field(default_factory=dict)
    """The autoscaled workloads, with their load."""
    decides_at: float | None = None
    """When to decide again even if nothing happens."""
    issued: dict[str, list[Issued]] = field(default_factory=dict)
    """Subject → its certificates."""
    viewers: Viewers = field(default_factory=Viewers)
    alarms: dict[str, str] = field(default_factory=dict)
    """Device id → an alarm about its identity, such as a cloned key."""
    beats: dict[str, Beat] = field(default_factory=dict)
    """Device id → its latest heartbeat forwarded by neighbours."""
    damaged: list[str] = field(default_factory=list)
    """Streams whose latest stored document failed verification on loading."""

    @property
    def is_adopted(self) -> bool:
        """Return whether the latest trust document names this hub."""
        trust = self.ledger.trust
        return trust is not None and any(each.key == self.hub for each in trust.hubs)

    @property
    def staged(self) -> dict[str, Terms]:
        """Return the deployments that use a rollout, with their signed controls."""
        ledger, history = self.ledger, self.shelf.lineage
        deployments, controls = ledger.deployments, ledger.controls
        return under_way.terms(deployments, history, controls, self.aborted)

    @property
    def ground(self) -> Ground:
        """Return the deployment revisions that placement should follow."""
        return under_way.ground(self.ledger.deployments, self.staged, self.rollouts)

    @property
    def proofs(self) -> Sources:
        """Return the data from which rollout evidence is selected."""
        return Sources(
            ledger=self.ledger,
            shelf=self.shelf,
            courses=self.courses,
            evidence=self.evidence,
            heard=self.heard,
        )

    @property
    def signals(self) -> Signals:
        """Return the liveness data from which device status is derived."""
        return Signals(
            heard=self.heard,
            presence=self.presence,
            broker_since=self.broker_since,
            listens_since=self.listens_since,
        )

    def view(self, now: float) -> FleetView:
        """Return a snapshot of the fleet as of ``now``."""
        statuses = devices.fold(self.ledger, self.signals, now)
        return FleetView(
            ledger=self.ledger,
            shelf=self.shelf,
            standings=statuses,
            assignments=self.assignments,
            placement=self.placement,
            sealed=devices.sealed(self.ledger),
            alarms=self.alarms,
            links=neighbours.links(statuses, self.beats, now),
            issued=self._without_revoked_viewers(),
            scales={name: each.told(now) for name, each in self.scales.items()},
            former_slots=self.former_slots,
            left_behind=self.left_behind,
        )

    def revoked_viewers(self, now: float) -> list[Issued]:
        """Return the viewer certificates that are revoked and have not expired."""
        return [
            each
            for each in viewers.certificates(self.issued)
            if each.not_after > now and self.viewers.is_revoked(each, self.ledger)
        ]

    def revoked_serials(self, now: float) -> frozenset[int]:
        """Return the serial numbers for the revocation list: devices and viewers."""
        of_devices = enrolment.revoked_serials(self.issued, self.ledger, now)
        return of_devices | {each.serial for each in self.revoked_viewers(now)}

    def take(self, accepted: Accepted) -> None:
        """Add an accepted document to the state."""
        self.ledger.record(accepted)
        self.viewers.record(accepted)
        self._index(accepted.document, accepted.digest, accepted.envelope)

    def take_own(self, document: Document, digest: str, envelope: bytes) -> None:
        """Add a document that the hub has just signed."""
        own = Known(document=document, digest=digest, envelope=envelope)
        self.ledger.record(own)
        self._index(document, digest, envelope)

    def hear(self, report: Report, at: float, facts: model.Facts | None) -> None:
        """Store a device's latest report, keeping its old facts if it has none."""
        before = self.heard.get(report.device)
        latest_facts = facts or report.facts or (before.facts if before else None)
        self.heard[report.device] = devices.take_in(report, at, latest_facts, before)
        instances = self.instances.get(report.device, ())
        self.instances[report.device] = enrolment.remembered(instances, report.instance)

    def report_row(self, device: str) -> ReportRow | None:
        """Return the database row for a device's latest report."""
        latest, cached = self.heard.get(device), self.shelf.get(f"report/{device}")
        if latest is None or cached is None:
            return None
        return ReportRow(
            device=device,
            envelope=cached.envelope,
            facts=msgspec.json.encode(latest.facts) if latest.facts else b"",
            instances=self.instances[device],
            at=latest.at,
        )

    def _without_revoked_viewers(self) -> Mapping[str, Sequence[Issued]]:
        """Return the certificates; no alert should ask to renew a revoked one."""
        valid = {
            subject: [c for c in issued if not self.viewers.is_revoked(c, self.ledger)]
            for subject, issued in self.issued.items()
            if viewers.is_viewer(subject)
        }
        return self.issued | valid if valid else self.issued

    def _index(self, document: Document, digest: str, envelope: bytes) -> None:
        self.shelf.put(document, digest, envelope)
        if isinstance(document, Assignment | Plan | Beacon):
            self._learn_term(min(document.term, TERM_MAX))
        if isinstance(document, Assignment):
            self.assignments[document.device] = document
        if isinstance(document, Control) and document.action == "abort":
            before = self.aborted.get(document.name, 0)
            self.aborted[document.name] = max(document.target, before)
        if isinstance(document, Plan):
            self._record_dependencies(document, digest)

    def _learn_term(self, term: int) -> None:
        if term > self.term:
            self.term, self.outranked = term, self.outranked | {self.term}

    def _record_dependencies(self, plan: Plan, digest: str) -> None:
        self.bases[digest] = basis(self.ledger, self.shelf, plan)
        if len(self.bases) > BASES_MAX + len(self.ledger.plans):
            heads = self.ledger.heads
            newest = {heads[old.stream].digest for old in self.ledger.plans.values()}
            older = [old for old in self.bases if old not in newest]
            for old in older[: BASES_MAX // 2]:
                del self.bases[old]


class Disk(Struct, frozen=True, kw_only=True):
    """The database content from which the hub's state is built."""

    meta: Mapping[str, str]
    documents: Iterable[Stored] = ()
    reports: Iterable[ReportRow] = ()
    holdings: Mapping[Slot, Holding] = field(default_factory=dict)
    certificates: Iterable[Issued] = ()
    rollouts: Mapping[str, KeptRollout] = field(default_factory=dict)
    evidence: Mapping[str, Evidence] = field(default_factory=dict)


def restore(hub: str, stored: Disk) -> State:
    """Build the hub's state from the database, verifying every document again."""
    ledger = Ledger(
        fleet=stored.meta.get(FLEET, ""),
        anchor=stored.meta.get(ANCHOR, ""),
        counts_uses=True,
    )
    return catch_up(State(hub=hub, ledger=ledger), stored)


def catch_up(state: State, snapshot: Disk) -> State:
    """Update a state with the documents and reports stored since it was built."""
    state.term = max(state.term, int(snapshot.meta.get(TERM, 1)))
    state.viewers.load(snapshot.meta)
    for stored in snapshot.documents:
        _replay(state, stored)
    for row in snapshot.reports:
        _replay_report(state, row)
    state.holdings = dict(snapshot.holdings)
    state.rollouts = {
        name: _with_timers_reset(record) for name, record in snapshot.rollouts.items()
    }
    state.evidence = dict(snapshot.evidence)
    state.issued = {}
    for issued in snapshot.certificates:
        state.issued.setdefault(issued.subject, []).append(issued)
    # A decision is always committed together with the documents that caused it.
    state.placed = dict(state.ledger.deployments)
    return state


def _with_timers_reset(record: KeptRollout) -> KeptRollout:
    """Restart a rollout's deadlines: no reports arrived while the hub was down."""
    memory = msgspec.structs.replace(record.memory, is_timed=False, is_rested=True)
    return KeptRollout(version=record.version, memory=memory)


def _replay(state: State, stored: Stored) -> None:
    match judge(stored.envelope, state.ledger, None):
        case Accepted() as accepted:
            state.take(accepted)
        case Known():
            pass
        case Refused():
            state.damaged.append(stored.stream)
            kind, _, device = stored.stream.partition("/")
            if kind == "assignment":
                state.floors[device] = stored.counter[-1]
            if kind == "plan":
                state.floors[stored.stream] = stored.counter[-1]


def _replay_report(state: State, row: ReportRow) -> None:
    verdict = judge(row.envelope, state.ledger, None)
    if isinstance(verdict, Accepted) and isinstance(verdict.document, Report):
        state.instances[row.device] = row.instances
        state.take(verdict)
        state.hear(verdict.document, row.at, _facts(row.facts))


def _facts(content: bytes) -> model.Facts | None:
    try:
        return msgspec.json.decode(content, type=model.Facts) if content else None
    except msgspec.MsgspecError:
        return None  # a later report will contain them again
