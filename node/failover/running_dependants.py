"""Gossips which dependants (``needs``) run on this device, for `node.reconcile.stop_order`.

Release 0.6.0 gossips nothing of the kind, so its containers are not awaited.
"""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.runs import dependencies
from netmesh.view import MeshView
from node.desired.observed import ObservedState
from node.failover.models import replica_hash
from node.failover.update_permits import GossipPublisher

RUNNING = b"running"
STOPPING = b"stopping"


def exchange(observed: ObservedState, gossip: GossipPublisher, view: MeshView) -> dict[str, bool]:
    """Gossip the local dependants, and return those of the neighbours.

    The result maps each ``deployment/workload`` to whether any of its replicas is stopping.
    """
    stopping = {each.slot for each in observed.statuses if each.state == "stopping"}
    own: dict[str, bytes] = {}
    names: set[str] = set()
    for container in observed.containers:
        revision = observed.revisions.get(container.id)
        dependants = set(_dependants(revision)) if revision and container.is_alive else set()
        names |= dependants
        name = f"{container.deployment}/{container.workload}"
        if name in dependants and own.get(_gossip_key(name)) != STOPPING:
            own[_gossip_key(name)] = STOPPING if container.slot in stopping else RUNNING
    gossip.publish(own)
    peers = [device for device, each in view.peers.items() if each.is_reachable]
    bodies = {name: {view.gossip_body(e, _gossip_key(name)) for e in peers} for name in names}
    return {name: STOPPING in each for name, each in bodies.items() if any(each)}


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
