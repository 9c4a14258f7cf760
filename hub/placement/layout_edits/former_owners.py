"""Remembers which offline device must report before a replica may create empty volumes.

If a replica is moved, updated or renamed while its device is offline, that device may have its
volumes. The hub knows the device only at the time of the change, so it is recorded here.
`new_volumes` allows the creation once the device is back and reports no such volumes. Losing a
record is safe, because the replica then waits for an operator.
"""

from collections.abc import Iterator, Mapping

from edge.names import NodeName, Slot
from edge.placement import replicated
from hub.placement.inputs import (
    CurrentPlacement,
    DesiredPlacement,
    FormerOwner,
    ReplicaOwners,
    target_spec,
)
from hub.placement.layout_edits import unreported_predecessors
from hub.placement.layout_edits.new_volumes import NewVolumes


def update_former_owners(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    owners: ReplicaOwners,
    predecessors: Mapping[Slot, Slot],
) -> dict[Slot, FormerOwner]:
    """Return, by replica, the offline device that must report before the replica gets new volumes.

    The result is the next `CurrentPlacement.former_owners`. An entry is added when a replica is
    moved, updated or renamed while its device is offline. It is dropped once any device reports the
    volumes. ``owners`` has each replica's owner after this decision, and ``predecessors`` the old
    ID of each renamed replica.
    """
    index = NewVolumes(desired, current)

    def entry(slot: Slot, node: NodeName, old: Slot) -> FormerOwner:
        device = current.statuses[node].device
        return FormerOwner(node=node, device=device, slot=old, volumes=_volumes(desired, slot))

    entries = {s: e for s, e in current.former_owners.items() if _is_valid(current, owners, s, e)}
    for slot in _changed_while_offline(desired, current, owners):
        owner = current.slot_owners[slot]
        if index.lacked_volumes(owner, slot, _volumes(desired, slot)):
            entries.setdefault(slot, entry(slot, owner.node, slot))
    for slot, old in predecessors.items():
        if not unreported_predecessors.may_await_data(desired, current, old):
            entries[slot] = entry(slot, desired.unreported[old].node, old)
    return {
        slot: former
        for slot, former in entries.items()
        if former.volumes == _volumes(desired, slot)
        if not any(index.is_reported(each, former.volumes) for each in (slot, former.slot))
    }


def is_report_due(current: CurrentPlacement, owners: ReplicaOwners) -> bool:
    """Return whether any replica waits for a report from a former device that is online again.

    That report will show whether the device has the replica's volumes.
    """
    for slot, former in current.former_owners.items():
        status = current.statuses[former.node]
        may_run = unreported_predecessors.may_still_run(status, former.slot, current.last)
        is_leaving = may_run and owners[slot].node != former.node
        if status.is_reporting and (is_leaving or status.is_report_outdated):
            return True
    return False


def _volumes(desired: DesiredPlacement, slot: Slot) -> frozenset[str]:
    spec = target_spec(desired, slot)
    return replicated.replicated_volumes(spec[0], slot) if spec else frozenset()


def _is_valid(
    current: CurrentPlacement, owners: ReplicaOwners, slot: Slot, former: FormerOwner
) -> bool:
    """Return whether a replica should keep waiting for its former device's report.

    Return False once that device is revoked, or another device may have created the volumes.
    """
    status = current.statuses.get(former.node)
    if status is None or status.is_revoked or status.device != former.device:
        return False
    if slot not in owners or slot not in current.slot_owners:
        return False
    owner = current.statuses.get(current.slot_owners[slot].node)
    last = current.last.get(owner.device) if owner else None
    if owner is None or last is None or any(each.slot == slot for each in last.restores):
        return False
    return owner.is_reporting or owner is status or owner.name == owners[slot].node


def _changed_while_offline(
    desired: DesiredPlacement, current: CurrentPlacement, owners: ReplicaOwners
) -> Iterator[Slot]:
    """Yield the replicas that this decision moves off an offline device, or updates on one.

    Only replicas with replicated volumes and a term above 1 count. In such a term, a device needs
    the hub's permission to create the volumes. Replicas with backups are left to
    `hub.placement.restores`.
    """
    for device in (each for each in current.statuses.values() if not each.is_reporting):
        for place in device.assigned_replicas(current.last):
            slot = Slot(place.slot)
            before = current.slot_owners.get(slot)
            after = owners.get(slot)
            if not (before and after and before.node == device.name and after.term > 1):
                continue
            spec = target_spec(desired, slot)
            if spec is None or replicated.has_backup(spec[0], slot):
                continue  # `hub.placement.restores` decides
            if _volumes(desired, slot) and (after != before or place.version < spec[0].version):
                yield slot
