"""Finds the network namespace that a replica with ``network_from`` joins.

The namespace ends with the process that owns it. The process is therefore part of the joining
container's spec digest, and that container is recreated whenever the owner restarts. Until the
owner runs, the container is not started, so its traffic never bypasses a VPN.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica


def assign_network_owners(
    replicas: Sequence[Replica], containers: Sequence[Container], host: HostSettings
) -> tuple[Replica, ...]:
    """Give each replica with ``network_from`` its owner's container, if that is running."""
    return tuple(
        replace(replica, network_owner=_running_owner(replica, replicas, containers, host))
        if replica.workload.network_from
        else replica
        for replica in replicas
    )


def _running_owner(
    replica: Replica,
    replicas: Sequence[Replica],
    containers: Sequence[Container],
    host: HostSettings,
) -> Container | None:
    """Return the owner's current container. One on the host network would grant host access."""
    wanted = (replica.deployment, replica.workload.network_from, "bridge")
    owners = (e for e in replicas if (e.deployment, e.workload.name, e.workload.network) == wanted)
    specs = {container_spec.spec_digest(each, host) for each in owners}
    running = (each for each in containers if each.is_running and each.spec in specs)
    return min(running, key=lambda each: each.name, default=None)
