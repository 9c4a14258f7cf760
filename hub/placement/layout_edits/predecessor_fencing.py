"""Keeps a renamed ``strict`` replica from running beside its predecessor.

`hub.placement.fenced_moves` applies these rules, and `successors` finds the predecessors.
"""

from collections.abc import Iterator, Mapping

from edge.names import NodeName, Slot, deployment_of, parts_of
from edge.placement.layout_edits.renames import outline_revision
from hub.placement import fencing
from hub.placement.inputs import (
    CurrentPlacement,
    DesiredPlacement,
    PreviousPlacements,
    ReplicaOwners,
    fencing_input,
    target_spec,
)
from hub.placement.layout_edits import successors


def drop_predecessors(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    places: dict[Slot, NodeName],
) -> dict[Slot, NodeName]:
    """Return ``places`` (replica → device) without the ``strict`` replicas that a rename replaces.

    The replica with the new name gets no lease while the one with the old name runs. So the old one
    is unassigned in the same decision that assigns the new one.
    """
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


def predecessor_leases(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    slot: Slot,
    node: NodeName,
) -> dict[Slot, float]:
    """Return the old IDs that a renamed ``strict`` replica must wait for, with their lease lengths.

    ``slot`` is the renamed replica, which is about to run on ``node``. Only old replicas at other
    sites are returned, because the voters prevent an overlap within a site. Those that are known to
    have stopped are left out.
    """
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


def restored_copy_reason(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    slot: Slot,
    before: NodeName,
    after: NodeName,
) -> str:
    """Return why a replica that moves to another site must wait for its old site, or "".

    ``before`` and ``after`` are its old and new device. A site that rolls a rename back without the
    hub can start a replica that its failover plan no longer lists. So the move waits while any
    device there still runs the replica, under its present or an earlier name. Devices that lack the
    newest plan are checked by `fencing.fencing_wait_reason`.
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


def ended_predecessors(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    arrived: Mapping[Slot, NodeName],
) -> Iterator[Slot]:
    """Yield the old IDs of renamed ``strict`` replicas that can no longer run at their old site.

    ``arrived`` has the replicas that this decision newly assigns, with their devices. The hub
    records the yielded IDs, so that it does not wait for them again.
    """
    fences = fencing_input(current)
    for slot, node in arrived.items():
        for former in predecessor_leases(desired, current, owners, slot, node):
            owner = owners[former]
            has_waited = slot not in current.in_transit
            if has_waited or not (
                fencing.fencing_wait_reason(fences, former, owner.node, node, term=owner.term)
                or fencing.may_have_unreported_copy(fences, former, owner.node, node)
            ):
                yield former


def still_fenced_terms(
    current: CurrentPlacement,
    previous: PreviousPlacements,
    owners: ReplicaOwners,
    places: Mapping[Slot, NodeName],
) -> dict[Slot, int]:
    """Return the entries of ``current.fenced_terms`` that are still valid.

    Each entry maps the old ID of a renamed ``strict`` replica to the term in which it was confirmed
    to have stopped. An entry is dropped if that ID is assigned or running again. It is also dropped
    if the term has changed, as when a hub with an older release has assigned the replica meanwhile.
    """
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
