"""Everything the hub knows while it runs; all of it comes back from the database.

The ledger says what counts, the shelf holds the bytes, reports and presence say how
things are. `restore` judges every stored document again, in the order they were
accepted: a changed byte never becomes trust. What fails is named in ``damaged``, and
its sequence numbers are not used a second time.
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
"""Keys of the database's own values, set when an operator adopts the hub."""
TERM, LEADS_SINCE = "term", "leads-since"
"""The same, set by each hub that begins to lead."""
TERM_MAX = JUMP_MAX
"""A new device believes no higher one; sequence numbers go on rising."""
BASES_MAX = 2_000
"""Plans whose basis is remembered beside the newest of each site; devices that hold an
older one get everything."""


class FleetView(Struct, frozen=True, kw_only=True):
    """Everything a row is made from, at one moment."""

    ledger: Ledger
    shelf: Shelf
    standings: Mapping[NodeName, Standing]
    assignments: Mapping[str, Assignment]
    """Device id → what was last signed for it."""
    placement: Placement
    sealed: Mapping[str, frozenset[str]]
    """Device id → names of the secrets sealed to it."""
    alarms: Mapping[str, str]
    """Device id → what is wrong with its identity."""
    links: Mapping[NodeName, Contact] = field(default_factory=dict)
    """How each device is connected, and who says so."""
    issued: Mapping[str, Sequence[Issued]] = field(default_factory=dict)
    """Device's name → its certificates."""
    scales: Mapping[str, str] = field(default_factory=dict)
    """``deployment/workload`` → how many of its range run, and how busy they are."""
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    """Device's name → the replicas that ran there last and are assigned nowhere now."""
    left_behind: Sequence[LeftBehind] = ()
    """Volumes whose replica is assigned to another device."""


class State(Struct, kw_only=True):
    """The hub's memory; ``hub`` is its own public key."""

    hub: str
    ledger: Ledger
    term: int = 1
    """In what the hub signs; a new leader's is above all that were signed before."""
    outranked: frozenset[int] = frozenset()
    """Terms that this hub had before it learned of a higher one that its database
    forgot. Devices may have refused what it signed in them."""
    shelf: Shelf = field(default_factory=Shelf)
    heard: dict[str, Heard] = field(default_factory=dict)
    presence: dict[str, Presence] = field(default_factory=dict)
    broker_since: float = 0.0
    listens_since: float = 0.0
    """As in `hub.fleet.devices.Signals`."""
    instances: dict[str, tuple[str, ...]] = field(default_factory=dict)
    """Device id → starts of its daemon that reported."""
    assignments: dict[str, Assignment] = field(default_factory=dict)
    """Device id → the last assignment signed for it."""
    holdings: dict[Slot, Holding] = field(default_factory=dict)
    floors: dict[str, int] = field(default_factory=dict)
    """Device id, or ``plan/<site>`` → the last sequence number of an assignment or plan
    that is damaged."""
    bases: dict[str, frozenset[str]] = field(default_factory=dict)
    """Digest of a plan → digests of the documents it rests on; the newest plans."""
    planned_at: dict[str, float] = field(default_factory=dict)
    """Site → when its newest plan was signed, since the hub started."""
    relay: Meeting | None = Meeting()
    """Where devices of two sites meet, None for nowhere."""
    passing: frozenset[int] = frozenset()
    """Ports of the relay where both sites are heard."""
    recovery: Recovery = field(default_factory=Recovery)
    """What was lost with an old backup, and is asked for."""
    placed: dict[str, Deployment] = field(default_factory=dict)
    """Deployments as they were when places were last decided."""
    placement: Placement = field(default_factory=lambda: Placement(places={}))
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    left_behind: Sequence[LeftBehind] = ()
    """These two are as in `FleetView`, as of the last decision."""
    is_handing_over: bool = False
    """Whether a drained node waits for another's healthy report."""
    aborted: dict[str, int] = field(default_factory=dict)
    """Deployment → the newest of its versions that an operator aborted."""
    rollouts: dict[str, KeptRollout] = field(default_factory=dict)
    """Deployment → what is remembered of its rollout."""
    courses: Mapping[str, Course] = field(default_factory=dict)
    """Deployment → its rollout as it was last decided."""
    evidence: dict[str, Evidence] = field(default_factory=dict)
    """Deployment → the reports that its rollout sends on."""
    scales: Scales = field(default_factory=dict)
    """Workloads whose number follows their load, and what is known of that."""
    decides_at: float | None = None
    """When to decide again though nothing happens."""
    issued: dict[str, list[Issued]] = field(default_factory=dict)
    """Subject → its certificates."""
    viewers: Viewers = field(default_factory=Viewers)
    alarms: dict[str, str] = field(default_factory=dict)
    """Device id → what is wrong with its identity."""
    beats: dict[str, Beat] = field(default_factory=dict)
    """Device id → its newest sign of life that neighbours passed on."""
    damaged: list[str] = field(default_factory=list)
    """Streams whose newest stored document was refused when read back."""

    @property
    def is_adopted(self) -> bool:
        """Return whether root's newest word names this hub."""
        trust = self.ledger.trust
        return trust is not None and any(each.key == self.hub for each in trust.hubs)

    @property
    def staged(self) -> dict[str, Terms]:
        """Return the deployments under a rollout, with what was signed around them."""
        ledger, lineage = self.ledger, self.shelf.lineage
        deployments, controls = ledger.deployments, ledger.controls
        return under_way.terms(deployments, lineage, controls, self.aborted)

    @property
    def ground(self) -> Ground:
        """Return what is asked for, by what is signed and remembered."""
        return under_way.ground(self.ledger.deployments, self.staged, self.rollouts)

    @property
    def proofs(self) -> Sources:
        """Return what rollouts send on, and where it is."""
        return Sources(
            ledger=self.ledger,
            shelf=self.shelf,
            courses=self.courses,
            evidence=self.evidence,
            heard=self.heard,
        )

    @property
    def signals(self) -> Signals:
        """Return what was heard, for folding."""
        return Signals(
            heard=self.heard,
            presence=self.presence,
            broker_since=self.broker_since,
            listens_since=self.listens_since,
        )

    def view(self, now: float) -> FleetView:
        """Return everything rows are made from, as of ``now``."""
        standings = devices.fold(self.ledger, self.signals, now)
        return FleetView(
            ledger=self.ledger,
            shelf=self.shelf,
            standings=standings,
            assignments=self.assignments,
            placement=self.placement,
            sealed=devices.sealed(self.ledger),
            alarms=self.alarms,
            links=neighbours.links(standings, self.beats, now),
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
        """Believe an accepted document from now on."""
        self.ledger.record(accepted)
        self.viewers.record(accepted)
        self._index(accepted.document, accepted.digest, accepted.envelope)

    def take_own(self, document: Document, digest: str, envelope: bytes) -> None:
        """Believe what the hub itself signed just now."""
        own = Known(document=document, digest=digest, envelope=envelope)
        self.ledger.record(own)
        self._index(document, digest, envelope)

    def hear(self, report: Report, at: float, facts: model.Facts | None) -> None:
        """Remember a device's newest report; facts it left out are as they were."""
        before = self.heard.get(report.device)
        told = facts or report.facts or (before.facts if before else None)
        self.heard[report.device] = devices.take_in(report, at, told, before)
        seen = self.instances.get(report.device, ())
        self.instances[report.device] = enrolment.remembered(seen, report.instance)

    def report_row(self, device: str) -> ReportRow | None:
        """Return a device's newest report as the database keeps it."""
        heard, kept = self.heard.get(device), self.shelf.get(f"report/{device}")
        if heard is None or kept is None:
            return None
        return ReportRow(
            device=device,
            envelope=kept.envelope,
            facts=msgspec.json.encode(heard.facts) if heard.facts else b"",
            instances=self.instances[device],
            at=heard.at,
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
            self._remember_basis(document, digest)

    def _learn_term(self, term: int) -> None:
        if term > self.term:
            self.term, self.outranked = term, self.outranked | {self.term}

    def _remember_basis(self, plan: Plan, digest: str) -> None:
        self.bases[digest] = basis(self.ledger, self.shelf, plan)
        if len(self.bases) > BASES_MAX + len(self.ledger.plans):
            heads = self.ledger.heads
            newest = {heads[each.stream].digest for each in self.ledger.plans.values()}
            older = [each for each in self.bases if each not in newest]
            for each in older[: BASES_MAX // 2]:
                del self.bases[each]


class Disk(Struct, frozen=True, kw_only=True):
    """What the database held at the start."""

    meta: Mapping[str, str]
    documents: Iterable[Stored] = ()
    reports: Iterable[ReportRow] = ()
    holdings: Mapping[Slot, Holding] = field(default_factory=dict)
    certificates: Iterable[Issued] = ()
    rollouts: Mapping[str, KeptRollout] = field(default_factory=dict)
    evidence: Mapping[str, Evidence] = field(default_factory=dict)


def restore(hub: str, disk: Disk) -> State:
    """Return the memory that belongs to a database; judges everything in it again."""
    ledger = Ledger(
        fleet=disk.meta.get(FLEET, ""),
        anchor=disk.meta.get(ANCHOR, ""),
        counts_uses=True,
    )
    return catch_up(State(hub=hub, ledger=ledger), disk)


def catch_up(state: State, disk: Disk) -> State:
    """Return a memory with the documents and reports that came since it was made."""
    state.term = max(state.term, int(disk.meta.get(TERM, 1)))
    state.viewers.load(disk.meta)
    for stored in disk.documents:
        _replay(state, stored)
    for row in disk.reports:
        _replay_report(state, row)
    state.holdings = dict(disk.holdings)
    state.rollouts = {name: _rested(kept) for name, kept in disk.rollouts.items()}
    state.evidence = dict(disk.evidence)
    state.issued = {}
    for issued in disk.certificates:
        state.issued.setdefault(issued.subject, []).append(issued)
    # A decision is written together with the documents it follows from.
    state.placed = dict(state.ledger.deployments)
    return state


def _rested(kept: KeptRollout) -> KeptRollout:
    """Return a memory whose deadlines begin anew: nobody was heard meanwhile."""
    memory = msgspec.structs.replace(kept.memory, is_timed=False, is_rested=True)
    return KeptRollout(version=kept.version, memory=memory)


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
        return None  # the next report says them again
