"""Lets a ``together`` group move without the members that a rollout removes from it."""

from collections.abc import Mapping

from edge.names import Slot, deployment_of
from edge.placement import volumes
from hub.placement import colocation, moves
from hub.placement.inputs import DesiredPlacement, outgoing_spec


def detached_replicas(desired: DesiredPlacement, staying: Mapping[Slot, int]) -> set[Slot]:
    """Return the replicas that a rollout removes, and whose group has moved on without them.

    ``staying`` has the revisions of the replicas that keep their device. A replica with data
    remains in its group, because a rollback would otherwise start it with an empty volume.
    """
    deployments = desired.deployments
    rolling = {name: deployments[name] for name in desired.previous}
    detached = set()
    for slots in colocation.colocated_groups(rolling, staying):
        newest = deployments[deployment_of(slots[0])]
        kept = {slot for slot in slots if moves.find_replica_spec(deployments, slot)}
        if any(staying[slot] != newest.version for slot in kept):
            continue
        for slot in set(slots) - kept:
            old = outgoing_spec(desired, slot, staying[slot])
            if old and not volumes.writable_mount_sources(old[1]):
                detached.add(slot)
    return detached
