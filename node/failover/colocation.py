"""Failover of co-located replicas: the device that owns a group's first replica owns them all.

A failover step considers only the first replica, so that two neighbours cannot end up with parts of
a group. The other replicas copy its owner, takeover counter, wait reasons and ownership claims.
"""

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

from msgspec.structs import replace

from edge.names import Slot
from edge.placement import colocation
from netmesh.view import MeshView
from node.desired.site_config import MovableReplica
from node.failover import conflicts
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.owners import OwnershipTable, ReplicaOwner
from node.failover.state_machine import FailoverStateMachine

ColocationGroups = Mapping[Slot, tuple[Slot, ...]]
"""Groups of replicas that must share a device, each keyed by its first replica's ID."""
ValueT = TypeVar("ValueT")


def run_grouped_failover(
    failover: FailoverStateMachine, inputs: FailoverInput, now: float
) -> FailoverOutcome:
    """Run the failover state machine once, treating co-located replicas as one replica."""
    groups = find_colocation_groups(inputs.movable)
    if not groups:
        return failover.step(inputs, now)
    ownership = failover.ownership
    others = frozenset(slot for slots in groups.values() for slot in slots[1:])
    versions = {slot: each for slot, each in ownership.versions.items() if slot in others}
    ended = ownership.finished_runs(others)
    for slots in groups.values():
        _seed_first_slot(ownership, slots)
    outcome = failover.step(keep_one_replica_per_group(inputs, groups), now)
    if inputs.has_plan:  # any member may return to a `strict` revision, and ask for its lease
        failover.voter.planned = frozenset(inputs.planned)
    for first, slots in groups.items():
        if owner := ownership.owners.get(first):
            ownership.owners.update(dict.fromkeys(slots, owner))
    ownership.versions |= versions
    ownership.ended |= ended
    conflicts.record_claimed_revisions(ownership, conflicts.collect_ownership_claims(inputs))
    return copy_result_to_group_members(outcome, inputs, groups, ownership)


def find_colocation_groups(movable: Mapping[Slot, MovableReplica]) -> dict[Slot, tuple[Slot, ...]]:
    """Return the groups of replicas that must share a device, keyed by their first replica."""
    groups: dict[Slot, tuple[Slot, ...]] = {}
    # A replica that still runs a `strict` revision follows its own lease.
    strict = {slot for slot, entry in movable.items() if entry.is_strict}
    for slot, entry in movable.items():
        if entry.co_located:
            members = colocation.colocated_replicas(entry.placement_request, slot)
            slots = tuple(sorted(member for member, _ in members if member not in strict))
            groups[slots[0]] = slots
    return groups


def _seed_first_slot(ownership: OwnershipTable, slots: tuple[Slot, ...]) -> None:
    """Record the owner of a co-located group as the owner of its first replica.

    The first replica may differ between revisions. If an operator removed any replica of the group
    from its device, the whole group has no owner.
    """
    recorded = [ownership.owners[slot] for slot in slots if slot in ownership.owners]
    if not recorded:
        return
    newest = max(recorded, key=lambda each: (each.term, each.device))
    if any(not each.device for each in recorded):  # one replica was given up
        ownership.owners[slots[0]] = ReplicaOwner(device="", term=newest.term)
    else:
        ownership.owners.setdefault(slots[0], newest)


def keep_one_replica_per_group(inputs: FailoverInput, groups: ColocationGroups) -> FailoverInput:
    """Return the failover input with each co-located group reduced to its first replica."""
    combined = {first: _combine([*map(inputs.local_state, e)]) for first, e in groups.items()}
    # A group is taken over if any of it can run: the rollback target may have fewer workloads.
    runnable = {first for first, slots in groups.items() if set(slots) - inputs.refused.keys()}
    return replace(
        inputs,
        refused={slot: why for slot, why in inputs.refused.items() if slot not in runnable},
        view=_collapse_claims(inputs.view, groups),
        movable=_only_first(inputs.movable, groups),
        planned=_collapse_to_highest(inputs.planned, groups, lambda each: each[::-1]),
        versions=_collapse_to_highest(inputs.versions, groups, lambda each: each),
        assigned=_collapse_to_highest(inputs.assigned, groups, lambda each: each),
        local=_only_first(inputs.local, groups) | combined,
    )


def copy_result_to_group_members(
    outcome: FailoverOutcome,
    inputs: FailoverInput,
    groups: ColocationGroups,
    ownership: OwnershipTable,
) -> FailoverOutcome:
    """Copy the failover result of each co-located group's first replica to the others.

    ``ownership`` records what each replica last ran.
    """
    places = _expand(outcome.owned, groups)
    standby = tuple(_expand(dict.fromkeys(outcome.standby), groups))
    claims = {}
    for slot, claim in _expand(outcome.claims, groups).items():
        local = inputs.local_state(slot)
        version = local.version or claim.version
        claims[slot] = replace(claim, slot=slot, version=version, ended=local.ended)
    return replace(
        outcome,
        owned=places,
        versions=ownership.last_revisions((*places, *standby), inputs.versions),
        ended=ownership.finished_runs(places),
        waits=_expand(outcome.waits, groups),
        unschedulable=_expand(outcome.unschedulable, groups),
        standby=standby,
        claims=claims,
        events=tuple(
            replace(event, subject=slot)
            for event in outcome.events
            for slot in groups.get(Slot(event.subject), (event.subject,))
        ),
    )


def _combine(replicas: list[LocalReplicaState]) -> LocalReplicaState:
    """Combine several containers' states; a group is healthy only if all are."""
    return LocalReplicaState(
        is_running=any(each.is_running for each in replicas),
        is_healthy=all(each.is_healthy for each in replicas),
        running_for=max(each.running_for for each in replicas),
        is_prepared=all(each.is_prepared for each in replicas),
        version=replicas[0].version,
        ended=replicas[0].ended,
    )


def _collapse_claims(view: MeshView, groups: ColocationGroups) -> MeshView:
    """Treat a peer's claim to any replica of a co-located group as a claim to the first."""
    gossip = {
        device: {**_first_slot_claims(entries, groups), **entries}
        for device, entries in view.gossip.items()
    }
    return replace(view, gossip=gossip)


def _first_slot_claims(entries: Mapping[str, bytes], groups: ColocationGroups) -> dict[str, bytes]:
    members = ((first, slot) for first, slots in groups.items() for slot in reversed(slots))
    return {first: entries[slot] for first, slot in members if slot in entries}


def _only_first(values: Mapping[Slot, ValueT], groups: ColocationGroups) -> dict[Slot, ValueT]:
    """Drop the values of all replicas in a co-located group but the first."""
    others = {slot for slots in groups.values() for slot in slots[1:]}
    return {slot: each for slot, each in values.items() if slot not in others}


def _collapse_to_highest(
    values: Mapping[Slot, ValueT], groups: ColocationGroups, rank: Callable[[ValueT], Any]
) -> dict[Slot, ValueT]:
    """Keep the highest value of each co-located group, under the group's first replica."""
    highest = {
        first: max((values[slot] for slot in slots if slot in values), key=rank)
        for first, slots in groups.items()
        if not values.keys().isdisjoint(slots)
    }
    return _only_first(values, groups) | highest


def _expand(values: Mapping[Slot, ValueT], groups: ColocationGroups) -> dict[Slot, ValueT]:
    """Copy the value of each co-located group's first replica to its other replicas."""
    return {slot: each for first, each in values.items() for slot in groups.get(first, (first,))}
