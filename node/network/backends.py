"""Chooses the containers that a service's load balancer sends connections to."""

from collections.abc import Iterable, Mapping

from edge.model import ReplicaStatus
from edge.names import Slot
from node.containers.replica import Container, Replica


def select_backends(
    containers: Iterable[Container],
    statuses: Iterable[ReplicaStatus],
    newer: Mapping[Slot, Replica],
    old: Mapping[Slot, Replica],
) -> frozenset[str]:
    """Return the names of the containers that get new connections, one per replica.

    During a blue-green rollout, that is the old (blue) container until the new one is promoted.
    During a replacement, it is the old container until the new one is healthy.
    """
    healthy = {each.slot for each in statuses if each.healthy}
    running: dict[Slot, list[Container]] = {}
    for each in containers:
        if each.is_running:
            running.setdefault(each.slot, []).append(each)
    backends = set()
    for slot, all_copies in running.items():
        copies = sorted(all_copies, key=lambda each: (each.version, each.name))
        if slot in old:
            copies = [e for e in copies if e.version <= old[slot].version] or copies
        is_probed = slot in newer and newer[slot].workload.health is not None
        if len(copies) > 1:
            backends.add(copies[-1 if slot in healthy else -2].name)
        elif slot in healthy or slot in old or not is_probed:
            backends.add(copies[0].name)
    return frozenset(backends)
