"""Rolls back the failed rename of a ``strict`` service while the hub is unreachable.

The replica with the new name is stopped, but keeps its owner and can still fail over. The same
device runs the replica with the old name (the *predecessor*) as if it had taken it over, so the hub
accepts that when it is back. `node.failover.layout_edits.rename_rollback` decides when.

This does not apply to a service with volumes or in a ``together`` group. Those depend on the
failover plan, which only the hub can change.
"""

from collections.abc import Container

from edge.model import ReplicaPlace
from edge.names import deployment_of, parts_of
from edge.placement import slot_kinds
from edge.placement.layout_edits.renames import strict_only_in
from node.rollout.limits import AssignedReplicas, PlacementRules

FIRST_TAKEOVER_TERM = 2
"""The voters' denials raise this term if the predecessor has had a higher one."""


def find_predecessor(slot: str, rules: PlacementRules) -> ReplicaPlace | None:
    """Return the replica under its old name that a rollback of a rename would run, or None."""
    planned = rules.device.planned.get(slot)
    newest = rules.deployments.get(deployment_of(slot))
    rollout = newest.effective_rollout if newest else None
    if not (planned and newest and rollout and planned.version == newest.version):
        return None
    target = rules.revisions.get((newest.name, newest.fallback))
    if target is None or rollout.on_failure != "rollback":
        return None
    added = strict_only_in(newest, target)
    removed = strict_only_in(target, newest)
    name, separator, suffix = parts_of(slot)
    if [each.name for each in added] != [name] or len(removed) != 1:
        return None
    if newest.together or target.together or any(e.run or e.volumes for e in (*added, *removed)):
        return None
    former = f"{newest.name}/{removed[0].name}{separator}{suffix}"
    if former in rules.device.planned or not slot_kinds.workload_has_replica(removed[0], former):
        return None
    return ReplicaPlace(
        slot=former,
        deployment=newest.name,
        workload=removed[0].name,
        version=target.version,
        term=FIRST_TAKEOVER_TERM,
    )


def restorable_predecessors(
    places: AssignedReplicas, rules: PlacementRules
) -> dict[str, ReplicaPlace]:
    """Return the failed renames that this device could roll back without the hub.

    The result maps the new ID of each local replica that has failed to the replica under its old
    name, at the rollback target. A replica is left out if the old one may not run on this device.
    """
    gates = rules.device.rollout_gates
    if gates.is_ahead:  # see `node.rollout.offline`
        return {}
    return {
        slot: predecessor
        for slot, place in places.items()
        if (slot, place.version) in gates.failed_slots and slot not in rules.device.ownership.others
        if (predecessor := find_predecessor(slot, rules)) and rules.allows(predecessor)
        if place.version == rules.device.planned[slot].version
    }


def restored_predecessors(
    places: AssignedReplicas, reverted: Container[str] | None, rules: PlacementRules
) -> list[ReplicaPlace]:
    """Return the replicas to run under their old names, because their rename was rolled back.

    ``places`` has this device's replicas. ``reverted`` has the new IDs whose rename the failover
    loop has decided to roll back. If it is None, only the old names that are already in ``places``
    are returned.
    """
    return [
        places.get(each.slot, each)
        for slot, each in restorable_predecessors(places, rules).items()
        if (each.slot in places if reverted is None else slot in reverted)
    ]
