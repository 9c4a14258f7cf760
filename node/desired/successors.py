"""Keeps a device from running a workload under its old and its new name at once.

That is needed for a rename that a device makes alone, without a switch (`edge.placement.layouts`).
Under an offline bundle, the old replica stays until its wave opens, and returns in a rollback.
"""

from collections.abc import Mapping

from edge.documents import Deployment
from edge.names import parts_of
from edge.placement import layouts
from node.desired.resolved import ReplicaRevision, ResolvedReplica


def without_early_successors(replicas: Mapping[str, ResolvedReplica]) -> dict[str, ResolvedReplica]:
    """Return the replicas without those that replace another one of them."""
    outdated = [e.chosen for e in replicas.values() if e.chosen.deployment is not e.newest]
    return {
        slot: replica
        for slot, replica in replicas.items()
        if not any(_replaces(replica.chosen, old) for old in outdated)
    }


def _replaces(new: ReplicaRevision, old: ReplicaRevision) -> bool:
    if new.place.deployment != old.place.deployment or new.version <= old.version:
        return False
    if new.deployment is None or old.deployment is None:
        return False
    if _has_workload(new.deployment, old) or _has_workload(old.deployment, new):
        return False
    return layouts.replaces_locally(
        old.deployment, old.place.workload, new.deployment, new.place.workload
    )


def _has_workload(revision: Deployment, replica: ReplicaRevision) -> bool:
    name, kind, _ = parts_of(replica.place.slot)
    return any((row.name, row.kind) == (name, kind) for row in layouts.layout_of(revision))
