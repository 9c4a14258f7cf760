"""The hub's scheduling decision: which device runs which replica.

It computes device status, autoscales, places replicas, advances rollouts, and plans the
assignments to sign. The same state gives the same result, and a second decision in a
row is empty. Nothing is decided unless the trust document names this hub, and only
deployments signed by an operator are scheduled.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from edge import documents, envelope, placement
from edge.documents import Assignment, Beacon, Deployment, Document, Report
from edge.names import NodeName, Slot
from edge.placement import Placement, left_behind, sizes
from edge.placement.left_behind import LeftBehind
from edge.sealing import SigningKey
from edge.trust import Ledger
from hub.fleet import devices
from hub.placement import assignments, drains, site_plans, takeovers
from hub.placement.assignments import Desired, Plan, SoFar
from hub.placement.moves import Ground
from hub.placement.site_plans import Succession
from hub.rollouts import health_reports, under_way, units
from hub.rollouts.health_reports import Evidence
from hub.rollouts.under_way import Course, KeptRollout
from hub.scaling import scales
from hub.scaling.scales import ScaleInput, Scales
from hub.store.state import State

TURNS_MAX = 2
"""Passes over all rollouts per decision; a verdict from the first pass is final."""


class Decision(Struct, frozen=True, kw_only=True):
    """The placement of all replicas, and the documents to sign for it."""

    placement: Placement
    plan: Plan = field(default_factory=Plan)
    succession: Succession = field(default_factory=Succession)
    deployments: Mapping[str, Deployment] = field(default_factory=dict)
    """The deployments as placed; after a rollback, the previous revision."""
    courses: Mapping[str, Course] = field(default_factory=dict)
    """The state of each rollout, by deployment."""
    rollouts: Mapping[str, KeptRollout] = field(default_factory=dict)
    """The rollout records that changed and must be stored."""
    evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """The health reports that each rollout forwards to devices."""
    new_evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """The evidence that changed and must be stored."""
    scales: Scales = field(default_factory=dict)
    """The autoscaled workloads."""
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    left_behind: Sequence[LeftBehind] = ()
    """This and ``former_slots`` are as in `hub.store.state.FleetView`."""

    @property
    def documents(self) -> tuple[Document, ...]:
        """Return the documents to sign, in order."""
        return (*self.plan.assignments, *self.succession.plans)


class Signed(Struct, frozen=True, kw_only=True):
    """A document that the hub signed, with its digest and envelope."""

    document: Document
    digest: str
    envelope: bytes


def decide(state: State, now: float) -> Decision:
    """Decide what should change; ``now`` is in seconds since the epoch."""
    trust = state.ledger.trust
    if trust is None or not state.is_adopted:
        deployments = state.ledger.deployments
        return Decision(placement=Placement(places={}), deployments=deployments)
    snapshot = _snapshot(state, now)
    specs = state.staged
    memories, states = state.rollouts, {}
    targets = under_way.ground(state.ledger.deployments, specs, memories)
    placed, inputs, desired = _schedule(state, snapshot, targets, now)
    known_at = devices.known_at(state.ledger, state.signals)
    for _ in range(TURNS_MAX if specs else 0):
        fleet = units.scene(inputs, known_at)
        states = under_way.step(specs, memories, fleet, desired.places, now)
        memories, before = under_way.memories(states), targets
        targets = under_way.ground(state.ledger.deployments, specs, memories)
        if targets == before:
            break
        # A rollout finished or began to roll back, which changes what must be placed.
        placed, inputs, desired = _schedule(state, snapshot, targets, now)
    desired = replace(desired, versions=under_way.versions(states.values()))
    plan = assignments.plan(desired, inputs)
    evidence = health_reports.gather(replace(state.proofs, courses=states))
    scaled, placed = scales.settled(
        snapshot.scales, _with_pending_reasons(placed, state, plan)
    )
    former, orphaned = _stored_data(state, snapshot, targets, plan)
    return Decision(
        placement=placed,
        former_slots=former,
        left_behind=orphaned,
        scales=scaled,
        plan=plan,
        succession=site_plans.plan(
            _site_plan_input(state, snapshot.standings, targets, plan), now
        ),
        deployments=targets.deployments,
        courses=states,
        rollouts={
            name: record
            for name, record in memories.items()
            if states and record != state.rollouts.get(name)
        },
        evidence=evidence,
        new_evidence={
            name: chosen
            for name, chosen in evidence.items()
            if chosen != state.evidence.get(name)
        },
    )


def sign(document: Document, key: SigningKey) -> Signed:
    """Sign one of the hub's own documents."""
    data = documents.sign(document, key)
    kind = documents.type_of(document)
    digest = envelope.digest(kind, documents.encode(document))
    return Signed(document=document, digest=digest, envelope=data)


def apply(state: State, decision: Decision, signed: Iterable[Signed]) -> None:
    """Apply a decision and its signed documents to the in-memory state."""
    for item in signed:
        state.take_own(item.document, item.digest, item.envelope)
    state.planned_at.update(decision.succession.signed_at)
    state.holdings.update(decision.plan.holdings)
    state.placed = dict(decision.deployments)
    state.rollouts.update(decision.rollouts)
    state.courses = decision.courses
    state.evidence = dict(decision.evidence)
    times = (under_way.wake_at(decision.courses.values()), decision.succession.wake_at)
    state.decides_at = min((at for at in times if at is not None), default=None)
    state.scales = decision.scales
    state.placement = decision.placement
    state.former_slots = decision.former_slots
    state.left_behind = decision.left_behind
    state.is_handing_over = decision.plan.is_handing_over


def next_beacon(ledger: Ledger, now: float, term: int = 1) -> Beacon:
    """Return the next hub beacon, which proves that the published state is fresh."""
    head = ledger.head("beacon")
    return Beacon(
        fleet=ledger.fleet,
        generation=ledger.trust.generation if ledger.trust else 1,
        term=term,
        seq=head.counter[-1] + 1 if head else 1,
        at=now,
    )


class _FleetSnapshot(Struct, frozen=True, kw_only=True):
    """The state of the fleet at the start of a decision."""

    standings: Mapping[NodeName, devices.Standing]
    reports: Iterable[Report]
    taken: takeovers.Taken
    holders: Mapping[Slot, NodeName]
    scales: Scales
    sizes: sizes.Sizes


def _snapshot(state: State, now: float) -> _FleetSnapshot:
    reports = [each.report for each in state.heard.values()]
    taken = takeovers.learn(state.ledger, state.holdings, reports, state.ground)
    last = state.assignments.values()
    statuses = devices.fold(state.ledger, state.signals, now)
    holders = assignments.holders(last, state.holdings, taken)
    inputs = ScaleInput(
        deployments=state.ground.deployments,
        standings=statuses,
        assignments=state.assignments,
        rolling=frozenset(
            n
            for n, each in state.courses.items()
            if each.stage.memory.phase not in under_way.FINAL
        ),
    )
    scaled = scales.step(inputs, state.scales, now)
    return _FleetSnapshot(
        standings=statuses,
        scales=scaled,
        sizes=sizes.of(each for each in holders if "@" not in each)
        | {name: each.wanted for name, each in scaled.items()},
        reports=reports,
        taken=taken,
        holders=holders,
    )


def _schedule(
    state: State, snapshot: _FleetSnapshot, targets: Ground, now: float
) -> tuple[Placement, SoFar, Desired]:
    """Place all replicas; return the placement and the inputs for assignments."""
    ledger, targets = state.ledger, targets.sized(snapshot.sizes)
    placed = _place(state, snapshot, targets)
    inputs = SoFar(
        fleet=ledger.fleet,
        standings=snapshot.standings,
        last=state.assignments,
        holdings=state.holdings,
        floors=state.floors,
        taken=snapshot.taken,
        reported=takeovers.highest(snapshot.reports),
        plans=ledger.plans,
        voters=ledger.voters,
        left=drains.left(_drain_input(state, snapshot, targets), now),
    )
    desired = Desired(
        deployments=targets.deployments,
        places=placed.places,
        generation=ledger.trust.generation if ledger.trust else 1,
        term=state.term,
        outranked=state.outranked,
        staged=targets.staged,
        before=targets.before,
    )
    if not targets.staged:
        return placed, inputs, desired
    settled = assignments.settle(desired, inputs)
    return placed, inputs, replace(desired, places=settled)


def _place(state: State, snapshot: _FleetSnapshot, targets: Ground) -> Placement:
    sealed = devices.sealed(state.ledger)
    before = (sizes.fixed(each, snapshot.sizes) for each in state.placed.values())
    current = placement.held(before, snapshot.holders)
    former = assignments.former_slots(state.holdings, current)
    views = [
        devices.view(each, sealed.get(each.device, frozenset()), former.get(name, ()))
        for name, each in snapshot.standings.items()
        if not each.is_revoked
    ]
    return placement.assign(targets.deployments.values(), views, current)


def _stored_data(
    state: State, snapshot: _FleetSnapshot, targets: Ground, plan: Plan
) -> tuple[Mapping[NodeName, Sequence[Slot]], Sequence[LeftBehind]]:
    """Return former slots and left-behind volumes, as after ``plan`` is signed."""
    holdings = {**state.holdings, **plan.holdings}
    places = snapshot.holders
    if plan.assignments:
        places = assignments.holders(_assignments_after(state, plan).values(), holdings)
    former = assignments.former_slots(holdings, places)
    views = (
        devices.view(each, frozenset(), former.get(name, ()))
        for name, each in snapshot.standings.items()
        if each.volumes and not each.is_revoked
    )
    return former, left_behind.find(targets.deployments, views, places)


def _drain_input(
    state: State, snapshot: _FleetSnapshot, targets: Ground
) -> drains.DrainInput:
    ledger = state.ledger
    return drains.DrainInput(
        standings=snapshot.standings,
        deployments=targets.deployments,
        holders=snapshot.holders,
        sealed=devices.sealed(ledger),
        plans=ledger.plans,
        drained_at={device: each.issued_at for device, each in ledger.nodes.items()},
    )


def _site_plan_input(
    state: State,
    statuses: Mapping[NodeName, devices.Standing],
    targets: Ground,
    plan: Plan,
) -> site_plans.PlanInput:
    """Return the input for the site plans, as after ``plan`` is signed."""
    ledger = state.ledger
    return site_plans.PlanInput(
        fleet=ledger.fleet,
        generation=ledger.trust.generation if ledger.trust else 1,
        standings=statuses,
        ground=targets,
        assignments=_assignments_after(state, plan),
        sealed=devices.sealed(ledger),
        versions={
            device: _document_versions(ledger, device) for device in ledger.members
        },
        last=ledger.plans,
        floors=state.floors,
        signed_at=state.planned_at,
        term=state.term,
        outranked=state.outranked,
        relay=state.relay,
    )


def _document_versions(ledger: Ledger, device: str) -> tuple[int, int]:
    node = ledger.nodes.get(device)
    return ledger.members[device].member.version, node.version if node else 0


def _assignments_after(state: State, plan: Plan) -> dict[str, Assignment]:
    """Return each device's assignment after ``plan`` is signed, by device id."""
    return dict(state.assignments) | {each.device: each for each in plan.assignments}


def _with_pending_reasons(placed: Placement, state: State, plan: Plan) -> Placement:
    """Return the placement, listing as unplaced only slots that have no device.

    A replica that stays although no filter allows it (`hub.placement.moves`) is placed.
    A revoked device keeps its last assignment, but that does not count as placed.
    """
    has_place = {
        place.slot
        for each in _assignments_after(state, plan).values()
        if not state.ledger.is_revoked(each.device)
        for place in each.replicas
    }
    return Placement(
        places=placed.places,
        unplaced=tuple(each for each in placed.unplaced if each.slot not in has_place),
        unmatched=placed.unmatched,
        waiting=tuple(
            placement.Unplaced(slot=slot, reasons={node: why})
            for slot, (node, why) in {
                **plan.waiting,
                **_waiting_for_rollout(plan),
            }.items()
        ),
    )


def _waiting_for_rollout(plan: Plan) -> dict[Slot, tuple[NodeName, str]]:
    return {slot: (node, "waits for its turn") for slot, node in plan.later.items()}
