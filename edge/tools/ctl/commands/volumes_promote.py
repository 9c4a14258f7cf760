"""`edgectl volumes promote`: makes a copy the original, and starts its replica there."""

from collections.abc import Iterable, Sequence
from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment
from edge.errors import EdgeError
from edge.model import Workload, conditions
from edge.names import workload_of
from edge.placement import data_moves, replicated, slot_kinds
from edge.placement.volumes import all_named_volumes, workloads_owning_volume
from edge.remote.bodies import PROMOTION_READY, PromoteVolumeRequest, VolumeRequest
from edge.tools.ctl.actions import replicas as replica_actions
from edge.tools.ctl.actions.replicas import JobRun
from edge.tools.ctl.commands.shared import console
from edge.tools.ctl.deploy import reattach, submission
from edge.tools.ctl.deploy.planning import planner
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, exit_code_for, not_found
from edge.tools.ctl.remote import call_client, data_holders, volumes
from edge.tools.ctl.remote.data_holders import DataHolder
from edge.tools.ctl.remote.stream import DeviceStream
from edge.tools.ctl.rollout import current_revision
from edge.tools.ctl.volumes import leader_copies, users, versions
from edge.tools.ctl.volumes.restored_jobs import RepeatedJob
from edge.tools.ctl.volumes.rows import FleetVolumes
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.moves import Move, MoveTracker
from edge.tools.ctl.waiting.promotion import PromotionTracker
from edge.util import units
from edge.util.units import MIB

RESPONSE_TIMEOUT = 120.0  # seconds; the device only renames folders
EXPORT_TIMEOUT = 3600.0  # seconds; the device may have to write out a restore point


class PreparedPromotion(Struct, frozen=True, kw_only=True):
    """A promotion that has been checked, and awaits the user's confirmation."""

    request: PromoteVolumeRequest
    node: str
    notes: tuple[str, ...]
    """How old the data is, and what is lost."""
    slot: str = ""
    """The replica that uses the volume; "" if its workload is stopped."""
    is_job: bool = False
    services: frozenset[str] = frozenset()
    """The replicas that must start on `node` together with `slot`."""
    draft: PreparedDeploy | None = None
    """The revision that reassigns a replica that cannot fail over."""
    tracker: PromotionTracker | None = None
    """Set if the workload may restart on any device, instead of starting on `node`."""
    is_reattach: bool = False
    """Whether the device has nothing to do, because the replica only returns to its volumes."""
    jobs: tuple[RepeatedJob, ...] = ()
    """The run-once jobs whose work the promoted data may lack."""

    @property
    def effects(self) -> tuple[str, ...]:
        """Return the lines that the user must see before the confirmation."""
        repeated = self.draft.repeated_jobs if self.draft else ""
        return (*self.notes, repeated) if repeated else self.notes


def fetch_volume_revision(
    fleet: Fleet, volume: VolumeRequest, node: str
) -> tuple[Deployment, FleetStatus]:
    """Return the revision that uses a volume at the site of ``node``, and the fleet's status."""
    newest = fleet.snapshot.require_deployment(volume.deployment)
    revisions = current_revision.fetch_running(fleet, newest, fleet.snapshot.replicas(newest.name))
    fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    workloads = [each for revision in revisions for each in revision.workloads]
    status = planner.load_state(fleet.snapshot, newest.name, workloads)
    sites = {row.site for row in status.nodes if row.name == node}
    nearby = [row for row in status.replicas if row.site in sites]
    return users.find_revision(revisions, volume, status.nodes, nearby), status


def prepare_promotion(fleet: Fleet, request: PromoteVolumeRequest, node: str) -> PreparedPromotion:
    """Check a promotion and describe its effects, without changing anything."""
    problem = f"cannot promote {request.title} on {node}"
    refuse_sick_device(fleet.snapshot.nodes(), node, problem)
    listing = volumes.list_volumes(fleet, [node], has_sizes=False)
    deployment, rows = fetch_volume_revision(fleet, request, node)
    for owner in workloads_owning_volume(deployment.workloads, request.volume):
        if owner.leader:
            return _prepare_leader(request, node, owner, rows)
    holders = data_holders.find_holders(fleet, request, node, deployment)
    refuse_kept_replicas(rows.nodes, [slot for each in holders for slot in each.slots], problem)
    notes = _describe_choice(_without_unrestored(listing, rows.replicas), request, node, holders)
    _refuse_diverged(deployment, request, node, listing)
    workload = users.find_owner(deployment, request, rows.nodes)
    request = replace(request, slots=next((each.slots for each in holders), ()))
    site = next(row.site for row in rows.nodes if row.name == node)
    candidates = [row for row in rows.replicas if replicated.may_have_data(row.slot, node)]
    replica = _find_replica(candidates, deployment.name, workload.name, site)
    if replica is None:
        notes.append(f"{workload.name} has no replica at site {site}, so nothing starts")
        return PreparedPromotion(request=request, node=node, notes=tuple(notes))
    unit = users.unit_workloads(deployment, workload)
    members = users.unit_replicas(rows.replicas, unit, replica)
    tracker = PromotionTracker.for_unit(unit, members)
    if request.slots and replica.slot not in request.slots:  # reported for another revision
        request = replace(request, slots=tuple(sorted(row.slot for row in members)))
    if replica.node != node and any(
        e.hold and e.is_online for e in holders if e.node == replica.node
    ):
        notes.append(f"the data moves to {replica.node}, which sets its own version aside")
        return PreparedPromotion(
            request=request,
            node=node,
            notes=tuple(notes),
            slot=replica.slot,
            is_job=workload.run is not None,
            tracker=tracker,
        )
    if replica.node != node and not data_moves.replication_settings(deployment, workload):
        _require_active(rows.nodes, request, node)
    if replica.node not in {"", node}:
        effect = "its data there may be newer; it is kept as a diverged volume, and is not merged"
        notes.append(f"{replica.slot} would move from {replica.node} to {node}; {effect}")
    draft = None
    if workload.failover == "none" and replica.node != node:
        draft = reattach.prepare_reassignment(fleet, replica.slot, node, problem)
    return PreparedPromotion(
        request=request,
        node=node,
        notes=tuple(notes),
        slot=replica.slot,
        is_job=workload.run is not None,
        services=frozenset(tracker.moving),
        draft=draft,
    )


def _prepare_leader(
    request: PromoteVolumeRequest, node: str, owner: Workload, status: FleetStatus
) -> PreparedPromotion:
    """Prepare to make the data on ``node`` the current data of the ``leader`` workload ``owner``.

    This is for a copy that is not in sync, so the result has notes on the writes that may be lost.
    Raises if the site still has a leader.
    """
    device = next(row for row in status.nodes if row.name == node)
    key = (request.deployment, owner.name, device.site)
    replicas = [e for e in status.replicas if (e.deployment, e.workload, e.site) == key]
    leader_copies.refuse_if_led(request, node, replicas)
    notes = tuple(leader_copies.describe_promotion(request, device, replicas))
    own = next(row for row in replicas if row.node == node)
    return PreparedPromotion(
        request=replace(request, slots=(own.slot,)),
        node=node,
        notes=notes,
        slot=own.slot,
        tracker=PromotionTracker.for_unit([owner], [own]),
    )


def refuse_sick_device(nodes: Iterable[NodeRow], node: str, problem: str) -> None:
    """Raise if ``node`` is sick, because no replica could start on data that is promoted there.

    ``problem`` is the start of the error message.
    """
    for row in nodes:
        if row.name == node and row.has_resigned and row.sickness:
            advice = (
                f"choose a copy on another device in `edgectl volumes`, or {row.sickness.advice}"
            )
            why = f"{node} is sick: {row.sickness.summary}"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")


def refuse_kept_replicas(nodes: Iterable[NodeRow], slots: Sequence[str], problem: str) -> None:
    """Raise if one of the replicas ``slots`` runs on a device whose failed Podman cannot stop it.

    ``problem`` is the start of the error message.
    """
    for row in nodes:
        if row.sickness and any(slot in row.kept_slots for slot in slots):
            why = f"the workload still runs on {row.name}, whose Podman cannot stop it"
            advice = f"repair {row.name} as `edgectl doctor` advises, or switch it off"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")


def _without_unrestored(listing: FleetVolumes, replicas: Sequence[ReplicaRow]) -> FleetVolumes:
    """Return a list of volumes without those of replicas that wait for a restore from backup.

    Such volumes are still empty, so they must not count as data to promote.
    """
    waiting = {row.slot for row in replicas if conditions.find(row, conditions.RESTORE)}
    with_data = (row for row in listing.volumes if waiting.isdisjoint(row.used_by))
    return replace(listing, volumes=tuple(with_data))


def confirm(notes: Sequence[str], action: str, *, is_yes: bool) -> None:
    """Print the effects of an action, and raise unless the user agrees."""
    for note in notes:
        terminal.print_message(note)
    refusal = f"cannot {action}: confirm with --yes"
    terminal.require_confirmation(f"{action.capitalize()}?", refusal, is_yes=is_yes)


def promote(fleet: Fleet, promotion: PreparedPromotion, timeout: float | None) -> None:
    """Promote the version, and wait until its replica is healthy on that data."""
    if promotion.tracker is not None:
        promotion.tracker.ignore_reports(fleet.hub.replicas(promotion.request.deployment))
    if promotion.is_reattach:
        _start_replicas(fleet, promotion, timeout)
        return
    _request_promotion(fleet, promotion.request, promotion.node)
    state = f"the data on {promotion.node} has been promoted"
    try:
        _start_replicas(fleet, promotion, timeout)
    except KeyboardInterrupt as interrupt:
        interrupt.add_note(state)
        raise
    except EdgeError as error:
        raise CommandExit(exit_code_for(error), f"{state}, but: {error}") from error


def format_job_advice(jobs: Iterable[RepeatedJob]) -> str:
    commands = ", then ".join(f"`edgectl run {each.slot}`" for each in jobs)
    return f"run {commands}"


def _start_replicas(fleet: Fleet, promotion: PreparedPromotion, timeout: float | None) -> None:
    node = promotion.node
    slot = promotion.slot
    if promotion.draft is not None:
        submission.sign_and_submit_deploy(fleet, promotion.draft)
    if promotion.tracker is not None:
        _repeat_jobs(fleet, promotion.jobs, promotion.tracker, timeout)
        subject = f"the start of {slot} on the promoted data"
        watch.wait_for_move(fleet.hub, Move(name=subject, tracker=promotion.tracker), timeout)
        state = "ready to run" if promotion.is_job else "healthy"
        terminal.print_message(f"{slot}: {state} on the promoted data")
    elif slot:
        jobs = [slot] if promotion.is_job else []
        tracker = MoveTracker(
            requests={}, moving={slot, *promotion.services}, target=node, jobs=jobs
        )
        start = Move(name=f"the start of {slot} on {node}", tracker=tracker)
        watch.wait_for_move(fleet.hub, start, timeout)
        terminal.print_message(f"{slot}: {'assigned to' if jobs else 'healthy on'} {node}")


def _repeat_jobs(
    fleet: Fleet, jobs: Sequence[RepeatedJob], tracker: PromotionTracker, timeout: float | None
) -> None:
    """Run each job once the services that it needs are up. Other services may need its work."""
    pending = list(jobs)
    try:
        for job in jobs:
            needed = {slot for slot in tracker.moving if workload_of(slot) in job.needs}
            start = Move(name=f"what {job.slot} needs", tracker=replace(tracker, moving=needed))
            watch.wait_for_move(fleet.hub, start, timeout)
            terminal.print_message(f"{job.slot}: running again on the restored data")
            run = JobRun(job=job.slot, replica=replica_actions.prepare_run(fleet, job.slot, ""))
            replica_actions.submit_run(fleet, run, partial(console.print_output, is_raw=False))
            pending.remove(job)
    finally:
        if pending:
            terminal.print_message(f"to complete the restore, {format_job_advice(pending)}")


def _request_promotion(fleet: Fleet, request: PromoteVolumeRequest, node: str) -> None:
    timeout: float | None = EXPORT_TIMEOUT if request.source else RESPONSE_TIMEOUT
    if request.source and request.source.kind == "backup":
        terminal.print_message(f"{node} is downloading the backup")
        timeout = None  # a slow uplink may need days
    with call_client.open_call(fleet, node, "volume-promote", request) as stream:
        try:
            if request.awaits_confirmation:
                _confirm_when_ready(stream, timeout)
            response = stream.read_all(MIB, timeout)
        except TimeoutError as error:
            problem = f"{node} does not answer; {stream.if_interrupted}"
            raise CommandExit(ExitCode.TIMED_OUT, problem) from error
    terminal.print_message(response.decode(errors="replace").strip())


def _confirm_when_ready(stream: DeviceStream, timeout: float | None) -> None:
    """Wait until the device has the version, and only then let it replace the data."""
    stream.if_interrupted = "nothing was changed; run the command again"
    stream.take(timeout)
    stream.if_interrupted = call_client.IF_INTERRUPTED["volume-promote"]
    stream.send(PROMOTION_READY)


def _require_active(nodes: Sequence[NodeRow], request: PromoteVolumeRequest, node: str) -> None:
    """Refuse a device that could not take the replica after the promotion."""
    scheduling = next(row.scheduling for row in nodes if row.name == node)
    if scheduling != "active":
        problem = f"cannot promote {request.title} on {node}: the device is {scheduling}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; run `edgectl node uncordon {node}` first")


def _promote_advice(request: PromoteVolumeRequest, copy: DataHolder) -> str:
    return f"run `edgectl volumes promote {request.deployment}/{request.volume}@{copy.node}`"


def _describe_choice(
    listing: FleetVolumes, request: PromoteVolumeRequest, node: str, holders: Sequence[DataHolder]
) -> list[str]:
    """Return what the promotion loses, and which other copies may lose less."""
    notes = [_describe_loss(listing, request, node, holders)]
    originals = [each for each in holders if each.is_primary]
    if [(each.node, each.hold) for each in originals] == [(node, "")]:
        notes = [f"{node} already has the original, and its data stays as it is"]
        if request.allow_empty:
            notes.append("--empty only replaces missing data, and deletes nothing")
    copies = [row.id for row in volumes.rows_for_volume(listing.volumes, request) if row.is_copy]
    if len(copies) > 1:
        advice = "compare them with `edgectl volumes`, and choose one with --from"
        notes.append(f"{node} has the copies {', '.join(copies)}, and may use the older; {advice}")
    if newer := data_holders.newer_copy(holders, node):
        advice = _promote_advice(request, newer)
        notes.append(f"{newer.node} has a newer copy; to lose less data, {advice}")
    return notes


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
    if held := next((each for each in holders if each.node == node and each.hold), None):
        state = f"the data on {node} is {volumes.describe_hold(held.hold, held.newer_on)}"
        loss = f"{state}; newer data on other devices is set aside"
        return f"{loss}; {instead}" if instead else loss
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
    if not instead and (other := versions.newest_version(listing, request)):
        instead = (
            f"it has another version ({other.reason}): run `{versions.promote_command(other)}`"
        )
    if not request.allow_empty:
        advice = instead or "to start without any data, use --empty"
        raise not_found(f"{problem}: {state}; {advice}")
    loss = f"{state}, so the workload starts with empty volumes, without any of its data"
    return f"{loss}; {instead}" if instead else loss


def _refuse_diverged(
    deployment: Deployment, request: PromoteVolumeRequest, node: str, listing: FleetVolumes
) -> None:
    is_mounted = request.volume in all_named_volumes(deployment.workloads)
    if data_moves.is_diverged_volume(request.volume) and not is_mounted:
        problem = f"cannot promote {request.title} on {node}: it has diverged"
        command = versions.promote_command(volumes.find_volume(listing, request))
        advice = f"to set the current data aside, although it may be newer, run `{command}`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")


def _find_replica(
    rows: Sequence[ReplicaRow], deployment: str, workload: str, site: str
) -> ReplicaRow | None:
    """Return a workload's replica that may run at a site, even if it is unscheduled."""
    own = (row for row in rows if (row.deployment, row.workload) == (deployment, workload))
    current = (row for row in own if row.wanted or not row.node)
    return next((row for row in current if slot_kinds.is_allowed_at_site(row.slot, site)), None)
