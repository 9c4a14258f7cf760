"""Carries a job's last finished run to its next device, which must not repeat it."""

from collections.abc import Iterable

from msgspec.structs import replace

from edge.model import ReplicaPlace
from edge.names import NodeName, Slot, workload_of
from hub.placement import moves
from hub.placement.inputs import CurrentPlacement, DesiredPlacement, PreviousPlacements, target_spec


def finished_runs(
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    unassigned: Iterable[Slot],
) -> dict[Slot, int]:
    """Return the ID of the last finished run of each job in ``unassigned`` that has one.

    No device reports a job while it is between two devices. The hub therefore stores the result,
    and passes it to the job's next device, which must not repeat that run. The same applies while
    a run-once job is stopped.
    """
    return {
        slot: ended
        for slot in unassigned
        if target_spec(desired, slot) or _may_start_elsewhere(desired, slot)
        if (ended := _last_finished_run(current, previous, slot))
    }


def _may_start_elsewhere(desired: DesiredPlacement, slot: Slot) -> bool:
    """Return whether a removed replica is a run-once job that may return on another device."""
    deployment = moves.revision_of(desired.deployments, slot)
    job = deployment.workloads_by_name.get(workload_of(slot)) if deployment else None
    return bool(job and job.run and job.run.is_once) and "@" not in slot


def with_finished_run(
    place: ReplicaPlace,
    desired: DesiredPlacement,
    current: CurrentPlacement,
    previous: PreviousPlacements,
    node: NodeName,
) -> ReplicaPlace:
    """Add the last finished run to a job's assignment, so that a new device does not repeat it.

    A device that has the job already keeps its value. Otherwise every run would need a new
    assignment.
    """
    spec = target_spec(desired, Slot(place.slot))
    if spec is None or spec[1].run is None:
        return place
    nodes = previous.get(Slot(place.slot), {})
    if node in nodes:
        return replace(place, ended=nodes[node].ended)
    ended = _last_finished_run(current, previous, Slot(place.slot))
    return replace(place, ended=ended)


def _last_finished_run(current: CurrentPlacement, previous: PreviousPlacements, slot: Slot) -> int:
    nodes = previous.get(slot, {})
    holders = (current.statuses[each] for each in nodes if each in current.statuses)
    replicas = (status for holder in holders for status in holder.replicas)
    reported = [status.ended for status in replicas if status.slot == slot and status.ended]
    ended = reported or [place.ended for place in nodes.values()]  # it may leave before a report
    return max([current.finished_runs.get(slot, 0), *ended])
