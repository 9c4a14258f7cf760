"""Has workloads wait for what they need, at every start of the device.

A service is awaited until it is healthy, a job until it is done in the same version.
What runs is left alone, also the version before.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.model import WELL, ReplicaStatus
from edge.placement import volumes
from edge.runs import needs
from node.containers.replica import Container, Replica


def held_back(
    replicas: Iterable[Replica], statuses: Iterable[ReplicaStatus]
) -> tuple[Replica, ...]:
    """Return these, each with what it has to wait for by its ``needs``.

    ``statuses`` are those of the last look. Which step of a workflow is next, its runs
    say themselves.
    """
    found = tuple(replicas)
    if not any(each.workload.needs for each in found):
        return found
    ready = frozenset(
        (each.deployment, each.workload, each.version if each.state == "done" else 0)
        for each in statuses
        if each.healthy and each.state in WELL
    )
    jobs = frozenset(
        (each.deployment, each.workload.name) for each in found if each.workload.run
    )
    return tuple(_waiting(each, ready, jobs) for each in found)


def after_removed(
    replicas: Iterable[Replica], containers: Iterable[Container]
) -> tuple[Replica, ...]:
    """Return these, with writers of volumes waiting until removed workloads stopped.

    A renamed database must not open its volume while its old container still has it.
    """
    wanted = tuple(replicas)
    workloads = {(each.deployment, each.workload.name) for each in wanted}
    stopping = {
        each.deployment: each.slot
        for each in containers
        if each.is_running and (each.deployment, each.workload) not in workloads
    }
    return tuple(
        replace(each, waits_for=f"waits for {stopping[each.deployment]} to stop")
        if each.deployment in stopping
        and volumes.writable(each.workload)
        and not each.waits_for
        else each
        for each in wanted
    )


def _waiting(
    replica: Replica,
    ready: frozenset[tuple[str, str, int]],
    jobs: frozenset[tuple[str, str]],
) -> Replica:
    own, deployment = replica.workload, replica.deployment
    wanted = [needs.read(each).workload for each in own.needs]
    wanted = [each for each in wanted if each not in replica.inputs]
    for each in wanted:
        version = replica.version if (deployment, each) in jobs else 0
        if (deployment, each, version) not in ready and not replica.waits_for:
            return replace(replica, waits_for=f"waits for {each}")
    return replica
