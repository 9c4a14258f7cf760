"""Start order: makes workloads wait for their dependencies (``needs``), also after a reboot.

- A replica starts for the first time when the workloads that it needs meet their conditions
  (healthy, done or started), in its own revision or a newer one.
- A replica that has already run only waits for the services, in any revision. So a pending or
  failed update does not keep it down after a reboot. Nor does a service that is left running
  while it is unhealthy (``health.restart = false``), which may stay so for ever.

Running containers are left alone. `node.desired.update_order` delays their update.
"""

from collections.abc import Iterable, Mapping, Sequence

from edge.model import ReplicaStatus
from edge.placement import slot_kinds
from edge.runs import dependencies
from edge.runs.dependencies import Condition
from node.containers import container_spec
from node.containers.container_spec import HostSettings
from node.containers.replica import Container, Replica


def awaited_dependency(
    replica: Replica,
    replicas: Iterable[Replica],
    statuses: Mapping[str, ReplicaStatus],
    containers: Sequence[Container],
    host: HostSettings,
) -> str:
    """Return the first workload that a replica must wait for, or "".

    ``statuses`` come from the last pass. `node.runs` orders the steps of a workflow.
    """
    siblings = [each for each in replicas if each.deployment == replica.deployment]
    started = [e for e in containers if e.slot == replica.slot and e.started_at]
    running = {each.slot for each in containers if each.is_running}

    def is_ready(needed: Replica, condition: Condition) -> bool:
        status = statuses.get(needed.slot)
        if status is None or status.version != needed.version:
            return False
        if is_restart and status.state == "running":  # even if it is marked unhealthy
            return True
        is_running = needed.slot in running
        return dependencies.is_condition_met(
            condition, needed.workload, status, is_running=is_running
        )

    name = replica.workload.name
    workloads = {e.workload.name: e.workload for e in (*siblings, replica)}
    held_ports = (port for each in started if each.is_running for port in each.ports)
    if dependencies.is_port_wanted_by_dependency(held_ports, name, workloads, local=workloads):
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
            is_met = any(e.workload.run or is_ready(e, need.outcome) for e in needed)
        else:
            needed = _without_surplus(needed)
            updated = (each.version >= replica.version for each in needed)
            is_met = all(updated) and all(is_ready(e, need.outcome) for e in needed)
        if not is_met:
            return need.workload
    return ""


def _without_surplus(replicas: Sequence[Replica]) -> list[Replica]:
    """Drop a workload's replicas that its update removes. They stay until the rollout is over."""
    newest = max(replicas, key=lambda each: each.version)
    return [
        each
        for each in replicas
        if each.version == newest.version
        or slot_kinds.workload_has_replica(newest.workload, each.slot)
    ]
