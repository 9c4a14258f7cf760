"""Keeps a stopped replica with unreplicated data from failing over, even if its device fails.

A takeover would not help, because the replica is meant to be stopped. It would also make the
replica start later without its data. Once the operator starts the site again, a replica with a host
folder fails over if its device is still down. One with a volume goes on waiting (`boot_wait`).
"""

from collections.abc import Collection, Container

from edge.documents import SiteStop
from edge.names import Slot
from edge.placement import colocation
from node.desired.site_config import MovableReplica
from node.failover.boot_wait import has_data
from node.failover.conflicts import is_drained
from node.failover.models import FailoverInput
from node.failover.owners import OwnershipTable


def held_replicas(
    inputs: FailoverInput,
    ownership: OwnershipTable,
    stops: Collection[SiteStop],
    with_image_volumes: Container[Slot],
) -> frozenset[Slot]:
    """Return the replicas that must not fail over, as they are stopped and would lose data.

    An operator has stopped them (``stops``), and their data is not replicated. Replicas on a
    drained device are left out. ``with_image_volumes`` are the replicas that keep data at their
    image's ``VOLUME`` paths.
    """
    return frozenset(
        slot
        for slot, replica in inputs.movable.items()
        if _is_group_stopped(replica, stops) and has_data(replica, with_image_volumes)
        if not (replica.is_replicated or replica.follows)
        if not is_drained(inputs, ownership.owner_device_id(slot))
    )


def _is_group_stopped(replica: MovableReplica, stops: Collection[SiteStop]) -> bool:
    group = colocation.colocated_replicas(replica.placement_request, replica.slot)
    return all(any(stop.stops(slot) for stop in stops) for slot, _ in group)
