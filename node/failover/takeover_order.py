"""Decides which device takes over a failed device's replica.

There is no election: every device computes the same order (`edge.placement.takeover_order`). The
first device acts at once. Each later one waits a little longer, and acts only if no earlier one has
claimed the replica by then.

To limit split brain, a device that reaches less than half of its site, including itself, takes
over nothing: it is probably the isolated one. With exactly half it waits an extra delay, so that a
better connected device can go first.
"""

from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Literal

from msgspec import Struct

from edge import placement
from edge.names import NodeName, Slot, deployment_of, workload_of
from edge.placement import Load, NodeView, colocation
from edge.placement.takeover_order import sort_failover_candidates
from netmesh.view import MeshView, compare_with_half
from node.desired.site_config import MovableReplica

TAKEOVER_DELAY_PER_RANK = 0.6
"""Seconds that each device in the takeover order waits for the one before it to act.

A takeover announcement crosses a LAN in milliseconds; this leaves time for one retransmission.
"""
EVEN_PARTITION_TAKEOVER_DELAY = 2.0
"""Extra seconds before exactly half of a site takes over from the other half."""
RECONNECT_TAKEOVER_DELAY = 2.0
"""Seconds without takeovers after a device regains contact with its site.

The peers that it could not reach meanwhile get four handshakes in this time.
"""
STANDBY_DEVICE_COUNT = 2
"""How many standby devices pull a replica's images in advance, to be ready for a failover."""
PartitionState = Literal["free", "half", "held"]


class TakeoverRanking(Struct, frozen=True, kw_only=True):
    """The devices that may take over a replica, in order, and why the others may not."""

    order: tuple[str, ...]
    reasons: Mapping[NodeName, str]


def network_partition_state(view: MeshView) -> PartitionState:
    """Return whether this device reaches enough of its site to take over replicas.

    The result is "free" for a majority, "half" for exactly half, and "held" for a minority.
    """
    states = [each.state for each in view.peers.values()]
    if view.is_isolated:
        states = ["suspect" if each == "alive" else each for each in states]
    share = compare_with_half(states)
    if share == 0:
        return "half"
    return "free" if share > 0 else "held"


def is_any_peer_suspected_down(holders: Iterable[str], view: MeshView) -> bool:
    """Return whether any of these devices is suspected to be down, so failover may be near."""
    peers = (view.peers.get(each) for each in holders)
    return any(peer is not None and peer.state == "suspect" for peer in peers)


def loads_by_device(
    owners: Mapping[Slot, str], slots: Mapping[Slot, MovableReplica]
) -> dict[str, Load]:
    """Return each device's load from replicas that can fail over, by device id."""
    by_device: dict[str, Load] = {}
    for slot, device in sorted(owners.items()):
        if slot in slots:
            add_replica_to_device_load(by_device.setdefault(device, Load()), slots[slot])
    return by_device


def add_replica_to_device_load(load: Load, movable: MovableReplica) -> None:
    """Add a replica and its co-located replicas to a device's load."""
    for slot, ask in colocation.colocated_replicas(movable.placement_request, movable.slot):
        load.add(slot, ask.workload)


def rank_candidates(
    movable: MovableReplica,
    candidates: Iterable[str],
    nodes: Mapping[str, NodeView],
    device_loads: Mapping[str, Load],
    owners: Mapping[Slot, str],
) -> TakeoverRanking:
    """Return the devices that may take over a replica, in takeover order.

    ``candidates`` are the ids of live devices; ``device_loads`` is their current load.
    """
    ask = movable.placement_request
    eligible: list[str] = []
    reasons: dict[NodeName, str] = {}
    hosts: set[str] = set()
    if movable.follows:
        hosts = {
            device
            for slot, device in owners.items()
            if deployment_of(slot) == movable.deployment and workload_of(slot) in movable.follows
        }
    for device in sorted(candidates):
        if (node := nodes.get(device)) is None:
            continue
        problem = placement.reason(ask, node, device_loads.get(device, Load()))
        if movable.follows and device not in hosts:
            problem = f"does not run {movable.follows[0]}, whose volume the replica needs"
        if problem:
            reasons[node.name] = problem
        else:
            eligible.append(device)
    order = sort_failover_candidates(movable.slot, eligible, owners)
    return TakeoverRanking(order=order, reasons=reasons)


def put_last(ranking: TakeoverRanking, devices: Container[str]) -> TakeoverRanking:
    """Move these devices to the end of a takeover order."""
    order = sorted(ranking.order, key=lambda each: each in devices)
    return TakeoverRanking(order=tuple(order), reasons=ranking.reasons)


def prefer_copies(
    ranking: TakeoverRanking, holders: Sequence[str], nodes: Mapping[str, NodeView]
) -> TakeoverRanking:
    """Keep only the devices that have a copy of a replica's data, in the order of ``holders``."""
    lacking = {
        nodes[e].name: "has no current copy of the data" for e in ranking.order if e not in holders
    }
    order = tuple(each for each in holders if each in ranking.order)
    return TakeoverRanking(order=order, reasons={**ranking.reasons, **lacking})
