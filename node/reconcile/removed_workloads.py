"""Adapts the start order to a workload that an update has renamed, or taken out of its group."""

from collections.abc import Collection, Iterable, Sequence

from msgspec.structs import replace

from edge.documents import Deployment
from edge.names import parts_of
from edge.placement import volumes
from edge.rollout.replacement import can_keep_container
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


def removed_dependency(
    replica: Replica, update: int, replicas: Sequence[Replica], revisions: Collection[Deployment]
) -> str:
    """Return a local workload that a replica needs, and that has lost its place here, or "".

    This applies only if the revision ``update`` replaces the replica's container too. That
    container cannot reach a successor under another name, so it must stop first.
    """
    signed = {each.version: each for each in revisions if each.name == replica.deployment}
    name = replica.workload.name
    old = signed.get(replica.version)
    new = signed.get(update)
    if old is None or new is None or name not in new.workloads_by_name:
        return ""
    local = [each.workload for each in replicas if each.deployment == replica.deployment]
    kept = {alias for each in (*new.workloads, *local) for alias in (each.name, *each.aliases)}
    mounted = {source for each in local for source in volumes.writable_mount_sources(each)}
    for removed in sorted(dependencies.all_dependencies(old.workloads_by_name, name) - kept):
        workload = old.workloads_by_name[removed]
        is_local = removed not in dependencies.needed_at_site(old.workloads)
        is_succeeded = not mounted.isdisjoint(volumes.writable_mount_sources(workload))
        if not workload.run and (is_local or is_succeeded):
            is_kept = can_keep_container(old.workloads_by_name[name], new.workloads_by_name[name])
            return "" if is_kept else removed
    return ""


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
