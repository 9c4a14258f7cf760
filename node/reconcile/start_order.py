"""Start order: makes workloads wait for their dependencies (``needs``), also after a reboot.

- A replica starts for the first time when the services that it needs are healthy and the jobs that
  it needs are done, in its own revision or a newer one.
- A replica that has already run only waits for the services to be healthy, in any revision. So a
  pending or failed update does not keep it down after a reboot.

Running containers are left alone. `node.desired.update_order` delays their update.
"""

from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from edge.model import WELL, ReplicaStatus
from edge.placement import volumes
from edge.runs import dependencies
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica


def wait_for_dependencies(
    replicas: Iterable[Replica],
    statuses: Iterable[ReplicaStatus],
    containers: Sequence[Container],
    host: HostSettings,
) -> tuple[Replica, ...]:
    """Mark each replica as waiting if its dependencies (``needs``) are not ready.

    ``statuses`` come from the last pass. `node.runs` orders the steps of a workflow.
    """
    desired = tuple(replicas)
    by_slot = {each.slot: each for each in statuses}
    result = []
    for replica in desired:
        awaited = ""
        if replica.workload.needs and not replica.waits_for:
            siblings = [each for each in desired if each.deployment == replica.deployment]
            started = [e for e in containers if e.slot == replica.slot and e.started_at]
            awaited = _awaited_dependency(replica, siblings, by_slot, started, host)
        result.append(replace(replica, waits_for=f"waiting for {awaited}") if awaited else replica)
    return tuple(result)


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


def _awaited_dependency(
    replica: Replica,
    siblings: Sequence[Replica],
    statuses: Mapping[str, ReplicaStatus],
    started: Sequence[Container],
    host: HostSettings,
) -> str:
    """Return the first workload that a replica must wait for, or "".

    ``siblings`` are the deployment's local replicas, and ``started`` the replica's containers that
    have ever been started.
    """
    name, workloads = replica.workload.name, {e.workload.name: e.workload for e in siblings}
    held_ports = (port for each in started if each.is_running for port in each.ports)
    if dependencies.is_port_wanted_by_dependency(held_ports, name, workloads):
        return ""
    is_outdated = any(each.version > replica.version for each in siblings)
    spec = container_spec.spec_digest(replica, host)
    has_run = any(is_outdated or each.spec == spec for each in started)
    is_restart = has_run and not dependencies.is_run_once_job(name, workloads)
    for need in map(dependencies.parse_dependency, replica.workload.needs):
        if need.workload in replica.inputs:
            continue
        needed = [each for each in siblings if each.workload.name == need.workload]
        if not needed:  # the newer revision may have dropped it
            is_met = is_restart and is_outdated
        elif is_restart:
            is_met = any(e.workload.run or _is_ready(e, statuses.get(e.slot)) for e in needed)
        else:
            updated = (each.version >= replica.version for each in needed)
            is_met = all(updated) and all(_is_ready(e, statuses.get(e.slot)) for e in needed)
        if not is_met:
            return need.workload
    return ""


def _is_ready(replica: Replica, status: ReplicaStatus | None) -> bool:
    """Return whether a service is healthy, or a job done, in the revision that it should run."""
    if status is None or status.version != replica.version or not status.healthy:
        return False
    return status.state == "done" if replica.workload.run else status.state in WELL
