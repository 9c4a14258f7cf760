"""Predicts the device of a ``together`` group whose members a rollout replaces all at once.

The scheduler treats such a group as new. But the old members run until the rollout ends, and the
hub puts the new ones beside them, even on a cordoned device. The waves must name that device.
"""

from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import NodeName, Slot, workload_of
from edge.placement import NodeView, Placement, colocation, filters


def beside_old_members(
    deployment: Deployment,
    placed: Placement,
    where: Mapping[Slot, NodeName],
    views: Iterable[NodeView],
) -> Placement:
    """Return the placement during a rollout. ``where`` has the current replicas' devices."""
    if not (deployment.together and deployment.fallback and placed.places):
        return placed
    nodes = {each.name: each for each in views if each.scheduling != "drained"}
    kept = {colocation.colocation_group_key(slot) for slot in where if slot in placed.places}
    old_hosts: dict[str, Counter[NodeName]] = {}
    for slot, name in where.items():
        if (key := colocation.colocation_group_key(slot)) not in kept and name in nodes:
            old_hosts.setdefault(key, Counter())[name] += 1
    places = dict(placed.places)
    for slot in places:
        if hosts := old_hosts.get(colocation.colocation_group_key(slot)):
            _, name = max((count, host) for host, count in hosts.items())
            ask = colocation.ask(deployment, deployment.workloads_by_name[workload_of(slot)])
            if not filters.ineligibility(ask, nodes[name]):
                places[slot] = name
    return replace(placed, places=places)
