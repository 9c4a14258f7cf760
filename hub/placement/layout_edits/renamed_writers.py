"""Keeps a renamed workload from writing to a volume beside the workload that replaces it."""

from collections.abc import Iterator

from edge.documents import Deployment
from edge.model import Workload
from edge.names import NodeName, Slot, deployment_of, parts_of, workload_of
from edge.placement import data_moves, slot_kinds, volumes
from hub.placement import moves
from hub.placement.inputs import (
    CurrentPlacement,
    DesiredPlacement,
    outgoing_spec,
    target_spec,
)


def drop_renamed_replicas(
    desired: DesiredPlacement, current: CurrentPlacement, places: dict[Slot, NodeName]
) -> dict[Slot, NodeName]:
    """Remove the replicas of a renamed workload from the placement at once.

    A rollout normally keeps a removed workload running until it finishes. After a rename, the old
    and the new workload would then write to the same volume. A replicated volume is the same on
    every device.
    """
    if not desired.previous:
        return places
    removed = {
        slot: old
        for slot in places
        if (old := outgoing_spec(desired, slot, desired.versions.get(slot, 0)))
        and old[1].run is None
        and _same_workload(slot, desired.deployments.get(old[0].name)) is None
    }
    if not removed:
        return places
    local_writers: dict[tuple[str, str, str], list[Slot]] = {}
    site_writers: dict[tuple[str, str, str], list[Slot]] = {}
    for slot, node in places.items():
        new = moves.find_replica_spec(desired.deployments, slot)
        name = deployment_of(slot)
        if not new or new[1].run:
            continue
        for source in volumes.writable_mount_sources(new[1]):
            local_writers.setdefault((node, name, source), []).append(slot)
            if data_moves.replication_settings(*new):
                for scope in _data_scopes(current, slot, node):
                    site_writers.setdefault((scope, name, source), []).append(slot)
    renamed = {
        slot
        for slot, (revision, workload) in removed.items()
        for source in volumes.writable_mount_sources(workload)
        for scope in _data_scopes(current, slot, places[slot])
        for writer in (
            *local_writers.get((places[slot], revision.name, source), ()),
            *site_writers.get((scope, revision.name, source), ()),
        )
        if _is_new_writer(desired, writer, source, revision)
    }
    return {s: n for s, n in places.items() if s not in renamed}


def takes_over_volume(old: moves.WorkloadSpec, new: moves.WorkloadSpec) -> bool:
    """Return whether the service ``new`` replaces the service ``old`` as the writer of a volume.

    That is so if an update removes ``old`` and adds ``new``, and both mount one volume for writing.
    ``old`` must then stop first. Jobs do not count.
    """
    old_revision, old_workload = old
    new_revision, new_workload = new
    if old_workload.run or new_workload.run:
        return False
    if _has_workload(new_revision, old_workload) or _has_workload(old_revision, new_workload):
        return False
    written = set(volumes.writable_mount_sources(old_workload))
    return not written.isdisjoint(volumes.writable_mount_sources(new_workload))


def _has_workload(revision: Deployment, workload: Workload) -> bool:
    namesake = revision.workloads_by_name.get(workload.name)
    separator = slot_kinds.replica_id_separator(workload)
    return namesake is not None and slot_kinds.replica_id_separator(namesake) == separator


def _data_scopes(current: CurrentPlacement, slot: Slot, node: NodeName) -> Iterator[str]:
    """Yield the ID suffixes (``.1``, ``~north``) of the replicas that may share this one's data.

    The first is the replica's own suffix. Replica ``.1`` also yields that of the site of ``node``,
    because a change of ``every`` turns ``db.1`` into ``db~SITE``, or the other way round.
    """
    _, separator, suffix = parts_of(slot)
    yield separator + suffix
    if (separator, suffix) == (".", "1") and (device := current.statuses.get(node)):
        yield f"~{device.site}"


def _is_new_writer(desired: DesiredPlacement, slot: Slot, source: str, old: Deployment) -> bool:
    """Return whether a replica takes a volume over from the workloads of revision ``old``."""
    assigned = target_spec(desired, slot)
    if assigned and source not in volumes.writable_mount_sources(assigned[1]):
        return False  # the rollout has not reached it
    before = _same_workload(slot, old)
    if before is None:
        return True
    is_superseded = (old.name, old.version) in desired.superseded
    has_left = is_superseded and desired.versions.get(slot) != old.version
    return has_left and source not in volumes.writable_mount_sources(before)


def _same_workload(slot: Slot, revision: Deployment | None) -> Workload | None:
    """Return a replica's workload in another revision; None if it is gone or ``every`` differs."""
    workload = revision.workloads_by_name.get(workload_of(slot)) if revision else None
    is_same = workload and slot_kinds.replica_id_separator(workload) == parts_of(slot)[1]
    return workload if is_same else None
