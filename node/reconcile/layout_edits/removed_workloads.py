"""Adapts the start order to a workload that an update has renamed, or taken out of its group."""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import parts_of
from edge.placement import volumes
from edge.runs import dependencies
from node.containers.replica import Container, Replica


def awaited_removal(
    replica: Replica, replicas: Iterable[Replica], containers: Iterable[Container]
) -> str:
    """Return a removed workload's replica that must stop before this one starts, or "".

    A renamed database must not open its volume while its old container still has it, and a
    renamed strict workload must not run under both names.
    """
    is_strict = replica.workload.failover == "strict"
    if not (is_strict or volumes.writable_mount_sources(replica.workload)):
        return ""
    wanted = {parts_of(e.slot)[:2] for e in replicas if e.deployment == replica.deployment}
    # Podman no longer lists a container as running while its process shuts down.
    alive = (e for e in containers if e.deployment == replica.deployment and e.is_alive)
    return max((each.slot for each in alive if parts_of(each.slot)[:2] not in wanted), default="")


def without_lost_needs(
    replica: Replica, replicas: Iterable[Replica], revisions: Iterable[Deployment]
) -> Replica:
    """Drop the needs that an update removes, and that did not fail over with their group.

    They will never start here, and the hub updates a replica only after its takeover has started.
    """
    if replica.term <= 1:
        return replica
    signed = {each.version: each for each in revisions if each.name == replica.deployment}
    if replica.version not in signed or not signed[replica.version].together:
        return replica
    workload = replica.workload
    updated = signed[max(signed)].workloads_by_name.get(workload.name, workload)
    kept = {dependencies.parse_dependency(each).workload for each in updated.needs}
    kept |= {each.workload.name for each in replicas if each.deployment == replica.deployment}
    needs = tuple(e for e in workload.needs if dependencies.parse_dependency(e).workload in kept)
    return replace(replica, workload=replace(workload, needs=needs))
