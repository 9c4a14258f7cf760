"""Keeps a ``together`` group on one device until the rollout that dissolves it gets there.

The scheduler sees only the newest revision, so a drain would move the members one by one. But a
member that still has the old revision starts only beside its group's data.
"""

from collections.abc import Mapping

from edge.names import NodeName, Slot
from edge.placement import colocation, volumes
from hub.placement import moves
from hub.placement.inputs import CurrentPlacement, DesiredPlacement, target_spec


def device_of_old_group(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    slot: Slot,
    places: Mapping[Slot, NodeName],
) -> NodeName | None:
    """Return the device on which a replica must run while a rollout ends its ``together`` group.

    Until it is updated, a member without volumes starts only beside the members that have volumes.
    The result is their device in ``places``. Return None if the replica is not restricted like
    that.
    """
    spec = target_spec(desired, slot)
    if spec is None or not spec[0].together or desired.deployments[spec[0].name].together:
        return None
    if volumes.named_volumes(spec[1]):
        return None  # the scheduler follows its data
    ask = colocation.ask(*spec, copy=colocation.replica_number(slot))
    for member, request in colocation.colocated_replicas(ask, slot):
        if member in places and volumes.named_volumes(request.workload):
            device = current.statuses.get(places[member])
            if device and moves.workload_matches_device(spec, device):
                return device.name
    return None
