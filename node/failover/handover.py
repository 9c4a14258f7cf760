"""Decides which replicas stay on a device during a planned reboot, and which are handed over.

Replicas with data stay. To hand a replica over, the device marks its claim as *offered*. A
neighbour then takes the replica over as if the device were down, and the old container runs until
the new one is healthy.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from edge.names import Slot
from edge.placement import colocation, volumes
from edge.placement.takeover_order import spread_group
from node.desired.site_config import MovableReplica
from node.failover import takeover_order
from node.failover.colocation import find_colocation_groups
from node.failover.conflicts import is_drained
from node.failover.models import FailoverInput, replica_hash
from node.failover.owners import OwnershipTable


def has_data(replica: MovableReplica, image_volumes: Collection[int] = ()) -> bool:
    """Return whether a replica, or one that must run beside it, keeps data on its device's disk."""
    follows_data = replica.follows and volumes.data_volumes(replica.workload)
    return bool(follows_data) or any(
        volumes.written_data_sources(ask.workload) or replica_hash(slot) in image_volumes
        for slot, ask in colocation.colocated_replicas(replica.placement_request, replica.slot)
    )


def held_replicas(
    inputs: FailoverInput, ownership: OwnershipTable, in_downtime: Mapping[str, Collection[int]]
) -> frozenset[Slot]:
    """Return the replicas that wait for their device. A drain overrides the downtime."""
    return frozenset(
        slot
        for slot, replica in inputs.movable.items()
        if (owner := ownership.owner_device_id(slot)) in in_downtime
        if has_data(replica, in_downtime[owner]) and not is_drained(inputs, owner)
    )


def find_takers(
    inputs: FailoverInput, ownership: OwnershipTable, me: str, candidates: Iterable[str]
) -> dict[Slot, str]:
    """Map each replica that this device could hand over to the neighbour that would take it.

    Only the devices in ``candidates`` are considered, unless they are in a planned downtime.
    Replicas that must stay here or that no candidate can run are left out. A group of co-located
    replicas is represented by its first replica.
    """
    owners = ownership.owner_device_ids()
    loads = takeover_order.loads_by_device(owners, inputs.movable)
    groups = find_colocation_groups(inputs).values()
    skipped = inputs.held.union(*(slots[1:] for slots in groups))
    available = frozenset(candidates) - inputs.in_downtime
    takers = {}
    for slot, replica in sorted(inputs.movable.items()):
        is_known_to_site = slot in inputs.planned or not inputs.has_plan
        if owners.get(slot) == me and slot not in skipped and is_known_to_site:
            ranking = takeover_order.rank_candidates(
                replica, available, inputs.nodes, loads, owners
            )
            if ranking.order:
                takers[slot] = ranking.order[0]
    return takers


def offers(
    inputs: FailoverInput, ownership: OwnershipTable, me: str, candidates: Iterable[str]
) -> frozenset[Slot]:
    """Return the replicas to offer now, before a reboot."""
    if takeover_order.network_partition_state(inputs.view) == "held":
        return frozenset()  # in a minority, the neighbours take over nothing
    return _one_per_workload(find_takers(inputs, ownership, me, candidates))


def respread_offers(inputs: FailoverInput, ownership: OwnershipTable, me: str) -> frozenset[Slot]:
    """Return the taken-over replicas to offer to neighbours, to spread a workload more evenly."""
    counts = Counter((spread_group(slot), e.device) for slot, e in ownership.owners.items())
    return _one_per_workload(
        slot
        for slot, taker in find_takers(inputs, ownership, me, inputs.view.alive_devices).items()
        if (group := spread_group(slot)) and counts[group, me] > counts[group, taker] + 1
        if ownership.owners[slot].original and not has_data(inputs.movable[slot])
        if inputs.movable[slot].workload.run is None
    )


def _one_per_workload(slots: Iterable[Slot]) -> frozenset[Slot]:
    """Keep one replica of each workload, because a replica gets no traffic while it moves."""
    return frozenset({spread_group(slot) or slot: slot for slot in slots}.values())
