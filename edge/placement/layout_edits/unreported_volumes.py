"""Assumes that a renamed replica has created its volumes, even if no device has reported them.

A device may start a replica and lose its uplink before it reports that. After a rename, the replica
has a new ID, and nothing links it to that device. Without the assumption, it could start on another
device with empty volumes.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from edge.model import VolumeStatus
from edge.names import NodeName, Slot, deployment_of, parts_of
from edge.placement import slot_kinds, volumes
from edge.placement.colocation import Request
from edge.placement.views import Held, NodeView


def find_unreported(
    requests: Mapping[str, Request], nodes: Collection[NodeView], old: Mapping[Slot, Held]
) -> dict[Slot, Held]:
    """Return the renamed replicas whose volumes no device has reported yet.

    ``old`` is the placement before the rename, and the result is a part of it. A replica counts
    only if a workload in ``requests`` still mounts one of its named volumes.
    """
    inherited = {
        slot: names
        for slot, held in old.items()
        if (request := requests.get(deployment_of(slot)))
        if (names := _inherited_volumes(request, slot, held))
    }
    if not inherited:
        return {}
    reported: set[tuple[str, str, str]] = set()
    for node in nodes:
        reported.update(_key(each.slot, each.volume) for each in node.volumes or () if each.slot)
        for data in (each for each in node.data or () if each.role != "none" or each.hold):
            reported.update(_key(data.slots[0], name) for name in data.volumes)
    return {
        slot: old[slot]
        for slot, names in inherited.items()
        if reported.isdisjoint(_key(slot, name) for name in names)
    }


def with_assumed_volumes(
    nodes: Iterable[NodeView], unreported: Mapping[Slot, Held]
) -> list[NodeView]:
    """Return the scheduler's devices, with these replicas' unreported volumes added."""
    assumed: dict[NodeName, list[VolumeStatus]] = {}
    for slot, held in unreported.items():
        for name in sorted(volumes.named_volumes(held.workload)):
            assumed.setdefault(held.node, []).append(VolumeStatus(deployment_of(slot), name, slot))
    return [
        replace(node, volumes=(*node.volumes, *assumed[node.name]))
        if node.name in assumed and node.volumes is not None
        else node
        for node in nodes
    ]


def _inherited_volumes(request: Request, slot: Slot, held: Held) -> frozenset[str]:
    """Return the named volumes of a removed replica that the new revision still mounts.

    ``slot`` and ``held`` are the replica's ID and its last placement. The result is empty unless a
    rename or a change of ``every`` has removed that ID, and always for a per-device replica.
    """
    name, separator, _ = parts_of(slot)
    if separator == "@" or not held.workload.volumes:
        return frozenset()
    for workload in request.workloads:
        if (workload.name, slot_kinds.replica_id_separator(workload)) == (name, separator):
            return frozenset()
    return volumes.named_volumes(held.workload) & volumes.all_named_volumes(request.workloads)


def _key(slot: str, volume: str) -> tuple[str, str, str]:
    return deployment_of(slot), volume, parts_of(slot)[2]
