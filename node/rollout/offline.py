"""Rollout decisions that a device makes itself, under an assignment from an offline bundle.

Such an assignment is *ahead*: it names the newest revisions as if every wave were open. The device
then does what the hub would have done, based on its neighbours' signed reports:

- A replica stays at its revision until its wave opens, and for good if the new revision has failed
  on any device.
- With ``on_failure = "rollback"``, a replica also returns from a revision that has failed.
- A replica that the new revision no longer has runs until the wave opens, and returns in a
  rollback.
- A replica that this device took over by failover is updated here, like an assigned one.

The result is checked like any assignment from the hub. Only a device with such an assignment
imports this module.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace
from node.rollout import limits, revision_rules
from node.rollout.limits import AssignedReplicas, PlacementRules


def removed_replicas(
    places: Iterable[ReplicaPlace], rules: PlacementRules
) -> tuple[ReplicaPlace, ...]:
    """Return the replicas that run a rollback target and have no successor on this device."""
    removed = {
        place.slot: place
        for place in places
        if (newest := _in_rollout(place, rules)) and place.version == newest.fallback
        if not _is_allowed(replace(place, version=newest.version), rules)
    }
    return tuple(place for _, place in sorted(removed.items()))


def with_takeovers(
    ahead: Assignment, current: AssignedReplicas, rules: PlacementRules
) -> Assignment:
    """Add the replicas that this device took over, at their revisions in the failover plan."""
    assigned = {each.slot for each in ahead.replicas}
    taken_over = (
        replace(place, version=rules.device.planned[slot].version)
        for slot, place in sorted(current.items())
        if slot not in assigned and limits.is_taken_over(place, rules)
    )
    allowed = (each for each in taken_over if _is_allowed(each, rules))
    return replace(ahead, replicas=(*ahead.replicas, *allowed))


def current_assignment(
    ahead: Assignment,
    current: AssignedReplicas,
    removed: Iterable[ReplicaPlace],
    rules: PlacementRules,
) -> Assignment:
    """Return the part of an assignment that applies now."""
    chosen = (_choose_revision(each, current.get(each.slot), rules) for each in ahead.replicas)
    places = {each.slot: each for each in chosen if each is not None}
    for place in removed:
        newest = rules.deployments[place.deployment]
        is_waiting = place.slot in current and not _may_begin(newest, rules)
        if (is_waiting or _must_roll_back(newest, rules)) and _is_allowed(place, rules):
            places.setdefault(place.slot, place)
    return replace(ahead, replicas=tuple(places.values()))


def _choose_revision(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: PlacementRules
) -> ReplicaPlace | None:
    """Return the replica at the revision that it should run now, or None if it should not run."""
    newest = _in_rollout(place, rules)
    gates = rules.device.rollout_gates
    if newest is None or place.version != newest.version:
        return place
    if (place.slot, place.version) in gates.failed_slots:
        return place  # `node.rollout.rollback` decides what runs instead
    fallback = replace(place, version=newest.fallback)
    target = fallback if _is_allowed(fallback, rules) else None
    if current is not None and current.version == place.version:
        can_roll_back = rules.deployment_for_replica(fallback) is not None
        return target if can_roll_back and _must_roll_back(newest, rules) else place
    if _may_begin(newest, rules, has_window=False):
        return place
    if current is not None:
        return replace(place, version=current.version)
    return None if gates.is_catching_up else target


def _may_begin(newest: Deployment, rules: PlacementRules, *, has_window: bool = True) -> bool:
    """Return whether this device may begin a revision; ``has_window`` also checks the time."""
    gates = rules.device.rollout_gates
    name = rules.device.name
    has_failed = gates.proofs.any_device_reported_failure(newest.name, newest.version)
    if has_failed or gates.is_catching_up:
        return False
    decision = revision_rules.check_update(newest, gates, name, is_running=has_window)
    return decision == revision_rules.REVISION_ALLOWED


def _must_roll_back(newest: Deployment, rules: PlacementRules) -> bool:
    gates = rules.device.rollout_gates
    is_paused = newest.rollout is not None and newest.rollout.on_failure == "pause"
    return gates.is_aborted(newest) if is_paused else gates.has_revision_failed(newest)


def _in_rollout(place: ReplicaPlace, rules: PlacementRules) -> Deployment | None:
    """Return the newest revision of a replica's deployment, if it is rolled out in waves."""
    newest = rules.deployments.get(place.deployment)
    return newest if newest and newest.rollout and newest.fallback else None


def _is_allowed(place: ReplicaPlace, rules: PlacementRules) -> bool:
    return limits.check_placement_rules(place, rules) is None
