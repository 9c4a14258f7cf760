"""Start order: makes workloads wait for their dependencies (``needs``), also after a reboot.

A service must be healthy, and a job must be done in the same revision. Running
containers are left alone, including those of the previous revision.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.model import WELL, ReplicaStatus
from edge.placement import volumes
from edge.runs import dependencies
from node.containers.replica import Container, Replica


def wait_for_dependencies(
    replicas: Iterable[Replica], statuses: Iterable[ReplicaStatus]
) -> tuple[Replica, ...]:
    """Mark each replica as waiting if its dependencies (``needs``) are not ready.

    ``statuses`` come from the last pass. `node.runs` orders the steps of a workflow.
    """
    desired = tuple(replicas)
    if not any(each.workload.needs for each in desired):
        return desired
    ready = frozenset(
        (each.deployment, each.workload, each.version if each.state == "done" else 0)
        for each in statuses
        if each.healthy and each.state in WELL
    )
    jobs = frozenset((each.deployment, each.workload.name) for each in desired if each.workload.run)
    return tuple(_waiting(each, ready, jobs) for each in desired)


def wait_for_removed_workloads(
    replicas: Iterable[Replica], containers: Iterable[Container]
) -> tuple[Replica, ...]:
    """Make replicas with writable volumes wait until removed workloads have stopped.

    A renamed database must not open its volume while its old container still has it.
    """
    wanted = tuple(replicas)
    workloads = {(each.deployment, each.workload.name) for each in wanted}
    removed = (each for each in containers if (each.deployment, each.workload) not in workloads)
    stopping = {each.deployment: each.slot for each in removed if each.is_running}
    return tuple(
        replace(each, waits_for=f"waiting for {stopping[each.deployment]} to stop")
        if each.deployment in stopping
        and volumes.writable_mount_sources(each.workload)
        and not each.waits_for
        else each
        for each in wanted
    )


def _waiting(
    replica: Replica, ready: frozenset[tuple[str, str, int]], jobs: frozenset[tuple[str, str]]
) -> Replica:
    own, deployment = replica.workload, replica.deployment
    wanted = [dependencies.parse_dependency(name).workload for name in own.needs]
    wanted = [name for name in wanted if name not in replica.inputs]
    for name in wanted:
        version = replica.version if (deployment, name) in jobs else 0
        if (deployment, name, version) not in ready and not replica.waits_for:
            return replace(replica, waits_for=f"waiting for {name}")
    return replica
