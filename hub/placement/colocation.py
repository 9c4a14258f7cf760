"""Co-location (affinity): workloads that share a device move and fail over together.

Reports and rollouts work slot by slot; this module makes the slots of a co-location
group follow each other.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import ReplicaPlace
from edge.names import NodeName, Slot, deployment_of
from edge.placement import colocation
from hub.placement import moves

TakenOverSlots = Mapping[Slot, tuple[NodeName, ReplicaPlace]]
"""Slot → the device that took it over, and its place as reported."""


def keep_together(
    deployments: Mapping[str, Deployment],
    places: Mapping[Slot, NodeName],
    current: Mapping[Slot, NodeName],
) -> dict[Slot, NodeName]:
    """Return the places, with each co-location group on one device.

    A slot that stays on its ``current`` device keeps the rest of its group there.
    """
    result = dict(places)
    for slots in _groups(deployments, places):
        if len({places[slot] for slot in slots}) > 1:
            staying = [s for s in slots if places[s] == current.get(s)] or slots
            nodes = Counter(places[slot] for slot in staying)
            node = max(nodes, key=lambda name: (nodes[name], name))
            result.update(dict.fromkeys(slots, node))
    return result


def extend_takeovers(
    deployments: Mapping[str, Deployment], taken: TakenOverSlots, terms: Mapping[Slot, int]
) -> dict[Slot, tuple[NodeName, ReplicaPlace]]:
    """Extend each takeover to its whole group; ``terms`` are the known terms.

    If two devices report parts of a group, the one with the higher term gets all of it.
    """
    result = dict(taken)
    for slots in _groups(deployments, taken):
        first = max(slots, key=lambda slot: (taken[slot][1].term, slot))
        node, place = taken[first]
        spec = moves.spec_for(deployments, first)
        if spec is None:
            continue
        ask = colocation.ask(*spec, copy=colocation.replica_number(first))
        for slot, member in colocation.colocated_slots(ask, first):
            if slot not in taken or taken[slot][0] != node:
                term = max(place.term, terms.get(slot, 0) + 1)
                name = member.workload.name
                result[slot] = (node, replace(place, slot=slot, workload=name, term=term))
    return result


def _groups(
    deployments: Mapping[str, Deployment], slots: Mapping[Slot, object]
) -> Iterator[list[Slot]]:
    """Yield the slots of each co-location group."""
    names = {name for name, each in deployments.items() if each.together}
    groups: dict[tuple[str, str], list[Slot]] = {}
    for slot in slots if names else ():
        if (owner := deployment_of(slot)) in names:
            groups.setdefault((owner, colocation.group_key(slot)), []).append(slot)
    yield from groups.values()
