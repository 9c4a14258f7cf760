"""The replica counts that differ from a revision's: those of `edgectl scale`, and of autoscaling.

An autoscaled count is not stored: it is the number of the highest assigned replica. So it
survives a hub restart and a new revision, and `edgectl` computes the same value.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from edge.documents import Deployment, SiteStop
from edge.model import Workload, control_labels
from edge.names import REPLICAS_PER_SITE_MAX, deployment_of, parts_of
from edge.placement import slot_kinds

ReplicaCounts = Mapping[str, int]
"""Maps ``deployment/workload`` to its number of replicas."""


def with_ordered_counts(revision: Deployment, order: SiteStop | None) -> Deployment:
    """Return any revision of a deployment with the replica counts of its order for all sites.

    Workloads are matched by name. One that cannot have the count in this revision keeps its own.
    Nothing else changes, so a replica keeps its kind of ID, failover, volumes and group. A stop
    changes no revision at all: the replicas stay assigned, and their devices do not run them.
    """
    if order is None or not (order.counts and order.applies_to(revision.version)):
        return revision
    workloads = tuple(_with_ordered_count(each, revision, order) for each in revision.workloads)
    return revision if workloads == revision.workloads else replace(revision, workloads=workloads)


def _with_ordered_count(workload: Workload, revision: Deployment, order: SiteStop) -> Workload:
    counts = order.replicas_per_site if workload.every else order.replicas
    count = counts.get(workload.name)
    if count is None or not _can_have_count(workload, revision, count):
        return workload
    scaled = replace(
        workload, replicas=slot_kinds.encode_count_per_site(count) if workload.every else count
    )
    nodes = order.leave_data.get(workload.name)
    return control_labels.with_leave_data(scaled, nodes) if nodes else scaled


def _can_have_count(workload: Workload, revision: Deployment, count: int) -> bool:
    if workload.scale or slot_kinds.is_per_device(workload):
        return False
    if control_labels.STOPPED_LABEL in workload.prefer:  # such a revision hides `every`
        return False
    if workload.every and count > REPLICAS_PER_SITE_MAX:
        return False
    is_single = workload.replication or (revision.together and (workload.every or workload.ports))
    return count == 1 or not is_single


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
