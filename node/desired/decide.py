"""Computes which replicas this device should run, as a pure function.

The inputs are the operator's signed deployments, the hub's replica assignment, the site's failover
decisions, and the revisions that failed their health checks on this device. `node.desired.agent`
saves the result before anything acts on it.

Three questions are answered for each replica:

1. Does it belong on this device? `node.desired.assigned.owner`
2. At which revision? `node.rollout.revision_choice.choose_revision`
3. Must it wait or stop? `node.reconcile.holds.holds`. The holds that block an update are found
   here, because they decide which revision is saved.
"""

from collections.abc import Mapping

from msgspec import Struct, field, structs

from edge.documents import Assignment, SiteStop
from edge.model import ReplicaPlace
from edge.names import deployment_of, workload_of
from edge.placement import slot_kinds
from edge.placement.replica_revisions import is_superseded
from edge.runs import dependencies
from edge.trust import Refused
from node.containers.replica import Hold
from node.desired import assigned, desired_replicas, update_order
from node.desired.observed import ObservedState
from node.desired.site_decision import FailoverDecision
from node.rollout import revision_choice
from node.rollout.limits import AssignedReplicas
from node.rollout.older_releases import inferred_revisions
from node.rollout.revision_choice import RevisionChoice
from node.rollout.revision_rules import Candidate, Candidates
from node.rollout.rollback import RollbackPolicy, old_blue_green_replicas
from node.rollout.update_permits import RevisionChange, needs_update_permit

WINDOW_HOLD = Hold("window", "blocks update", "waiting for the update window")
PERMIT_HOLD = Hold("permit", "blocks update", "waiting for the site's disruption budget")
FAILED_NEED_HOLD = Hold("needs", "blocks update", "a dependency has failed in the new revision")
HANDOVER_HOLD = Hold("handover", "blocks update", "waiting until its data has moved")


class DesiredStateInput(Struct, frozen=True, kw_only=True):
    """Everything that the desired state is computed from."""

    places: AssignedReplicas
    """The replicas that are currently assigned to this device, by replica ID."""
    unreadable: AssignedReplicas
    """Replicas whose newest deployment revision is corrupt on disk; they keep running."""
    assignment: Assignment | None
    removed: tuple[ReplicaPlace, ...] = ()
    """Replicas that ran here, and that the newest revision in an offline bundle no longer has."""
    rollback_policy: RollbackPolicy
    site: FailoverDecision
    observed: ObservedState = field(default_factory=ObservedState)
    """The replicas' latest state, which updates of their dependants wait for."""
    secret_versions: Mapping[str, int] = {}
    """The secrets that this device can decrypt, by full name."""
    stops: tuple[SiteStop, ...] = ()
    """The stops at this device's site."""


class HeldUpdate(Struct, frozen=True):
    """A change of revision that must wait; the replica keeps running meanwhile."""

    place: ReplicaPlace
    hold: Hold


class DesiredState(Struct, kw_only=True):
    """The replicas that this device should run, and the pending changes."""

    places: dict[str, ReplicaPlace] = {}
    offered: set[str] = set()
    """Replicas assigned by the hub, before failover is applied."""
    given_up: set[str] = set()
    """Replicas that this device took over in a failover, but an operator has since removed."""
    held_updates: dict[str, HeldUpdate] = {}
    disruptive_updates: dict[str, ReplicaPlace] = {}
    """Updates that stop a replica, and so must fit into the site's disruption budget."""
    refused: tuple[Refused, ...] = ()


def compute_desired_state(inputs: DesiredStateInput) -> DesiredState:
    """Return the replicas to run, each at the revision that it may run now."""
    policy = inputs.rollback_policy
    ownership = inputs.site.ownership
    checked = assigned.check_assignment(
        inputs.assignment, inputs.places, inputs.removed, policy.limits
    )
    state = DesiredState()
    choices = {
        slot: _choose((revision_choice.current_candidate(place),), place, policy)
        for slot, place in inputs.unreadable.items()
    }
    present = dict(inputs.places)
    for slot in sorted({*checked.offers, *checked.kept, *ownership.ours}):
        choice = _choose(checked.candidates(slot), checked.current.get(slot), policy)
        if missed := _missed_update(choice, checked.candidates(slot), inputs):
            choice = missed
            present.pop(slot, None)  # no hold may keep the old revision
        state.refused += choice.refused
        if place := choice.place:
            state.offered.add(slot)
            choice.place = structs.replace(place, term=ownership.ours.get(slot, place.term))
        was_here = slot in inputs.places
        owner = assigned.owner(slot, ownership, is_assigned=place is not None, was_here=was_here)
        if owner == "assignment":
            choices[slot] = choice
        elif owner == "takeover":
            choice = choose_takeover(slot, ownership.ours[slot], policy)
            state.refused += choice.refused
            if not (choice.place and _is_former_member(choice.place, inputs)):
                choices[slot] = choice
    state.refused += checked.refused
    state.given_up = (ownership.ours.keys() & inputs.places.keys()) - state.offered
    _add_replicas(state, choices, structs.replace(inputs, places=present))
    return state


def _is_former_member(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    """Return whether a replica has left its group, so that this device would remove it at once.

    Giving it up would release the whole group, and each new takeover would bring it back.
    """
    rules = inputs.rollback_policy.limits
    signed = rules.deployment_for_replica(place)
    if signed is None or not signed.together or place.slot in rules.device.planned:
        return False
    if place.version == rules.deployments.get(place.deployment, signed).fallback:
        return False  # it runs until the rollout removes it, even if the plan omits it
    places = {**inputs.places, place.slot: place}
    checked = assigned.check_assignment(inputs.assignment, places, inputs.removed, rules)
    return not checked.candidates(place.slot)


def _missed_update(
    choice: RevisionChoice, candidates: Candidates, inputs: DesiredStateInput
) -> RevisionChoice | None:
    """Return the choice for a replica that has run a later revision on a neighbour."""
    place = choice.place
    if place is None or place.slot in inputs.site.ownership.others:
        return None
    slot = place.slot
    rules = inputs.rollback_policy.limits
    present = min(place.version, inputs.places.get(slot, place).version)
    oldest = revision_choice.data_revision(slot, rules)
    last = inputs.site.ownership.recorded.get(slot, 0) if slot in rules.device.planned else 0
    last = last or _inferred_missed_revision(candidates[0], inputs)
    is_running = any(
        each.slot == slot and each.version <= present and each.is_alive
        for each in inputs.observed.containers
    )
    if max(last, oldest) <= present or is_running or not inputs.observed.is_complete:
        return None
    if place.version >= max(last, oldest):
        return choice
    takeover = choose_takeover(slot, place.term, inputs.rollback_policy)
    if takeover.place is None:
        return takeover if oldest > place.version else None
    if takeover.place.version <= present:
        return None
    workload = rules.workload(takeover.place)
    # Without failover, only the hub places the replica, and no conflict rule would stop this copy.
    is_pinned = workload is not None and workload.failover == "none"
    is_lost = is_pinned and candidates[0].source == "current"
    updated = structs.replace(place, version=takeover.place.version)
    return RevisionChoice(place=None if is_lost else updated)


def _inferred_missed_revision(candidate: Candidate, inputs: DesiredStateInput) -> int:
    """Return the revision that a replica had on a neighbour, or 0 if it cannot have started there.

    That is the case if a dependency in its group was behind (`node.rollout.group_revisions`).
    """
    rules = inputs.rollback_policy.limits
    place = candidate.place
    is_assigned = candidate.source != "current"

    def missed(member: ReplicaPlace) -> int:
        return inferred_revisions.missed_revision(member, rules.device, is_assigned=is_assigned)

    revision = missed(place)
    signed = rules.revisions.get((place.deployment, revision))
    if signed is None or not signed.together:
        return revision
    names = dependencies.all_dependencies(signed.workloads_by_name, place.workload)
    members = (each for each in inputs.places.values() if each.deployment == signed.name)
    is_ahead = any(max(e.version, missed(e)) < revision for e in members if e.workload in names)
    return 0 if is_ahead else revision


def choose_takeover(slot: str, term: int, policy: RollbackPolicy) -> RevisionChoice:
    """Choose the revision at which this device would take over a neighbour's replica."""
    return _choose(revision_choice.takeover_candidates(slot, term, policy.limits), None, policy)


def standby_replica(slot: str, term: int, policy: RollbackPolicy) -> ReplicaPlace | None:
    """Return the replica to prepare for a takeover or a move.

    A refused revision is prepared too: a move with data waits for that, and the hub may then assign
    a revision that this device is eligible for. A replica that the revision lacks is not.
    """
    choice = choose_takeover(slot, term, policy)
    place = choice.place or choice.last_refused
    workload = policy.limits.workload(place) if place else None
    return place if workload and slot_kinds.workload_has_replica(workload, slot) else None


def _choose(
    candidates: Candidates, current: ReplicaPlace | None, policy: RollbackPolicy
) -> RevisionChoice:
    return revision_choice.choose_revision(candidates, current, policy.limits, policy.bake.state)


def _add_replicas(
    state: DesiredState, choices: Mapping[str, RevisionChoice], inputs: DesiredStateInput
) -> None:
    """Add each replica at its chosen revision, or at its present one if a hold blocks that."""
    policy = inputs.rollback_policy
    revisions = policy.limits.revisions
    chosen = {slot: each.place for slot, each in choices.items() if each.place}
    for slot, place in chosen.items():
        if deferred := choices[slot].deferred:
            state.held_updates[slot] = HeldUpdate(deferred, WINDOW_HOLD)
        before = inputs.places.get(slot, place)
        hold = None
        # A stopped replica waits for its dependencies when it starts, not at an old revision.
        if not any(each.stops(slot) for each in inputs.stops):
            before = _startable_fallback(place, inputs) or before
            is_blocked = _awaits_failed_dependency(place, inputs)
            if is_blocked and (fallback := _fallback_for_data(place, inputs)):
                before = fallback
                # Run-once jobs get no other hold, and their dependants would wait for them.
                if _is_abandoned(place, policy):
                    hold = FAILED_NEED_HOLD
            hold = hold or update_order.dependency_hold(
                before, chosen, revisions, inputs.observed, inputs.site.readiness
            )
        else:
            hold = update_order.port_hold(before, chosen, revisions)
        hold = hold or _secret_hold(before, place, inputs)
        if slot in inputs.site.data.in_handover and place.version > before.version:
            hold = hold or HANDOVER_HOLD
        if hold is None and _needs_permit(place, inputs):
            state.disruptive_updates[slot] = place
            hold = None if (slot, place.version) in inputs.site.permits else PERMIT_HOLD
        if hold:
            state.held_updates[slot] = HeldUpdate(place, hold)
            blue = policy.bake.state.blue_revision(before)
            new = policy.limits.deployment_for_replica(place)
            if blue and new and blue == new.fallback:
                before = structs.replace(before, version=blue)  # the green one was never promoted
        state.places[slot] = structs.replace(place, version=before.version) if hold else place


def _is_abandoned(place: ReplicaPlace, policy: RollbackPolicy) -> bool:
    """Return whether a revision has failed here, or a later deploy has cut its rollout short."""
    has_failed = (place.deployment, place.version) in policy.bake.failed_revisions
    newest = policy.limits.deployments.get(place.deployment)
    return has_failed or is_superseded(place.version, newest)


def _secret_hold(
    before: ReplicaPlace, place: ReplicaPlace, inputs: DesiredStateInput
) -> Hold | None:
    """Return the hold on a service's rollout if only the new revision lacks a secret.

    The old container would keep running without the hold, but could not restart or fail over.
    """
    rules = inputs.rollback_policy.limits
    signed = rules.deployment_for_replica(place)
    if before.version >= place.version or signed is None or signed.rollout is None:
        return None
    replicas = desired_replicas.build_replicas(
        (before, place), rules.revisions, inputs.secret_versions, device=rules.device
    )
    waits = {each.version: each.waits_for for each in replicas if not each.workload.run}
    if waits.get(before.version) == "" and (reason := waits.get(place.version)):
        return Hold("secret", "blocks update", f"revision {place.version} is {reason}")
    return None


def _startable_fallback(place: ReplicaPlace, inputs: DesiredStateInput) -> ReplicaPlace | None:
    """Return a new replica at its rollback target, if the site is ready only for that revision.

    Otherwise a replica that arrives during a blocked update would stay down.
    """
    site = inputs.site.readiness
    if site is None or not _is_yet_to_start(place, inputs):
        return None
    rules = inputs.rollback_policy.limits

    def is_startable(candidate: ReplicaPlace) -> bool:
        signed = rules.deployment_for_replica(candidate)
        workload = rules.workload(candidate)
        return bool(signed and workload and not site.awaited_by_first_start(signed, workload))

    if is_startable(place):
        return None
    target = _fallback_for_data(place, inputs)
    return target if target and is_startable(target) else None


def _fallback_for_data(place: ReplicaPlace, inputs: DesiredStateInput) -> ReplicaPlace | None:
    """Return a replica at its rollback target, unless a later revision has written its data."""
    rules = inputs.rollback_policy.limits
    target = revision_choice.rollback_target(place, rules, inputs.rollback_policy.bake.state)
    oldest = revision_choice.data_revision(place.slot, rules)
    return target if target and target.version >= oldest else None


def _awaits_failed_dependency(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    """Return whether a replica cannot begin its revision, because a dependency has failed in it.

    A replica that was stopped or has moved takes a revision before its dependencies are ready. A
    rollout that pauses on a failure would leave it down. Failures on other devices are not known
    here, so their dependencies get a limited time.
    """
    rules = inputs.rollback_policy.limits
    watch = inputs.rollback_policy.bake.state.watched.get(place.slot)
    signed = rules.deployment_for_replica(place)
    if signed is None or watch is None or watch.version != place.version or watch.has_begun:
        return False
    observed = inputs.observed
    is_alive = any(each.slot == place.slot and each.is_alive for each in observed.containers)
    if is_alive or not observed.is_complete:
        return False
    gates = rules.device.rollout_gates
    needs = dependencies.all_dependencies(signed.workloads_by_name, place.workload)
    failed = (slot for slot, version in gates.failed_slots if version == place.version)
    if any(deployment_of(slot) == signed.name and workload_of(slot) in needs for slot in failed):
        return True
    site = inputs.site.readiness
    if site is None or place.slot not in inputs.rollback_policy.bake.state.before:
        return False
    waiting = (each for each in signed.workloads if each.name in {place.workload, *needs})
    return any(site.has_overdue_dependency(signed, each) for each in waiting)


def _is_yet_to_start(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    """Return whether a replica has not run here, and this revision cannot have changed its data.

    After a boot, only the revision that the hub had assigned to its previous device is known.
    """
    workload = inputs.rollback_policy.limits.workload(place)
    observed = inputs.observed
    has_run = any(each.slot == place.slot and each.started_at for each in observed.containers)
    last = revision_choice.recorded_revision(place.slot, inputs.rollback_policy.limits)
    was_assigned = (last or inputs.site.ownership.versions.get(place.slot)) == place.version
    if place.slot in inputs.site.data.stored and (current := inputs.places.get(place.slot)):
        was_assigned |= current.version == place.version  # the record is this device's own by now
    may_have_written = was_assigned and bool(workload and (workload.volumes or workload.run))
    has_passed = inputs.rollback_policy.bake.has_passed(place.slot, place.version)
    return observed.is_complete and not (has_run or may_have_written or has_passed)


def _starts_first(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    revisions = inputs.rollback_policy.limits.revisions
    observed = inputs.observed
    may_have_volumes = observed.has_image_volumes(place.slot) or not observed.is_complete
    if may_have_volumes and desired_replicas.stops_for_image_volumes(place, revisions):
        return False
    deployment = revisions.get((place.deployment, place.version))
    workload = deployment.workloads_by_name.get(place.workload) if deployment else None
    if workload and observed.may_block_port_switch(place.slot, workload):
        return False
    return desired_replicas.starts_new_before_stopping_old(place, revisions)


def _needs_permit(place: ReplicaPlace, inputs: DesiredStateInput) -> bool:
    """Return whether an update stops a replica and so counts against the disruption budget."""
    bake = inputs.rollback_policy.bake
    limits = inputs.rollback_policy.limits
    current = inputs.places.get(place.slot)
    change = RevisionChange(
        place=place,
        current=current,
        newest=limits.deployments.get(place.deployment),
        has_failed=current is not None and bake.has_failed(current.slot, current.version),
        starts_first=_starts_first(place, inputs),
        is_running_as_blue=place in old_blue_green_replicas(inputs.places, bake.state),
    )
    return needs_update_permit(change)
