"""Keeps a renamed replica from starting empty while its old device may have its volumes.

This applies until that device has reported. The scheduler prefers it for the renamed replica
(`edge.placement.layout_edits.unreported_volumes`). On any other device, a replica with replicated
volumes gets a term above 1. A device creates such volumes by itself only in term 1, so the replica
waits for its data.
"""

from collections.abc import Iterator, Mapping

from edge.documents import Assignment, Deployment
from edge.model import Workload
from edge.names import NodeName, Slot, deployment_of, parts_of
from edge.placement import Held, replicated, slot_kinds, volumes
from hub.fleet.devices import DeviceStatus
from hub.fleet.revisions import RevisionHistory
from hub.placement import fencing
from hub.placement.inputs import CurrentPlacement, DesiredPlacement, ReplicaOwners, target_spec


def find_unconfirmed(
    deployments: Mapping[str, Deployment],
    history: RevisionHistory,
    statuses: Mapping[NodeName, DeviceStatus],
    assignments: Mapping[str, Assignment],
    owners: ReplicaOwners,
) -> dict[Slot, Held]:
    """Return the renamed replicas that may still run under their old ID, with device and workload.

    Only replicas with volumes count, and only until their successor has been assigned for the first
    time. A replica may still run until its device has reported that it is gone.
    """
    removed = dict(_removed_workloads(deployments, history))
    if not removed:
        return {}
    unconfirmed = {}
    for slot, owner in owners.items():
        old = removed.get((deployment_of(slot), *parts_of(slot)[:2]))
        device = statuses.get(owner.node)
        if old is None or device is None or not may_still_run(device, slot, assignments):
            continue
        successors = _successors(deployments[deployment_of(slot)], slot, old, device.site)
        if any(each not in owners for each in successors):
            unconfirmed[slot] = Held(node=owner.node, workload=old)
    return unconfirmed


def may_still_run(device: DeviceStatus, slot: Slot, assignments: Mapping[str, Assignment]) -> bool:
    """Return whether a device has yet to report that a replica is gone from it."""
    last = assignments.get(device.device)
    if last is None or device.is_revoked:
        return False
    is_listed = slot in {*(e.slot for e in last.replicas), *(e.slot for e in device.replicas)}
    return is_listed or not fencing.device_has_document(device, last)


def find_waiting_successors(
    desired: DesiredPlacement, current: CurrentPlacement, owners: ReplicaOwners
) -> dict[Slot, Slot]:
    """Return new ID → old ID for the renamed replicas that must not start with empty volumes.

    A replica is included if all of this is true:

    - It has replicated volumes, and this decision assigns its new ID for the first time.
    - Its old device has not reported whether it has the volumes.
    - It goes to another device, or it may have been waiting for its data on the old one.
    """
    waiting = {}
    for old, held in desired.unreported.items():
        site = current.statuses[held.node].site
        for slot in _successors(desired.deployments[deployment_of(old)], old, held.workload, site):
            is_new = slot in owners and slot not in current.slot_owners
            spec = target_spec(desired, slot) if is_new else None
            if spec is None or not replicated.replicated_volumes(spec[0], slot):
                continue
            if owners[slot].node != held.node or may_await_data(desired, current, old):
                waiting[slot] = old
    return waiting


def may_await_data(desired: DesiredPlacement, current: CurrentPlacement, old: Slot) -> bool:
    """Return whether a renamed replica, under its ID ``old``, may have been waiting for its data.

    That is so if its volumes are replicated, it has changed devices (its term is above 1), and the
    hub has not allowed its device to restore or create them. The data may then exist elsewhere,
    even if that device lacks it.
    """
    owner = current.slot_owners[old]
    last = current.last[current.statuses[owner.node].device]
    had_permit = any(each.slot == old for each in last.restores)
    return bool(desired.unreported[old].workload.replication) and owner.term > 1 and not had_permit


def _removed_workloads(
    deployments: Mapping[str, Deployment], history: RevisionHistory
) -> Iterator[tuple[tuple[str, str, str], Workload]]:
    """Yield the workloads with volumes that stored revisions have, but the newest ones lack.

    Each comes after its key: (deployment, workload name, separator in its replica IDs). A workload
    whose ``every`` has changed counts as removed, because its replica IDs change.
    """
    for name, target in deployments.items():
        kept = {(each.name, slot_kinds.replica_id_separator(each)) for each in target.workloads}
        documents = (each.document for each in history.revisions(name))
        for old in (
            w for each in documents if isinstance(each, Deployment) for w in each.workloads
        ):
            separator = slot_kinds.replica_id_separator(old)
            if old.volumes and (old.name, separator) not in kept:
                yield (name, old.name, separator), old


def _successors(target: Deployment, slot: Slot, old: Workload, site: str) -> Iterator[Slot]:
    """Yield the replicas of ``target`` that mount the volumes of a removed replica at ``site``."""
    _, separator, suffix = parts_of(slot)
    suffixes = {".": "1", "~": site, separator: suffix}
    for new in target.workloads:
        kind = slot_kinds.replica_id_separator(new)
        if kind in suffixes and volumes.named_volumes(new) & volumes.named_volumes(old):
            yield Slot(f"{target.name}/{new.name}{kind}{suffixes[kind]}")
