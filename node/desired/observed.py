"""The last observed state of this device's containers, for use by other loops."""

from collections.abc import Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.model import ReplicaStatus, Workload
from edge.placement import ports
from edge.runs import dependencies
from node.containers.actions import required_pulls
from node.containers.replica import Container, Replica


class ObservedState(Struct, frozen=True, kw_only=True):
    """The containers and images that the reconciler last found on this device."""

    containers: tuple[Container, ...] = ()
    images: frozenset[str] = frozenset()
    busy: frozenset[str] = frozenset()
    """Replicas whose container action (start, stop …) is running or not yet observed."""
    statuses: tuple[ReplicaStatus, ...] = ()
    backends: frozenset[str] = frozenset()
    """The names of the containers that get new connections."""
    with_podman_ports: frozenset[str] = frozenset()
    """See `RuntimeSnapshot.with_podman_ports`."""
    failed_runs: Mapping[str, int] = {}
    """Job replica ID → its `JobState.failed`."""
    revisions: Mapping[str, Deployment] = {}
    """Container ID → the revision that it runs, even if that has been deleted."""
    awaiting_dependants: frozenset[str] = frozenset()
    """The replicas that are to stop, but keep serving until their dependants have stopped."""
    standby_volumes: Mapping[str, bool] = {}
    """Standby replica ID → whether its image has unmounted `VOLUME` paths, once it is pulled."""
    cleared: Mapping[str, int] = {}
    """Deployment → the number of the switch whose old containers are all gone."""
    is_complete: bool = False
    """False until Podman has been asked for the first time."""

    def has_images(self, replica: Replica, architecture: str) -> bool:
        """Return whether a replica has its images.

        A replica that gained `deploy_keys` keeps its container, wherever that image came from.
        """
        pulls = required_pulls(replica, architecture)
        own = (each for each in self.containers if each.slot == replica.slot)
        in_use = {image for each in own for image in (each.image_id, *each.mounted_ids)}
        return bool(pulls) and all(
            key in self.images or (pull.repository and pull.platform.image_id in in_use)
            for key, pull in pulls.items()
        )

    def has_image_volumes(self, slot: str) -> bool:
        """Return whether a service keeps data at its image's `VOLUME` paths."""
        return any(each.slot == slot and each.volumes for each in self.containers)

    def may_block_port_switch(self, slot: str, workload: Workload) -> bool:
        """Return whether a replica may have to stop before ``workload`` can have its ports."""
        if not self.is_complete:
            return bool(workload.order and workload.ports)
        held = (port for each in self.containers if each.slot == slot for port in each.ports)
        return slot in self.with_podman_ports and ports.any_conflict(held, workload.ports)

    def longest_stop(self) -> float:
        """Return the most seconds that it takes to stop all containers in order."""
        limits = (
            dependencies.longest_stop(revision.workloads_by_name, each.workload)
            for each in self.containers
            if (revision := self.revisions.get(each.id))
            if each.workload in revision.workloads_by_name
        )
        return max(limits, default=0.0)

    def last_finished_job_run(self, slot: str) -> int:
        """Return the number of a job's last finished run (`ReplicaStatus.ended`), or 0."""
        return next((each.ended for each in self.statuses if each.slot == slot), 0)

    def healthy_revision(self, slot: str) -> int:
        """Return the revision at which a replica is healthy, or 0."""
        healthy = (e.version for e in self.statuses if e.slot == slot and e.healthy)
        return next(healthy, 0)
