"""Finds the containers that were created while Tutti's network was unavailable."""

from collections.abc import Iterable, Mapping

from edge.documents import Deployment
from edge.services import policy
from node.containers.replica import Container, Replica


def find_fallback_containers(
    containers: Iterable[Container], replicas: Iterable[Replica]
) -> tuple[Container, ...]:
    """Return the running containers of services whose network Podman has set up."""
    slots = {
        each.slot
        for each in replicas
        if each.workload.network != "none" and not (each.workload.network_from or each.workload.run)
    }
    return tuple(e for e in containers if e.is_running and not e.host_name and e.slot in slots)


def needs_service_names(container: Container, deployments: Mapping[str, Deployment]) -> bool:
    """Return whether a container calls or serves others, which it cannot on Podman's network."""
    workload = policy.find_workload(deployments, f"{container.deployment}/{container.workload}")
    if workload is None:
        return False
    return policy.is_forwarded_by_peers(workload) or bool(
        policy.reachable_services(deployments, container.deployment, container.workload)
    )
