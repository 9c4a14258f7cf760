"""Decide who runs what, from everything known: the hub's one decision.

Fold the fleet, scale, place, step rollouts, plan assignments, sign them. The same state
gives the same answer; deciding twice in a row gives an empty one. Nothing is decided
for a fleet whose root does not name this hub, and nothing that no operator signed.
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
"""Looks at all rollouts in one decision: what turned at the first one stays so."""


class Decision(Struct, frozen=True, kw_only=True):
    """Where everything goes, and what has to be signed because of it."""

    placement: Placement
    plan: Plan = field(default_factory=Plan)
    succession: Succession = field(default_factory=Succession)
    deployments: Mapping[str, Deployment] = field(default_factory=dict)
    """What was placed: of one that went back, the version before."""
    courses: Mapping[str, Course] = field(default_factory=dict)
    """By deployment, those under a rollout."""
    rollouts: Mapping[str, KeptRollout] = field(default_factory=dict)
    """What has to be remembered anew of them."""
    evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """The reports that each of them sends on."""
    new_evidence: Mapping[str, Evidence] = field(default_factory=dict)
    """Those that were chosen otherwise than before."""
    scales: Scales = field(default_factory=dict)
    """Workloads whose number follows their load."""
    former_slots: Mapping[NodeName, Sequence[Slot]] = field(default_factory=dict)
    left_behind: Sequence[LeftBehind] = ()
    """These two are as in `hub.store.state.FleetView`."""

    @property
    def documents(self) -> tuple[Document, ...]:
        """Return what is to be signed, in order."""
        return (*self.plan.assignments, *self.succession.plans)


class Signed(Struct, frozen=True, kw_only=True):
    """A document of the hub's own."""

    document: Document
    digest: str
    envelope: bytes


def decide(state: State, now: float) -> Decision:
    """Return what should change; ``now`` in seconds since the epoch."""
    trust = state.ledger.trust
    if trust is None or not state.is_adopted:
        deployments = state.ledger.deployments
        return Decision(placement=Placement(places={}), deployments=deployments)
    scene = _look(state, now)
    staged = state.staged
    held, courses = state.rollouts, {}
    ground = under_way.ground(state.ledger.deployments, staged, held)
    placed, known, desired = _placed(state, scene, ground, now)
    known_at = devices.known_at(state.ledger, state.signals)
    for _ in range(TURNS_MAX if staged else 0):
        seen = units.scene(known, known_at)
        courses = under_way.step(staged, held, seen, desired.places, now)
        held, before = under_way.memories(courses), ground
        ground = under_way.ground(state.ledger.deployments, staged, held)
        if ground == before:
            break
        # One is done, or goes back: that is another thing to place.
        placed, known, desired = _placed(state, scene, ground, now)
    desired = replace(desired, versions=under_way.versions(courses.values()))
    plan = assignments.plan(desired, known)
    evidence = health_reports.gather(replace(state.proofs, courses=courses))
    scaled, placed = scales.settled(scene.scales, _explained(placed, state, plan))
    former, left = _stored_data(state, scene, ground, plan)
    return Decision(
        placement=placed,
        former_slots=former,
        left_behind=left,
        scales=scaled,
        plan=plan,
        succession=site_plans.plan(_outlook(state, scene.standings, ground, plan), now),
        deployments=ground.deployments,
        courses=courses,
        rollouts={
            name: kept
            for name, kept in held.items()
            if courses and kept != state.rollouts.get(name)
        },
        evidence=evidence,
        new_evidence={
            name: found
            for name, found in evidence.items()
            if found != state.evidence.get(name)
        },
    )


def sign(document: Document, key: SigningKey) -> Signed:
    """Return a document of the hub's own, signed."""
    data = documents.sign(document, key)
    kind = documents.type_of(document)
    digest = envelope.digest(kind, documents.encode(document))
    return Signed(document=document, digest=digest, envelope=data)


def apply(state: State, decision: Decision, signed: Iterable[Signed]) -> None:
    """Remember a decision and the documents it led to."""
    for each in signed:
        state.take_own(each.document, each.digest, each.envelope)
    state.planned_at.update(decision.succession.signed_at)
    state.holdings.update(decision.plan.holdings)
    state.placed = dict(decision.deployments)
    state.rollouts.update(decision.rollouts)
    state.courses = decision.courses
    state.evidence = dict(decision.evidence)
    wakes = (under_way.wake_at(decision.courses.values()), decision.succession.wake_at)
    state.decides_at = min((at for at in wakes if at is not None), default=None)
    state.scales = decision.scales
    state.placement = decision.placement
    state.former_slots = decision.former_slots
    state.left_behind = decision.left_behind
    state.is_handing_over = decision.plan.is_handing_over


def next_beacon(ledger: Ledger, now: float, term: int = 1) -> Beacon:
    """Return the hub's word that what it published is fresh."""
    head = ledger.head("beacon")
    return Beacon(
        fleet=ledger.fleet,
        generation=ledger.trust.generation if ledger.trust else 1,
        term=term,
        seq=head.counter[-1] + 1 if head else 1,
        at=now,
    )


class _Scene(Struct, frozen=True, kw_only=True):
    """The fleet as it is, before anything is decided."""

    standings: Mapping[NodeName, devices.Standing]
    reports: Iterable[Report]
    taken: takeovers.Taken
    holders: Mapping[Slot, NodeName]
    scales: Scales
    sizes: sizes.Sizes


def _look(state: State, now: float) -> _Scene:
    reports = [each.report for each in state.heard.values()]
    taken = takeovers.learn(state.ledger, state.holdings, reports, state.ground)
    last = state.assignments.values()
    standings = devices.fold(state.ledger, state.signals, now)
    holders = assignments.holders(last, state.holdings, taken)
    known = ScaleInput(
        deployments=state.ground.deployments,
        standings=standings,
        assignments=state.assignments,
        rolling=frozenset(
            n
            for n, each in state.courses.items()
            if each.stage.memory.phase not in under_way.FINAL
        ),
    )
    scaled = scales.step(known, state.scales, now)
    return _Scene(
        standings=standings,
        scales=scaled,
        sizes=sizes.of(each for each in holders if "@" not in each)
        | {name: each.wanted for name, each in scaled.items()},
        reports=reports,
        taken=taken,
        holders=holders,
    )


def _placed(
    state: State, scene: _Scene, ground: Ground, now: float
) -> tuple[Placement, SoFar, Desired]:
    """Return where everything would go, and what that is decided from."""
    ledger, ground = state.ledger, ground.sized(scene.sizes)
    placed = _place(state, scene, ground)
    known = SoFar(
        fleet=ledger.fleet,
        standings=scene.standings,
        last=state.assignments,
        holdings=state.holdings,
        floors=state.floors,
        taken=scene.taken,
        reported=takeovers.highest(scene.reports),
        plans=ledger.plans,
        voters=ledger.voters,
        left=drains.left(_drained(state, scene, ground), now),
    )
    desired = Desired(
        deployments=ground.deployments,
        places=placed.places,
        generation=ledger.trust.generation if ledger.trust else 1,
        term=state.term,
        outranked=state.outranked,
        staged=ground.staged,
        before=ground.before,
    )
    if not ground.staged:
        return placed, known, desired
    settled = assignments.settle(desired, known)
    return placed, known, replace(desired, places=settled)


def _place(state: State, scene: _Scene, ground: Ground) -> Placement:
    sealed = devices.sealed(state.ledger)
    before = (sizes.fixed(each, scene.sizes) for each in state.placed.values())
    current = placement.held(before, scene.holders)
    former = assignments.former_slots(state.holdings, current)
    views = [
        devices.view(each, sealed.get(each.device, frozenset()), former.get(name, ()))
        for name, each in scene.standings.items()
        if not each.is_revoked
    ]
    return placement.assign(ground.deployments.values(), views, current)


def _stored_data(
    state: State, scene: _Scene, ground: Ground, plan: Plan
) -> tuple[Mapping[NodeName, Sequence[Slot]], Sequence[LeftBehind]]:
    """Return former slots and left-behind volumes, once ``plan`` is signed."""
    holdings = {**state.holdings, **plan.holdings}
    places = scene.holders
    if plan.assignments:
        places = assignments.holders(_after(state, plan).values(), holdings)
    former = assignments.former_slots(holdings, places)
    views = (
        devices.view(each, frozenset(), former.get(name, ()))
        for name, each in scene.standings.items()
        if each.volumes and not each.is_revoked
    )
    return former, left_behind.find(ground.deployments, views, places)


def _drained(state: State, scene: _Scene, ground: Ground) -> drains.DrainInput:
    ledger = state.ledger
    return drains.DrainInput(
        standings=scene.standings,
        deployments=ground.deployments,
        holders=scene.holders,
        sealed=devices.sealed(ledger),
        plans=ledger.plans,
        drained_at={device: each.issued_at for device, each in ledger.nodes.items()},
    )


def _outlook(
    state: State,
    standings: Mapping[NodeName, devices.Standing],
    ground: Ground,
    plan: Plan,
) -> site_plans.PlanInput:
    """Return what plans are made from, once ``plan`` is signed."""
    ledger = state.ledger
    return site_plans.PlanInput(
        fleet=ledger.fleet,
        generation=ledger.trust.generation if ledger.trust else 1,
        standings=standings,
        ground=ground,
        assignments=_after(state, plan),
        sealed=devices.sealed(ledger),
        versions={device: _versions(ledger, device) for device in ledger.members},
        last=ledger.plans,
        floors=state.floors,
        signed_at=state.planned_at,
        term=state.term,
        outranked=state.outranked,
        relay=state.relay,
    )


def _versions(ledger: Ledger, device: str) -> tuple[int, int]:
    node = ledger.nodes.get(device)
    return ledger.members[device].member.version, node.version if node else 0


def _after(state: State, plan: Plan) -> dict[str, Assignment]:
    """Return what each device is assigned once ``plan`` is signed, by its id."""
    return dict(state.assignments) | {each.device: each for each in plan.assignments}


def _explained(placed: Placement, state: State, plan: Plan) -> Placement:
    """Return the placement without complaints about slots that do have a node.

    What stays although no filter lets it stay (`hub.placement.moves`) is not without a
    place. A revoked device keeps its last assignment, and that is a place no more.
    """
    has_place = {
        place.slot
        for each in _after(state, plan).values()
        if not state.ledger.is_revoked(each.device)
        for place in each.replicas
    }
    return Placement(
        places=placed.places,
        unplaced=tuple(each for each in placed.unplaced if each.slot not in has_place),
        unmatched=placed.unmatched,
        waiting=tuple(
            placement.Unplaced(slot=slot, reasons={node: why})
            for slot, (node, why) in {**plan.waiting, **_turns(plan)}.items()
        ),
    )


def _turns(plan: Plan) -> dict[Slot, tuple[NodeName, str]]:
    return {slot: (node, "waits for its turn") for slot, node in plan.later.items()}
