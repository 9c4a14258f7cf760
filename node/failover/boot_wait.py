"""Finds the replicas that wait for their device, as a failover would lose data or repeat a job.

A replica with an unreplicated volume waits always and without a limit, whatever its ``failover``.
`FailoverInput.waits_for_data` says what ends that wait.

A replica with a host folder, which may be a shared disk, and a run-once job wait only after a power
cut. A device that has just booted cannot tell a failed neighbour from one that boots slowly. It
therefore waits up to `BOOT_WAIT` for the neighbour. The start of that wait is stored on a tmpfs, so
a daemon restart neither begins nor ends the wait. Replicated data waits as long, but by its own
rules (`node.replication.rules.outlived`), which get the neighbours in `FailoverInput.awaited`.
"""

from collections.abc import Container, Iterable, Mapping

from msgspec import Struct
from msgspec.structs import replace

from edge.names import Slot
from edge.placement import colocation, volumes
from edge.runs import dependencies
from netmesh.view import NEVER_TIMESTAMP, MeshView
from node.desired.site_config import MovableReplica
from node.failover.conflicts import is_drained_without_data
from node.failover.models import FailoverInput
from node.failover.owners import OwnershipTable

BOOT_WAIT = 300.0
"""Seconds to wait after a boot; enough for a file system check, or a slow network switch."""


class BootRecord(Struct, frozen=True):
    """When the daemon first started in this boot, and the neighbours that it has seen since."""

    started_at: float
    seen: frozenset[str] = frozenset()

    @property
    def wait_ends_at(self) -> float:
        return self.started_at + BOOT_WAIT

    def with_seen_peers(self, view: MeshView) -> BootRecord:
        seen = (device for device, peer in view.peers.items() if peer.heard_at > NEVER_TIMESTAMP)
        return replace(self, seen=self.seen.union(seen))


def replicas_with_local_data(
    movable: Mapping[Slot, MovableReplica], with_image_volumes: Container[Slot]
) -> frozenset[Slot]:
    """Return the replicas whose data, or that of their ``together`` group, is on one device only.

    ``with_image_volumes`` are the replicas that keep data at their image's ``VOLUME`` paths.
    """
    return frozenset(
        slot for slot, replica in movable.items() if _has_local_data(replica, with_image_volumes)
    )


def _has_local_data(replica: MovableReplica, with_image_volumes: Container[Slot]) -> bool:
    members = colocation.colocated_replicas(replica.placement_request, replica.slot)
    has_image_volumes = any(slot in with_image_volumes for slot, _ in members)
    return not replica.shares_replicated_data and volumes.waits_for_data(
        replica.workloads, has_image_volumes=has_image_volumes
    )


def waiting_replicas(
    inputs: FailoverInput,
    ownership: OwnershipTable,
    with_image_volumes: Container[Slot],
    *,
    has_opening_hours: bool,
) -> dict[Slot, str]:
    """Return the replicas that wait for their owner to boot, each with that owner.

    With opening hours, scheduled jobs wait too: their owner may have made the last run already.
    """
    waiting = {}
    for slot, replica in inputs.movable.items():
        planned_owner, planned_term = inputs.planned.get(slot, ("", 0))
        is_plan_newer = planned_term > ownership.current_term(slot)  # this step will apply it
        owner = planned_owner if is_plan_newer else ownership.owner_device_id(slot)
        if owner not in inputs.awaited or inputs.waits_for_data(slot, owner):
            continue
        if is_drained_without_data(inputs, owner, slot):
            continue
        makes_up = has_opening_hours and any(e.run and e.run.at for e in replica.workloads)
        if has_data(replica, with_image_volumes) or _has_run_once_job(replica) or makes_up:
            waiting[slot] = owner
    return waiting


def held_replicas(inputs: FailoverInput, waiting: Iterable[Slot]) -> set[Slot]:
    """Return the ``waiting`` replicas, except those that the rules of replication hold."""
    # `copy_holders` also has the jobs that share a replicated volume.
    return {e for e in waiting if not (inputs.movable[e].is_replicated or e in inputs.copy_holders)}


def has_data(replica: MovableReplica, with_image_volumes: Container[Slot]) -> bool:
    """Return whether a replica, or a member of its ``together`` group, stores data on its device.

    That is so if it has a named volume or a writable host folder, or is in ``with_image_volumes``,
    the replicas that keep data at their image's ``VOLUME`` paths. A cache does not count.
    """
    return any(
        slot in with_image_volumes
        or volumes.data_volumes(ask.workload)
        or volumes.written_data_sources(ask.workload)
        for slot, ask in colocation.colocated_replicas(replica.placement_request, replica.slot)
    )


def _has_run_once_job(replica: MovableReplica) -> bool:
    jobs = [each.name for each in replica.workloads if each.run]
    first_steps = (e for e in replica.workloads if not dependencies.is_workflow_step(e, jobs))
    return any(each.run and each.run.is_once for each in first_steps)
