"""The last observed state of this device's containers, for use by other loops."""

from msgspec import Struct

from edge.model import ReplicaStatus
from node.containers.replica import Container


class ObservedState(Struct, frozen=True, kw_only=True):
    """The containers and images that the reconciler last found on this device."""

    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    busy: frozenset[str] = frozenset()
    """Replicas whose container action (start, stop …) is running or not yet observed."""
    statuses: tuple[ReplicaStatus, ...] = ()
    is_complete: bool = False
    """False until Podman has been asked for the first time."""

    def last_finished_job_run(self, slot: str) -> int:
        """Return the number of a job's last finished run (`ReplicaStatus.ended`), or 0."""
        return next((each.ended for each in self.statuses if each.slot == slot), 0)

    def healthy_revision(self, slot: str) -> int:
        """Return the revision at which a replica is healthy, or 0."""
        healthy = (e.version for e in self.statuses if e.slot == slot and e.healthy)
        return next(healthy, 0)
