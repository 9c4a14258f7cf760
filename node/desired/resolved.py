"""Pairs each replica with its signed revisions and workloads, to save the rules a lookup."""

from msgspec import Struct

from edge.documents import Deployment
from edge.model import ReplicaPlace, Workload
from node.rollout.limits import workload_of_replica


class ReplicaRevision(Struct, frozen=True, kw_only=True):
    """A replica at one revision."""

    place: ReplicaPlace
    deployment: Deployment | None
    """The signed revision, or None if this device does not store it."""
    workload: Workload | None
    """None if the revision is not stored, or lacks the workload."""

    @property
    def version(self) -> int:
        """Return the revision's number."""
        return self.place.version


class ResolvedReplica(Struct, frozen=True, kw_only=True):
    """A replica with the revision chosen for it, its present revision and its rollback target."""

    chosen: ReplicaRevision
    """The revision to run, unless a hold blocks the update."""
    present: ReplicaRevision | None
    """The saved revision. None if the replica is new here, or has missed an update."""
    rollback: ReplicaRevision | None
    """The rollback target of `chosen`. None if a later revision may have written its data."""
    newest: Deployment | None
    deferred: ReplicaPlace | None
    """The update that waits for its update window."""
    last_version: int
    """The revision that the replica had on its previous device, or 0 if that is unknown."""
    is_abandoned: bool
    """Whether `chosen` has failed here, or a later deploy has cut its rollout short."""


def resolve_revision(place: ReplicaPlace, deployment: Deployment | None) -> ReplicaRevision:
    """Return a replica together with its deployment and its workload in that deployment.

    ``deployment`` must be the revision that ``place`` names, or None if the device does not have
    it.
    """
    workload = workload_of_replica(place, deployment)
    return ReplicaRevision(place=place, deployment=deployment, workload=workload)
