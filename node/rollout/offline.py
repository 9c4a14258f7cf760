"""Rollout decisions that a device makes itself, under an assignment from an offline bundle.

Such an assignment is *ahead*: it names the newest revisions as if every wave were open. The device
then does what the hub would have done, based on its neighbours' signed reports:

- A replica stays at its revision until its wave opens, and for good if the new revision has failed
  on any device.
- With ``on_failure = "rollback"``, a replica also returns from a revision that has failed.
- A replica that the new revision no longer has runs until the wave opens, and returns in a
  rollback. Meanwhile, a replica that may continue it under another name does not run.
- A replica that this device took over by failover is updated here, like an assigned one.

This module only lists candidates, which `node.rollout.revision_choice` checks like the hub's. Only
a device with such an assignment imports it.
"""

from collections.abc import Iterable
from itertools import product

from msgspec.structs import replace

from edge.documents import Assignment, Deployment
from edge.model import ReplicaPlace
from edge.placement import layouts
from node.rollout import limits, revision_choice, revision_rules
from node.rollout.limits import AssignedReplicas, PlacementRules
from node.rollout.revision_rules import Candidate, Candidates


def removed_replicas(
    places: Iterable[ReplicaPlace], rules: PlacementRules
) -> tuple[ReplicaPlace, ...]:
    """Return the replicas that run a rollback target and have no successor on this device."""
    removed = {
        place.slot: place
        for place in places
        if (newest := _in_rollout(place, rules)) and place.version == newest.fallback
        if not rules.allows(replace(place, version=newest.version))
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
    allowed = filter(rules.allows, taken_over)
    return replace(ahead, replicas=(*ahead.replicas, *allowed))


def bundle_candidates(
    ahead: Assignment,
    current: AssignedReplicas,
    removed: Iterable[ReplicaPlace],
    rules: PlacementRules,
) -> dict[str, Candidates]:
    """Return the candidates of each replica that may run now, by replica ID."""
    offers = {
        place.slot: candidates
        for place in ahead.replicas
        if (candidates := _candidates(place, current.get(place.slot), rules))
    }
    for place in removed:
        newest = rules.deployments[place.deployment]
        is_waiting = place.slot in current and not _may_begin(newest, rules)
        if (is_waiting or _must_roll_back(newest, rules)) and rules.allows(place):
            offers.setdefault(place.slot, (Candidate(place, "bundle"),))
    return offers


def early_successors(
    removed: Iterable[ReplicaPlace], places: AssignedReplicas, rules: PlacementRules
) -> set[str]:
    """Return the ``places`` that may continue a removed replica which is still among them."""
    pairs = product((e for e in removed if e.slot in places), places.values())
    return {
        new.slot
        for old, new in pairs
        if old.deployment == new.deployment and old.version < new.version
        if (before := rules.deployment_for_replica(old))
        if (after := rules.deployment_for_replica(new))
        if layouts.must_stop_before(before, old.slot, after, new.workload)
    }


def _candidates(
    place: ReplicaPlace, current: ReplicaPlace | None, rules: PlacementRules
) -> Candidates:
    newest = _in_rollout(place, rules)
    gates = rules.device.rollout_gates
    has_failed = (place.slot, place.version) in gates.failed_slots
    if newest is None or place.version != newest.version or has_failed:
        return (revision_choice.assigned_candidate(place, current, rules),)
    target = replace(place, version=newest.fallback)
    is_updated = current is not None and current.version == place.version
    if is_updated and rules.deployment_for_replica(target) and _must_roll_back(newest, rules):
        return (Candidate(target, "bundle"),) if rules.allows(target) else ()
    waiting = replace(place, version=current.version) if current else target
    if gates.is_catching_up:
        return (Candidate(waiting, "bundle"),) if current else ()
    if current or rules.allows(target):
        return Candidate(place, "bundle"), Candidate(waiting, "fallback")
    return (Candidate(place, "bundle"),)


def _may_begin(newest: Deployment, rules: PlacementRules) -> bool:
    """Return whether this device may replace running replicas with a revision now."""
    gates = rules.device.rollout_gates
    obstacle = revision_rules.check_update(newest, gates, rules.device.name, is_running=True)
    return obstacle is None and not gates.is_catching_up


def _must_roll_back(newest: Deployment, rules: PlacementRules) -> bool:
    gates = rules.device.rollout_gates
    is_paused = newest.rollout is not None and newest.rollout.on_failure == "pause"
    return gates.is_aborted(newest) if is_paused else gates.has_revision_failed(newest)


def _in_rollout(place: ReplicaPlace, rules: PlacementRules) -> Deployment | None:
    """Return the newest revision of a replica's deployment, if it is rolled out in waves."""
    newest = rules.deployments.get(place.deployment)
    return newest if newest and newest.fallback else None
