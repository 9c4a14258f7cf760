"""Gossips which dependants (``needs``) run on this device, for `node.reconcile.stop_order`.

Release 0.6.0 gossips nothing of the kind, so its containers are not awaited.
"""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.runs import dependencies
from netmesh.view import MeshView
from node.desired.observed import ObservedState
from node.failover.models import replica_hash

RUNNING = b"running"
STOPPING = b"stopping"


def own_entries(observed: ObservedState) -> dict[str, bytes]:
    """Return the gossip entries of the dependants that run on this device."""
    dependants = _site_dependants(observed)
    stopping = {each.slot for each in observed.statuses if each.state == "stopping"}
    entries: dict[str, bytes] = {}
    for container in observed.containers:
        name = f"{container.deployment}/{container.workload}"
        key = _gossip_key(name)
        if container.is_alive and name in dependants and entries.get(key) != STOPPING:
            entries[key] = STOPPING if container.slot in stopping else RUNNING
    return entries


def find_elsewhere(observed: ObservedState, view: MeshView) -> dict[str, bool]:
    """Map each dependant that runs on a neighbour to whether any of its replicas is stopping."""
    peers = [device for device, each in view.peers.items() if each.is_reachable]
    bodies = {
        name: {view.gossip_body(device, _gossip_key(name)) for device in peers}
        for name in _site_dependants(observed)
    }
    return {name: STOPPING in each for name, each in bodies.items() if any(each)}


def _site_dependants(observed: ObservedState) -> set[str]:
    return {name for each in observed.revisions.values() for name in _dependants(each)}


def _dependants(revision: Deployment) -> Iterator[str]:
    """Yield the dependants that may run on another device than what they need.

    Functions are left out, because each request would change the gossip.
    """
    if not dependencies.needed_at_site(revision.workloads):
        return
    for workload in revision.workloads:
        is_function = workload.run is not None and workload.run.is_function
        if dependencies.direct_dependencies(workload) and not is_function:
            yield f"{revision.name}/{workload.name}"


def _gossip_key(name: str) -> str:
    return f"dependant:{replica_hash(name):x}"
