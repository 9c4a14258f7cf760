"""The current replica count of autoscaled workloads.

The count is not stored: it is the number of the highest assigned replica. So it survives a
hub restart and a new revision, and `edgectl` computes the same value.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, parts_of
from edge.placement import slot_kinds

ReplicaCounts = Mapping[str, int]
"""Maps ``deployment/workload`` to its number of replicas."""


def count_replicas(slots: Iterable[str]) -> dict[str, int]:
    """Return each workload's replica count, which is its highest replica number."""
    counts: dict[str, int] = {}
    for slot in slots:
        workload, separator, index = parts_of(slot)
        if separator == ".":
            name = f"{deployment_of(slot)}/{workload}"
            counts[name] = max(int(index), counts.get(name, 0))
    return counts


def clamp_replicas(workload: Workload, count: int) -> int:
    """Clamp a replica count to the workload's autoscaling range."""
    return min(max(count, workload.replicas), slot_kinds.max_replicas(workload))


def with_replica_counts(deployment: Deployment, counts: ReplicaCounts) -> Deployment:
    """Return a deployment with each autoscaling range replaced by a fixed count."""
    if not any(each.scale for each in deployment.workloads):
        return deployment
    workloads = (
        replace(each, replicas=clamp_replicas(each, count), scale=None)
        for each in deployment.workloads
        for count in [counts.get(f"{deployment.name}/{each.name}", 0)]
    )
    return replace(deployment, workloads=tuple(workloads))


def with_max_replica_count(deployment: Deployment) -> Deployment:
    """Return a deployment with every workload at its maximum replica count."""
    maxima = {
        f"{deployment.name}/{e.name}": slot_kinds.max_replicas(e) for e in deployment.workloads
    }
    return with_replica_counts(deployment, maxima)
