"""Lets a rollout return a replica to unreplicated volumes that a new revision mounts again.

The scheduler moves a replica to such volumes (`edge.placement.locality`), but notices the new mount
only in its first decision after the deploy. A rollout may update the replica much later. Without
this module, the replica would then stay where it is and start with empty volumes.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Assignment
from edge.model import ReplicaPlace
from edge.names import Slot
from edge.placement import Held, colocation, data_moves, volumes
from hub.placement import moves
from hub.placement.moves import DeploymentsToSchedule, WorkloadSpec


def mounts_other_volumes(
    old: WorkloadSpec | None, new: WorkloadSpec | None, place: ReplicaPlace
) -> bool:
    """Return whether an update from ``old`` to ``new`` gives a replica entirely different volumes.

    Only unreplicated named volumes count. They may exist on another device from an earlier
    revision, and the replica must then move there.
    """
    if old is None or new is None or new[0].version == place.version:
        return False
    before = volumes.all_named_volumes(colocation.colocated_workloads(*old))
    after = volumes.all_named_volumes(colocation.colocated_workloads(*new))
    return bool(after) and after.isdisjoint(before) and not data_moves.replication_settings(*new)


def awaiting_volumes(
    targets: DeploymentsToSchedule, last: Iterable[Assignment], current: Mapping[Slot, Held]
) -> dict[Slot, Held]:
    """Return corrected scheduler input for replicas whose pending update mounts other volumes.

    ``current``, the scheduler's record of each replica, already shows the new volumes. The returned
    entries have the volumes of the revision in the ``last`` assignments instead. The scheduler thus
    still sees the change, and can move the replica to a device that has the new volumes.
    """
    gaining = {
        old.name
        for old in (*targets.previous.values(), *targets.superseded.values())
        if (newest := targets.deployments.get(old.name))
        if volumes.all_named_volumes(newest.workloads) - volumes.all_named_volumes(old.workloads)
    }
    if not gaining:
        return {}
    awaiting = {}
    for place in (e for each in last for e in each.replicas if e.deployment in gaining):
        slot = Slot(place.slot)
        old = targets.spec_for_replica(slot, place.version)
        new = moves.find_replica_spec(targets.deployments, slot)
        if old and slot in current and mounts_other_volumes(old, new, place):
            workload = replace(current[slot].workload, volumes=old[1].volumes)
            awaiting[slot] = replace(current[slot], workload=workload)
    return awaiting
