"""Decides which revision's settings apply to a replica, for the hub and for devices.

A deploy during a rollout leaves some replicas on a *superseded* revision: one that is neither the
newest nor its rollback target. They keep its settings until the new rollout reaches them.
"""

from collections.abc import Mapping

from edge.documents import Deployment
from edge.model import Workload
from edge.names import deployment_of, workload_of
from edge.placement import slot_kinds

RevisionsByKey = Mapping[tuple[str, int], Deployment]
"""(Deployment name, revision number) → revision."""


def replica_spec(
    slot: str, version: int, revisions: RevisionsByKey, *defaults: Deployment | None
) -> tuple[Deployment, Workload] | None:
    """Return the revision and workload that describe a replica which runs revision ``version``.

    That is its own revision if known, or else the first of ``defaults`` that has the replica.
    """
    own = (each for each in defaults if each and each.version == version)
    for revision in filter(None, (*own, revisions.get((deployment_of(slot), version)), *defaults)):
        workload = revision.workloads_by_name.get(workload_of(slot))
        if workload and slot_kinds.workload_has_replica(workload, slot):
            return revision, workload
    return None


def is_outgoing(version: int, newest: Deployment | None) -> bool:
    """Return whether a revision may keep running until the rollout of ``newest`` replaces it."""
    return newest is not None and newest.fallback > 0 and 0 < version < newest.version


def is_superseded(version: int, newest: Deployment | None) -> bool:
    """Return whether a revision is outgoing, but not the rollback target."""
    return newest is not None and is_outgoing(version, newest) and version != newest.fallback
