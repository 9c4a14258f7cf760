"""Chooses the revision that a replica runs: the first candidate without an obstacle.

The hub, an offline bundle, a takeover and a rollback differ only in their candidates. Every
candidate must be stored, eligible on this device, not failed, and in an open wave. This is the
device's check of the hub, and a security boundary.
"""

from collections.abc import Collection, Iterable
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from edge.model import ReplicaPlace
from edge.names import deployment_of, workload_of
from edge.placement import colocation, slot_kinds
from edge.trust import Refused
from node.rollout import limits, revision_rules
from node.rollout.bake_time import BakeState
from node.rollout.limits import PlacementRules
from node.rollout.revision_rules import Obstacle


class Candidate(Struct, frozen=True):
    """A replica at a revision that it might run."""

    place: ReplicaPlace
    source: Literal["assignment", "bundle", "takeover", "fallback", "current", "rollback"]
    """A ``fallback`` is tried only if the rollout is closed to the candidate before it."""
    is_admitted: bool = False
    """Whether this device's own records allow the revision, so that no wave needs to be open."""


Candidates = tuple[Candidate, ...]


class RevisionChoice(Struct, kw_only=True):
    """The revision to run, and the preferred ones that were passed over."""

    place: ReplicaPlace | None = None
    refused: tuple[Refused, ...] = ()
    last_refused: ReplicaPlace | None = None
    deferred: ReplicaPlace | None = None
    """The update that waits for its maintenance window."""


def choose_revision(
    candidates: Iterable[Candidate],
    current: ReplicaPlace | None,
    rules: PlacementRules,
    bake: BakeState,
) -> RevisionChoice:
    """Choose the first candidate that may run, or its rollback target if it has failed here."""
    choice = RevisionChoice()
    is_closed = False
    for candidate in candidates:
        if candidate.source == "fallback" and not is_closed:
            continue
        place = candidate.place
        obstacle = find_obstacle(candidate, current, rules)
        if obstacle is None:
            return replace(choice, place=place)
        if obstacle.code == "failed":
            return replace(choice, place=_replace_failed(place, current, rules, bake))
        is_closed = obstacle.code == "closed"
        if obstacle.code == "window":
            choice.deferred = place
        elif not is_closed or candidate.source == "assignment":  # the hub must respect the waves
            choice.refused += (limits.refuse_placement(place, obstacle.problem),)
            choice.last_refused = place
    return choice


def find_obstacle(
    candidate: Candidate, current: ReplicaPlace | None, rules: PlacementRules
) -> Obstacle | None:
    """Return why a candidate cannot run now, or None."""
    place = candidate.place
    device = rules.device
    gates = device.rollout_gates
    gate = None
    if not candidate.is_admitted:
        newest = rules.deployments.get(place.deployment)
        if newest is None:
            return Obstacle("invalid", f"this device has no signed deployment {place.deployment!r}")
        gate = revision_rules.check_revision_change(place, current, newest, gates, device.name)
    if gate and gate.code != "window":
        return gate
    # Compare the names too, or the hub could relabel a replica as one whose document is not here.
    is_running = current is not None and current == replace(
        place, term=current.term, ended=current.ended
    )
    is_document_lost = is_running and rules.deployment_for_replica(place) is None
    is_kept = is_document_lost or candidate.source == "current"
    if not is_kept and (problem := limits.placement_problem(place, rules)):
        return Obstacle("invalid", problem)
    return Obstacle("failed") if (place.slot, place.version) in gates.failed_slots else gate


def current_candidate(place: ReplicaPlace) -> Candidate:
    """Return the candidate that leaves a valid replica as it is."""
    return Candidate(place, "current", is_admitted=True)


def assigned_candidate(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: PlacementRules
) -> Candidate:
    """Return the candidate for a replica in the hub's assignment.

    The hub may not know yet that a revision has failed here, so that is no refusal. A revision that
    was accepted before needs no open wave if the saved replica list was damaged. Neither
    justifies a downgrade.
    """
    gates = rules.device.rollout_gates
    key = (place.slot, place.version)
    is_known = key in gates.failed_slots or (current is None and key in gates.admitted)
    is_downgrade = current is not None and current.version > place.version
    is_admitted = is_known and not is_downgrade and place.deployment in rules.deployments
    return Candidate(place, "assignment", is_admitted=is_admitted)


def takeover_candidates(slot: str, term: int, rules: PlacementRules) -> Candidates:
    """Return the candidates for a replica that this device takes over from a neighbour."""
    name = deployment_of(slot)
    device = rules.device
    newest = rules.deployments.get(name)
    version = newest.version if newest else 0
    place = ReplicaPlace(
        slot=slot, deployment=name, workload=workload_of(slot), version=version, term=term
    )
    if newest is None or newest.rollout is None or not newest.fallback:
        return (Candidate(place, "takeover"),)
    announced = replace(place, version=device.ownership.superseded.get(slot, 0))
    if _may_continue(announced, rules):
        return (Candidate(announced, "takeover", is_admitted=True),)
    fallback = replace(place, version=newest.fallback)
    planned = device.planned.get(slot)  # the only source for a replica without failover
    if device.ownership.versions.get(slot, planned.version if planned else 0) == newest.fallback:
        return (Candidate(fallback, "takeover"),)  # even if not stored: the newest may have failed
    has_fallback = rules.deployment_for_replica(fallback) is not None
    is_admitted = not has_fallback or device.rollout_gates.has_begun_here(newest)
    return Candidate(place, "takeover", is_admitted=is_admitted), Candidate(fallback, "fallback")


def _may_continue(place: ReplicaPlace, rules: PlacementRules) -> bool:
    """Return whether a takeover may keep a superseded revision.

    A blue-green one may never have been promoted.
    """
    signed = rules.deployment_for_replica(place)
    if signed is None or (signed.rollout and signed.rollout.strategy == "blue-green"):
        return False
    return rules.allows(place)


def refused_takeovers(slots: Collection[str], rules: PlacementRules) -> dict[str, str]:
    """Return the replicas for which a rollout leaves this device no revision, with the reason.

    They would run the rollback target, which does not allow them here. If it allows one elsewhere,
    the rest of its co-location group is refused too, so that another device takes all of it.
    """
    refused = {}
    groups = {}
    for slot in slots:
        candidates = takeover_candidates(slot, 0, rules)
        place = candidates[-1].place
        newest = rules.deployments.get(place.deployment)
        if newest is None or place.version != newest.fallback:
            continue
        cause = "the replica has not been updated"
        if len(candidates) > 1:
            obstacle = find_obstacle(candidates[0], None, rules)
            if obstacle is None or obstacle.code != "closed":
                continue
            cause = obstacle.problem
        elif rules.deployment_for_replica(place) is None:
            continue  # see `revision_rules.missing_rollback_targets`
        if problem := limits.placement_problem(place, rules):
            refused[slot] = f"{cause}; in revision {place.version}, {problem}"
            workload = rules.workload(place)
            if newest.together and workload and slot_kinds.workload_has_replica(workload, slot):
                groups[_group_of(slot)] = refused[slot]
    return {slot: groups[_group_of(slot)] for slot in slots if _group_of(slot) in groups} | refused


def _group_of(slot: str) -> tuple[str, str]:
    return deployment_of(slot), colocation.colocation_group_key(slot)


def rollback_target(
    place: ReplicaPlace, rules: PlacementRules, bake: BakeState
) -> ReplicaPlace | None:
    """Return the replica at the revision to roll back to, or None if there is none.

    The candidates are the old side of a blue-green rollout, the deployment's signed rollback
    target, and the replica's previous revision. One that has failed here is the last resort, and
    only if it has no rollback target itself: it was then being retried until the update.
    """
    signed = rules.deployment_for_replica(place)
    if signed is None or not signed.fallback:
        return None
    last_resort = None
    for version in (bake.blue_revision(place), signed.fallback, bake.before.get(place.slot, 0)):
        if not 0 < version < place.version:
            continue
        candidate = Candidate(replace(place, version=version), "rollback", is_admitted=True)
        obstacle = find_obstacle(candidate, None, rules)
        if obstacle is None:
            return candidate.place
        older = rules.deployment_for_replica(candidate.place)
        if obstacle.code == "failed" and older and not older.fallback:
            last_resort = last_resort or candidate.place
    return last_resort


def _replace_failed(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: PlacementRules, bake: BakeState
) -> ReplicaPlace:
    """Return what runs instead of a failed revision. Without a rollback target, it is retried."""
    if current is not None and current.version < place.version:
        return replace(place, version=current.version)
    return rollback_target(place, rules, bake) or place
