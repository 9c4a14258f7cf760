"""`edgectl volumes promote`: makes a copy the original, and starts its replica there."""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge import units
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl.deploy import planner, reattach, submission, watch
from edge.ctl.deploy.planner import PreparedDeploy
from edge.ctl.fleet.fleet import DEVICE_DOCUMENT_PREFIXES, Fleet
from edge.ctl.output import terminal
from edge.ctl.output.exits import CommandExit, ExitCode, not_found
from edge.ctl.remote import call_client, data_holders, volumes
from edge.ctl.remote.data_holders import DataHolder
from edge.ctl.remote.volumes import FleetVolumes
from edge.ctl.rollout.move_progress import MoveTracker
from edge.documents import Deployment
from edge.model import Workload
from edge.names import workload_of
from edge.placement import data_moves, slot_kinds
from edge.placement.volumes import named_volumes, workloads_owning_volume
from edge.remote.bodies import PromoteVolumeRequest
from edge.units import MIB

RESPONSE_TIMEOUT = 120.0  # seconds; the device only renames folders


class PreparedPromotion(Struct, frozen=True, kw_only=True):
    """A promotion that has been checked, and awaits the user's confirmation."""

    request: PromoteVolumeRequest
    node: str
    notes: tuple[str, ...]
    """How old the data is, and what is lost."""
    slot: str = ""
    """The replica that uses the volume; "" if its workload is stopped."""
    is_job: bool = False
    draft: PreparedDeploy | None = None
    """The revision that reassigns a replica that cannot fail over."""


def prepare_promotion(fleet: Fleet, request: PromoteVolumeRequest, node: str) -> PreparedPromotion:
    """Check a promotion and describe its effects, without changing anything."""
    listing = volumes.list_volumes(fleet, [node], has_sizes=False)
    holders = data_holders.find_holders(fleet, request, node)
    notes = [_describe_loss(listing, request, node, holders)]
    if newer := data_holders.newer_copy(holders, node):
        advice = _promote_advice(request, newer)
        notes.append(f"{newer.node} has a newer copy; to lose less data, {advice}")
    deployment = fleet.require_deployment(request.deployment)
    fleet.fetch(*DEVICE_DOCUMENT_PREFIXES)
    rows = planner.fetch_fleet_state(fleet, deployment.name, deployment.workloads)
    _refuse_diverged(deployment, request, node)
    workload = _find_owner(deployment, request, rows.nodes)
    request = replace(request, slots=next((each.slots for each in holders), ()))
    site = next(row.site for row in rows.nodes if row.name == node)
    replica = _find_replica(rows.replicas, deployment.name, workload.name, site)
    if replica is None:
        return PreparedPromotion(request=request, node=node, notes=tuple(notes))
    if replica.node != node and not data_moves.replication_settings(deployment, workload):
        _require_active(rows.nodes, request, node)
    if replica.node not in {"", node}:
        effect = "its data there is kept as a diverged volume, and is not merged"
        notes.append(f"{replica.slot} would move from {replica.node} to {node}; {effect}")
    draft = None
    if workload.failover == "none" and replica.node != node:
        problem = f"cannot promote {request.title} on {node}"
        draft = reattach.prepare_reassignment(fleet, rows, replica.slot, node, problem)
    return PreparedPromotion(
        request=request,
        node=node,
        notes=tuple(notes),
        slot=replica.slot,
        is_job=workload.run is not None,
        draft=draft,
    )


def promote(fleet: Fleet, promotion: PreparedPromotion, timeout: float | None) -> None:
    """Promote the copy, and wait until its replica is healthy on that device."""
    node, slot = promotion.node, promotion.slot
    with call_client.open_call(fleet, node, "volume-promote", promotion.request) as stream:
        try:
            response = stream.read_all(MIB, RESPONSE_TIMEOUT)
        except TimeoutError as error:
            problem = f"{node} did not confirm the promotion; see `edgectl volumes`"
            raise CommandExit(ExitCode.TIMED_OUT, problem) from error
    terminal.print_message(response.decode(errors="replace").strip())
    if promotion.draft is not None:
        submission.sign_and_submit_deploy(fleet, promotion.draft)
    if slot:
        jobs = [slot] if promotion.is_job else []
        tracker = MoveTracker(requests={}, moving={slot}, target=node, jobs=jobs)
        watch.wait_until_moved(fleet.hub, tracker, f"the start of {slot} on {node}", timeout)
        terminal.print_message(f"{slot}: {'assigned to' if jobs else 'healthy on'} {node}")


def _require_active(nodes: Sequence[NodeRow], request: PromoteVolumeRequest, node: str) -> None:
    """Refuse a device that could not take the replica after the promotion."""
    scheduling = next(row.scheduling for row in nodes if row.name == node)
    if scheduling != "active":
        problem = f"cannot promote {request.title} on {node}: the device is {scheduling}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; run `edgectl node uncordon {node}` first")


def _promote_advice(request: PromoteVolumeRequest, copy: DataHolder) -> str:
    return f"run `edgectl volumes promote {request.deployment}/{request.volume}@{copy.node}`"


def _describe_loss(
    listing: FleetVolumes, request: PromoteVolumeRequest, node: str, holders: Sequence[DataHolder]
) -> str:
    """Return what a start from the device's data loses; raise if it has none and needs some."""
    problem = f"cannot promote {request.title} on {node}"
    if node in listing.unheard:
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {listing.unheard[node]}")
    rows = volumes.rows_for_volume(listing.volumes, request)
    intact = data_holders.best_other_copy(holders, node)
    instead = intact and f"{intact.node} has an intact copy: {_promote_advice(request, intact)}"
    for row in rows:
        if row.is_damaged:
            damage = f"the copy on {node} is damaged: its files were changed after the last sync"
            if request.allow_damaged:
                return f"{damage}; {instead}" if instead else damage
            advice = instead or "restore a backup, or use --allow-damaged to start from it anyway"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {damage}; {advice}")
        if row.is_copy and row.age is not None:
            age = units.format_duration(row.age)
            return f"the copy on {node} is {age} old; it lacks everything written since then"
    if any(not row.is_incomplete for row in rows):
        return f"the age of the data on {node} is unknown; it lacks what other devices wrote since"
    state = f"{node} has no {'complete ' if rows else ''}copy"
    if not request.allow_empty:
        advice = instead or "to start without any data, use --empty"
        raise not_found(f"{problem}: {state}; {advice}")
    loss = f"{state}, so the workload starts with empty volumes, without any of its data"
    return f"{loss}; {instead}" if instead else loss


def _refuse_diverged(deployment: Deployment, request: PromoteVolumeRequest, node: str) -> None:
    is_mounted = any(request.volume in named_volumes(each) for each in deployment.workloads)
    if data_moves.is_diverged_volume(request.volume) and not is_mounted:
        problem = f"cannot promote {request.title} on {node}: it has diverged"
        advice = "save it with `edgectl volumes backup`, and restore that over the original"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; to use it, {advice}")


def _find_owner(
    deployment: Deployment, request: PromoteVolumeRequest, nodes: Sequence[NodeRow]
) -> Workload:
    """Return the workload that mounts a volume."""
    volume = request.volume
    image_users = {
        workload_of(each.slot)
        for row in nodes
        for each in row.volumes or ()
        if (each.deployment, each.volume) == (deployment.name, volume) and each.from_image
    }
    owners = workloads_owning_volume(deployment.workloads, volume)
    owners = owners or tuple(each for each in deployment.workloads if each.name in image_users)
    if not owners:
        raise not_found(f"cannot promote {request.title}: no workload of {deployment.name} uses it")
    return max(owners, key=lambda each: each.replicate is not None)


def _find_replica(
    rows: Sequence[ReplicaRow], deployment: str, workload: str, site: str
) -> ReplicaRow | None:
    """Return a workload's replica that may run at a site, even if it is unscheduled."""
    own = (row for row in rows if (row.deployment, row.workload) == (deployment, workload))
    current = (row for row in own if row.wanted or not row.node)
    return next((row for row in current if slot_kinds.is_allowed_at_site(row.slot, site)), None)
