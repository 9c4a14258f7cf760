"""Update order: a replica keeps its revision until its dependencies (``needs``) have the new one.

Meanwhile it stays an ordinary replica of the old revision: it gets traffic and health checks, and
restarts after a crash or a power cut. If a dependency never becomes ready, there is nothing to roll
back.

Rollbacks never wait. Run-once jobs have nothing to keep running, so they take the new revision at
once and wait in `node.reconcile.start_order`, as new replicas do.
"""

from collections.abc import Iterable, Mapping

from edge.documents import Deployment
from edge.model import WELL, ReplicaPlace, ReplicaStatus, Workload
from edge.runs import dependencies
from node.desired.desired_replicas import DeploymentsByRevision
from node.rollout.limits import AssignedReplicas, workload_of_replica


def blocked_updates(
    places: AssignedReplicas,
    current: AssignedReplicas,
    revisions: DeploymentsByRevision,
    statuses: Iterable[ReplicaStatus],
) -> dict[str, str]:
    """Map the ID of each replica whose update must wait to the workload that it waits for.

    ``places`` are the replicas at their new revisions, and ``current`` at their present ones.
    """
    by_slot = {each.slot: each for each in statuses}
    blocked = {}
    for slot, place in places.items():
        before = current.get(slot, place)
        old, new = (revisions.get((each.deployment, each.version)) for each in (before, place))
        if before.version >= place.version or old is None or new is None:
            continue
        for needed in _awaited_workloads(new, place.workload, workload_of_replica(before, old)):
            if not _is_ready(needed, new, places, by_slot):
                blocked[slot] = needed.name
                break
    return blocked


def _awaited_workloads(new: Deployment, name: str, old: Workload | None) -> list[Workload]:
    """Return the workloads that must be ready before a workload is updated from ``old``."""
    workloads = {each.name: each for each in new.workloads}
    own = workloads.get(name)
    if own is None or old is None or dependencies.is_run_once_job(name, workloads):
        return []
    if dependencies.is_port_wanted_by_dependency(old.ports, name, workloads):
        return []
    needed = (workloads.get(dependencies.parse_dependency(each).workload) for each in own.needs)
    active = [each for each in needed if each and (each.every or each.replicas)]
    # `node.runs` orders the steps of a workflow.
    return [each for each in active if not (own.run and each.run)]


def _is_ready(
    needed: Workload,
    deployment: Deployment,
    places: Mapping[str, ReplicaPlace],
    statuses: Mapping[str, ReplicaStatus],
) -> bool:
    """Return whether all local replicas of a workload are healthy, or done, in a revision."""
    key, states = (deployment.name, needed.name), {"done"} if needed.run else WELL
    local = [each for each in places.values() if (each.deployment, each.workload) == key]
    return bool(local) and all(
        (status := statuses.get(place.slot)) is not None
        and place.version == status.version >= deployment.version
        and status.healthy
        and status.state in states
        for place in local
    )
