"""Failover of co-located replicas: the device that owns a group's first replica owns them all.

A failover step considers only the first replica, so that two neighbours cannot end up with parts of
a group. The other replicas copy its owner, takeover counter, wait reasons and ownership claims.
Only leases are held for each replica (`node.lease.groups`).
"""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from edge.names import Slot, deployment_of
from edge.placement import colocation
from netmesh.view import MeshView
from node.failover import conflicts
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.owners import OwnershipTable, ReplicaOwner
from node.failover.state_machine import FailoverStateMachine
from node.lease.groups import LeaseGroup

ColocationGroups = Mapping[Slot, tuple[Slot, ...]]
"""Groups of replicas that must share a device, each keyed by its first replica's ID."""


def run_grouped_failover(
    failover: FailoverStateMachine, inputs: FailoverInput, now: float
) -> FailoverOutcome:
    """Run the failover state machine once, treating co-located replicas as one replica."""
    groups = find_colocation_groups(inputs)
    if not groups:
        return failover.step(inputs, now)
    ownership = failover.ownership
    others = frozenset(slot for slots in groups.values() for slot in slots[1:])
    versions = {slot: each for slot, each in ownership.versions.items() if slot in others}
    ended = ownership.finished_runs(others)
    for slots in groups.values():
        _seed_first_slot(ownership, slots)
    outcome = failover.step(keep_one_replica_per_group(inputs, groups), now)
    for first, slots in groups.items():
        if owner := ownership.owners.get(first):
            ownership.owners.update(dict.fromkeys(slots, owner))
    ownership.versions |= versions
    ownership.ended |= ended
    conflicts.record_claimed_revisions(ownership, conflicts.collect_ownership_claims(inputs))
    return copy_result_to_group_members(outcome, inputs, groups, ownership)


def find_colocation_groups(inputs: FailoverInput) -> dict[Slot, tuple[Slot, ...]]:
    """Return the groups of replicas that must share a device, keyed by their first replica.

    An update may change the failover mode. While any member is ``strict``, so is the first.
    """

    def rank(slot: Slot) -> tuple[bool, bool, Slot]:
        is_strict = inputs.movable[slot].is_strict
        return not is_strict, is_strict and slot not in inputs.planned, slot

    groups: dict[tuple[str, str], list[Slot]] = {}
    for slot in sorted((s for s, each in inputs.movable.items() if each.co_located), key=rank):
        key = (deployment_of(slot), colocation.colocation_group_key(slot))
        groups.setdefault(key, []).append(slot)
    return {slots[0]: tuple(slots) for slots in groups.values()}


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
    elif ownership.owners.setdefault(slots[0], newest).term < newest.term:
        ownership.owners[slots[0]] = newest  # a new group must not lower a member's term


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
        local={**inputs.local, **combined},
        lease_groups={
            first: _lease_group(inputs, slots)
            for first, slots in groups.items()
            if inputs.movable[first].is_strict
        },
        planned_members=frozenset(inputs.planned),
    )


def _lease_group(inputs: FailoverInput, slots: tuple[Slot, ...]) -> LeaseGroup:
    strict = tuple(slot for slot in slots if inputs.movable[slot].is_strict)
    required = tuple(slot for slot in strict if slot in inputs.planned) or strict
    return LeaseGroup(
        required=required,
        unplanned=tuple(slot for slot in strict if slot not in required),
        running=frozenset(slot for slot in strict if inputs.local_state(slot).is_running),
        starting=frozenset(slot for slot in strict if inputs.local_state(slot).is_starting),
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
        # A joining member's last owner may still have its lease. It would outbid a claim to run the
        # member, and then keep it as if it had taken it over.
        needs_lease = inputs.movable[slot].is_strict and slot in inputs.planned
        is_joining = needs_lease and slot not in outcome.leases and not local.is_running
        if is_joining and claim.state == "running":
            claims[slot] = replace(claims[slot], state="prepared")
    return replace(
        outcome,
        owned=places,
        versions=ownership.last_revisions((*places, *standby), inputs.versions),
        ended=ownership.finished_runs(places),
        waits=_expand(outcome.waits, groups),
        lapsed=frozenset(_expand(dict.fromkeys(outcome.lapsed), groups)),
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


def _only_first[ValueT](
    values: Mapping[Slot, ValueT], groups: ColocationGroups
) -> dict[Slot, ValueT]:
    """Drop the values of all replicas in a co-located group but the first."""
    others = {slot for slots in groups.values() for slot in slots[1:]}
    return {slot: each for slot, each in values.items() if slot not in others}


def _collapse_to_highest[ValueT](
    values: Mapping[Slot, ValueT], groups: ColocationGroups, rank: Callable[[ValueT], Any]
) -> dict[Slot, ValueT]:
    """Keep the highest value of each co-located group, under the group's first replica."""
    highest = {
        first: max((values[slot] for slot in slots if slot in values), key=rank)
        for first, slots in groups.items()
        if not values.keys().isdisjoint(slots)
    }
    return _only_first(values, groups) | highest


def _expand[ValueT](values: Mapping[Slot, ValueT], groups: ColocationGroups) -> dict[Slot, ValueT]:
    """Copy the value of each co-located group's first replica to its other replicas."""
    return {slot: each for first, each in values.items() for slot in groups.get(first, (first,))}
