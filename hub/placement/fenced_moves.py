"""Finds the ``strict`` replicas that stay unassigned while they move (`hub.placement.fencing`)."""

from collections.abc import Iterator, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.names import NodeName, Slot, deployment_of, parts_of
from edge.placement.layout_edits.renames import outline_revision
from edge.placement.replica_revisions import replica_spec
from hub.fleet.devices import DeviceStatus
from hub.placement import colocation, fencing, kept_revisions, moves
from hub.placement.inputs import (
    CurrentPlacement,
    DesiredPlacement,
    PreviousPlacements,
    ReplicaOwner,
    ReplicaOwners,
    target_spec,
)
from hub.placement.layout_edits import successors


class FencedPlacement(Struct, frozen=True, kw_only=True):
    """The replicas that may be assigned now. The other fields are those of `AssignmentChanges`."""

    places: dict[Slot, NodeName]
    waiting: Mapping[Slot, tuple[NodeName, str]]
    lease_ends: Mapping[Slot, float]
    in_transit: frozenset[Slot]
    terms: Mapping[Slot, int]
    """The next `CurrentPlacement.fenced_terms`."""
    wake_at: float | None


def fence_replicas(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    owners: ReplicaOwners,
    places: dict[Slot, NodeName],
) -> FencedPlacement:
    """Remove the replicas that could run beside their old copy, predecessor or successor."""
    places = _drop_predecessors(desired, current, previous, places)
    current = replace(current, fenced_terms=_still_fenced(current, previous, owners, places))
    to_fence = {
        s: node for s, node in places.items() if not _follows_data(desired, current, s, node)
    }
    waiting, lease_ends = _find_waiting(desired, current, previous, owners, to_fence)
    arrived = {s: node for s, node in to_fence.items() if s not in waiting and s not in previous}
    ended = _ended_predecessors(desired, current, owners, arrived)
    return FencedPlacement(
        places={slot: node for slot, node in places.items() if slot not in waiting},
        waiting=waiting,
        lease_ends={slot: at for slot, at in lease_ends.items() if slot in waiting},
        in_transit=frozenset(e for e in waiting if e in previous or e in current.in_transit),
        terms={**current.fenced_terms, **{e: owners[e].term for e in ended if e not in places}},
        wake_at=min((at for at in lease_ends.values() if at > current.now), default=None),
    )


def _still_fenced(
    current: CurrentPlacement,
    previous: PreviousPlacements,
    owners: ReplicaOwners,
    places: Mapping[Slot, NodeName],
) -> dict[Slot, int]:
    """Forget the end of each predecessor that returns, or has returned under an older hub."""
    if not current.fenced_terms:
        return {}
    devices = (each for each in current.statuses.values() if not each.is_revoked)
    running = {e.slot for device in devices for e in device.replicas if e.state != "waiting"}
    return {
        slot: term
        for slot, term in current.fenced_terms.items()
        if slot in owners and owners[slot].term == term
        if not (slot in places or slot in previous or slot in running)
    }


def _ended_predecessors(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    arrived: Mapping[Slot, NodeName],
) -> Iterator[Slot]:
    """Yield the predecessors at other sites that the newly assigned replicas have outlasted."""
    fences = _fencing_input(current)
    for slot, node in arrived.items():
        for former in _predecessor_leases(desired, current, owners, slot, node):
            owner = owners[former]
            has_waited = slot not in current.in_transit
            if has_waited or not (
                fencing.fencing_wait_reason(fences, former, owner.node, node, term=owner.term)
                or fencing.may_have_unreported_copy(fences, former, owner.node, node)
            ):
                yield former


def _fencing_input(current: CurrentPlacement) -> fencing.FencingInput:
    return fencing.FencingInput(
        statuses=current.statuses,
        last=current.last,
        plans=current.plans,
        voters=current.voters,
        reports=current.reports,
    )


def _drop_predecessors(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    places: dict[Slot, NodeName],
) -> dict[Slot, NodeName]:
    """Remove the ``strict`` replicas that a rollout would keep beside their successors."""
    if not desired.previous:
        return places
    replaced = successors.replaced_replicas(
        successors.PlacedReplica(
            slot=slot,
            site=current.statuses[node].site,
            outline=outline_revision(*spec),
            priority=(
                spec[0].version == desired.deployments[spec[0].name].version,
                slot in previous,
                spec[0].version,
            ),
        )
        for slot, node in places.items()
        if "@" not in slot and deployment_of(slot) in desired.previous
        if (spec := target_spec(desired, slot)) and spec[1].failover == "strict"
    )
    return {slot: node for slot, node in places.items() if slot not in replaced}


def _follows_data(
    desired: DesiredPlacement, current: CurrentPlacement, slot: Slot, node: NodeName
) -> bool:
    """Return whether a replica in a rollout has stopped, and its data was handed to ``node``.

    It moves at once, because an unassigned replica has no revision to keep.
    """
    owner = current.slot_owners.get(slot) if slot in desired.versions else None
    if owner is None or owner.node == node:
        return False
    holder = current.statuses.get(owner.node)
    plan = current.plans.get(current.statuses[node].site)
    return bool(holder and node == kept_revisions.handover_target(slot, owner.term, holder, plan))


def _find_waiting(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    owners: ReplicaOwners,
    places: Mapping[Slot, NodeName],
) -> tuple[dict[Slot, tuple[NodeName, str]], dict[Slot, float]]:
    """Return `AssignmentChanges.waiting`, and the ends of revoked devices' leases."""
    lease_ends = {}
    waiting = _leaving_strict(desired, current, previous, places)
    fences = _fencing_input(current)
    for slot, node in places.items():
        if "@" in slot or (node in previous.get(slot, ()) and not _is_moving(owners, slot, node)):
            continue
        leases = []
        # A replica outlasts its predecessors only once: their site may be offline at a later move.
        is_new = slot not in previous and slot not in current.in_transit
        awaited = _own_lease(desired, current, owners, slot, node)
        awaited |= _predecessor_leases(desired, current, owners, slot, node) if is_new else {}
        for former, lease in awaited.items():
            owner = owners[former]
            why = fencing.fencing_wait_reason(fences, former, owner.node, node, term=owner.term)
            if why and _has_failed(desired, fences, slot, owner, node):
                leases.append(lease)
            elif why := why or _restored_copy_reason(desired, current, slot, owner.node, node):
                waiting[slot] = (node, why if former == slot else f"replaces {former}, and {why}")
            elif fencing.may_have_unreported_copy(fences, former, owner.node, node):
                leases.append(max(fencing.EXTENDED_LEASE_WAIT, lease))
        if leases and slot not in waiting:
            lease_ends[slot] = current.lease_ends.get(slot, current.now + max(leases))
            if current.now < lease_ends[slot]:
                waiting[slot] = (
                    node,
                    "waits until the lease of a revoked or lost device has ended",
                )
    if not waiting:
        return waiting, lease_ends
    arriving = {s: node for s, node in places.items() if s not in owners or owners[s].node != node}
    waiting = colocation.include_colocated_in_fencing(desired.deployments, arriving, waiting)
    return waiting, lease_ends


def _has_failed(
    desired: DesiredPlacement,
    fences: fencing.FencingInput,
    slot: Slot,
    owner: ReplicaOwner,
    node: NodeName,
) -> bool:
    """Return whether a move waits only for a lost device from which the replica could fail over."""
    if not fencing.is_within_upgraded_site(fences, owner.node, node):
        return False
    others = fencing.without_lost_owner(fences, slot, owner.node)
    if others is None:
        return False
    if fencing.fencing_wait_reason(others, slot, owner.node, node, term=owner.term):
        return False
    versions = (each.version for each in fences.statuses[owner.node].replicas if each.slot == slot)
    specs = (_stored_spec(desired, slot, version) for version in versions)
    return all(each and each[1].failover != "none" for each in specs)


def _restored_copy_reason(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    slot: Slot,
    before: NodeName,
    after: NodeName,
) -> str:
    """Return why a replica must wait for a site that has rolled a rename back by itself, or "".

    `fencing.fencing_wait_reason` covers the devices that lack the site's newest plan.
    """
    holder = current.statuses.get(before)
    plan = current.plans.get(holder.site) if holder else None
    spec = target_spec(desired, slot)
    if not (plan and spec) or plan.site == current.statuses[after].site:
        return ""
    names = {slot, *successors.stored_predecessors(slot, spec, desired.history)}
    names.difference_update(each.slot for each in plan.slots)
    reasons = (
        f"waits until {device.name} stops {replica.slot}"
        for device in current.statuses.values()
        if device.site == plan.site and not device.is_revoked
        if fencing.device_has_document(device, plan)
        for replica in device.replicas
        if replica.slot in names and replica.state != "waiting"
    )
    return min(reasons, default="")


def _leaving_strict(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    places: Mapping[Slot, NodeName],
) -> dict[Slot, tuple[NodeName, str]]:
    """Return the waits of replicas that stop being ``strict`` while only a lease orders a move."""
    waiting = {}
    for name, replica in fencing.former_owners(_fencing_input(current), places):
        slot = Slot(replica.slot)
        versions = (replica.version, *(each.version for each in previous.get(slot, {}).values()))
        specs = (_stored_spec(desired, slot, each) for each in versions)
        was_strict = all(each and each[1].failover == "strict" for each in specs)
        target = target_spec(desired, slot)
        if was_strict and target and target[1].failover != "strict":
            waiting[slot] = (places[slot], f"waits until {name} stops its copy of the replica")
    return waiting


def _stays_strict(
    desired: DesiredPlacement, current: CurrentPlacement, slot: Slot, holder: DeviceStatus
) -> bool:
    """Return whether a replica needs its site's lease in every revision that a device may run."""
    devices = (each for each in current.statuses.values() if each is holder or not each.is_revoked)
    copies = [(device, e.version) for device in devices for e in device.replicas if e.slot == slot]
    if any(device.site != holder.site for device, _ in copies):
        return False
    reported = [version for _, version in copies]
    if not reported or not all(_stored_spec(desired, slot, each) for each in reported):
        return False
    stored = (each.document.version for each in desired.history.revisions(deployment_of(slot)))
    later = (_stored_spec(desired, slot, each) for each in stored if each >= min(reported))
    specs = (*later, target_spec(desired, slot), moves.find_replica_spec(desired.previous, slot))
    return all(each[1].failover == "strict" for each in specs if each)


def _is_moving(owners: ReplicaOwners, slot: Slot, node: NodeName) -> bool:
    return slot in owners and owners[slot].node != node


def _own_lease(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    slot: Slot,
    node: NodeName,
) -> dict[Slot, float]:
    """Return the lease length of an arriving replica's old copy, if the hub must wait for it."""
    if not _is_moving(owners, slot, node):
        return {}
    specs = [moves.find_replica_spec(e, slot) for e in (desired.deployments, desired.previous)]
    if holder := current.statuses.get(owners[slot].node):
        versions = [each.version for each in holder.replicas if each.slot == slot]
        versions += [e.version for e in holder.assigned_replicas(current.last) if e.slot == slot]
        specs += [_stored_spec(desired, slot, version) for version in versions]
    strict = [each[1].lease for each in specs if each and each[1].failover == "strict"]
    if not strict:
        return {}
    is_local = fencing.is_within_upgraded_site(_fencing_input(current), owners[slot].node, node)
    if holder and is_local and _stays_strict(desired, current, slot, holder):
        return {}
    return {slot: max(strict)}


def _predecessor_leases(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    slot: Slot,
    node: NodeName,
) -> dict[Slot, float]:
    """Return the lease lengths of a replica's predecessors that other sites may still run."""
    leases: dict[Slot, float] = {}
    spec = target_spec(desired, slot)
    if spec is None or spec[1].failover != "strict" or parts_of(slot)[1] != ".":
        return leases
    predecessors = successors.stored_predecessors(slot, spec, desired.history)
    if slot not in owners:
        devices = (each for each in current.statuses.values() if each.site in current.voters)
        predecessors |= successors.pruned_predecessors(slot, spec, desired.history, devices)
    for former in sorted((predecessors.keys() & owners.keys()) - current.fenced_terms.keys()):
        holder = current.statuses.get(owners[former].node)
        if holder and holder.site != current.statuses[node].site:
            leases[former] = predecessors[former]
    return leases


def _stored_spec(desired: DesiredPlacement, slot: Slot, version: int) -> moves.WorkloadSpec | None:
    return replica_spec(slot, 0, {}, desired.history.deployment(deployment_of(slot), version))
