"""`edgectl move`: moves a replica to another device of its site, with its data."""

from collections.abc import Sequence

import click

from edge.api.nodes import ReplicaRow
from edge.names import Slot, deployment_of
from edge.placement import volumes
from edge.tools.ctl.actions import devices as device_actions
from edge.tools.ctl.commands.shared import confirmation
from edge.tools.ctl.deploy import reattach, submission
from edge.tools.ctl.deploy.planning import planner
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus
from edge.tools.ctl.options import (
    COMPLETE_NODES,
    DURATION_PARAM,
    GlobalOptions,
    deployment_argument,
    global_options,
    yes_option,
)
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode, node_not_found, not_found
from edge.tools.ctl.remote import call_client, targets
from edge.tools.ctl.rollout import move_checks, running_revisions
from edge.tools.ctl.rollout.move_checks import PlacementSnapshot
from edge.tools.ctl.waiting import moves, receipts, watch
from edge.tools.ctl.waiting.deploy import Reassignment, deploy_steps
from edge.tools.ctl.waiting.moves import Move, MoveTracker
from edge.util.text_utils import join_truncated


@click.command()
@deployment_argument
@click.option(
    "--to",
    "target",
    required=True,
    metavar="NODE",
    shell_complete=COMPLETE_NODES,
    help="The device to move to, at the same site.",
)
@click.option(
    "--timeout",
    type=DURATION_PARAM,
    help="How long to wait. By default, there is no limit while data is moving.",
)
@yes_option
@global_options
def move(opts: GlobalOptions, name: str, target: str, timeout: float | None, *, yes: bool) -> None:
    """Move a replica to another device, with its data.

    NAME is a deployment (shop), a workload (shop/db) or a replica (shop/db.1). Jobs that share its
    volumes move too, and a deployment with `together` moves as a whole.

    The data is copied while the replica runs. The replica then stops, the last changes are copied,
    and it starts on NODE. If a step fails, it runs where it was, and the command exits with 6. On a
    timeout, the command exits with 7 and the move continues. This deploys a new revision.
    """
    with open_fleet(opts.context) as fleet:
        device_actions.await_reconnects(fleet, [target])
        matches = targets.matching_replicas(call_client.candidate_replicas(fleet, name), name)
        deployment = fleet.snapshot.require_deployment(matches[0].deployment)
        deployment = fleet.ledger.scaled(deployment)
        fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
        rows = planner.load_state(fleet.snapshot, deployment.name, deployment.workloads)
        own = (row for row in rows.replicas if row.deployment == deployment.name)
        revisions = running_revisions.fetch_by_replica(fleet, own)
        snapshot = move_checks.take_snapshot(rows.nodes, rows.replicas, fleet.ledger, revisions)
        if target not in snapshot.nodes:
            raise node_not_found(target)
        unit = _select_replicas(snapshot, matches, name)
        source = snapshot.current[unit[0]].node
        subject = join_truncated(unit)
        _warn_of_unreachable_copies(rows, unit, source)
        jobs = {slot for slot in unit if snapshot.current[slot].workload.run}
        tracker = _running_move(rows, unit, target)
        if tracker is None and source == target:
            _await_arrival(fleet, rows, {*unit} - jobs, target, timeout)
            terminal.print_message(f"{subject}: already on {target}")
            return
        revision = 0
        if tracker is None:
            _check_move(snapshot, unit, target)
            if not move_checks.has_data(snapshot, unit):
                _check_updated(snapshot, rows, unit)
                _move_without_data(fleet, unit[0], target, timeout, is_yes=yes)
                terminal.print_message(f"{subject}: moved to {target}")
                return
            draft = reattach.prepare_data_move(fleet, unit, target)
            _confirm_and_submit(fleet, draft, is_yes=yes)
            tracker = _track_data_move(draft, rows, unit, source, target)
            revision = tracker.requests[source]
        tracker.jobs = jobs
        tracker.receipts = receipts.Receipts(
            sources={slot: node for slot in unit for node in tracker.requests},
            earlier=receipts.ended_handovers(rows.nodes),
        )
        operation = Move(
            name=f"the move of {subject} to {target}", tracker=tracker, revision=revision
        )
        watch.wait_for_move(fleet.hub, operation, timeout)
    terminal.print_message(f"{subject}: moved to {target} with its data")


def _select_replicas(
    fleet: PlacementSnapshot, matches: Sequence[ReplicaRow], name: str
) -> tuple[Slot, ...]:
    """Return the replicas that move as one; raise if the name also matches others."""
    slots = [Slot(s) for s in dict.fromkeys(row.slot for row in matches) if s in fleet.current]
    if not slots:
        raise not_found(f"cannot move {name}: it is not assigned to a device; see `edgectl ps`")
    first = min(slots, key=lambda slot: fleet.current[slot].workload.run is not None)
    unit = move_checks.replicas_moving_with(fleet, first)
    if not set(slots) <= set(unit):
        problem = f"cannot choose a replica: {name!r} matches {join_truncated(slots)}"
        raise CommandExit(ExitCode.USAGE, f"{problem}; name one of them")
    return unit


def _warn_of_unreachable_copies(rows: FleetStatus, unit: Sequence[Slot], source: str) -> None:
    for row in rows.replicas:
        if row.slot in unit and row.node not in {"", source} and row.state == "unknown":
            problem = f"{row.node} is unreachable or sick, and may still run {row.slot}"
            terminal.print_message(f"warning: {problem}; when it returns, `rejoin` can undo a move")


def _running_move(rows: FleetStatus, unit: Sequence[Slot], target: str) -> MoveTracker | None:
    """Return a tracker if this move is running already; raise if another of the deployment is.

    A new revision would withdraw the other move's request.
    """
    running = [
        (row.name, status)
        for row in rows.nodes
        if row.reporting and not row.has_resigned
        for status in row.data or ()
        if moves.is_in_progress(status) and deployment_of(status.slots[0]) == deployment_of(unit[0])
    ]
    for node, status in running:
        if unit[0] in status.slots and status.target == target != node:
            return MoveTracker(requests={node: status.request}, moving={*unit}, target=target)
    if running:
        moving = join_truncated(running[0][1].slots)
        problem = f"cannot move {unit[0]}: a move of {moving} is in progress"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; try again when it has finished")
    return None


def _await_arrival(
    fleet: Fleet, rows: FleetStatus, services: set[Slot], target: str, timeout: float | None
) -> None:
    """Wait for those of ``services`` that are already on the device ``target``, but starting.

    An earlier move, drain or failover has put them there. Replicas that have already restarted are
    not awaited.
    """
    arriving = {
        row.slot
        for row in rows.replicas
        if row.slot in services and row.node == target and not row.restarts
        if row.state in {"waiting", "pulling", "starting"}
    }
    if arriving:
        tracker = MoveTracker(requests={}, moving=arriving, target=target)
        name = f"the start of {join_truncated(sorted(arriving))} on {target}"
        watch.wait_for_move(fleet.hub, Move(name=name, tracker=tracker), timeout)


def _check_move(fleet: PlacementSnapshot, unit: Sequence[Slot], target: str) -> None:
    why = (
        move_checks.immovable_reason(fleet, unit)
        or move_checks.sick_source_problem(fleet, unit)
        or move_checks.outdated_source_problem(fleet, unit)
        or move_checks.device_problem(fleet.device_of(unit[0]))
        or move_checks.target_problem(fleet, unit, fleet.nodes[target])
        or move_checks.sick_dependency_problem(fleet, unit)
    )
    if why:
        raise CommandExit(ExitCode.FAILURE, f"cannot move {unit[0]} to {target}: {why}")


def _check_updated(fleet: PlacementSnapshot, rows: FleetStatus, unit: Sequence[Slot]) -> None:
    """Raise if an old revision may still write to a volume that the newest one does not mount."""
    source = fleet.device_of(unit[0])
    name = deployment_of(unit[0])
    mounted = volumes.all_named_volumes(fleet.deployment(unit[0]).workloads)
    if all(each.volume in mounted for each in source.volumes or () if each.deployment == name):
        return
    for row in rows.replicas:
        is_updating = 0 < row.revision < row.wanted or row.old_running or row.state == "stopping"
        if row.slot in unit and row.node == source.name and is_updating:
            problem = (
                f"cannot move {row.slot}: its old revision may still use a volume on {row.node}"
            )
            raise CommandExit(
                ExitCode.FAILURE, f"{problem}; try again when its update has finished"
            )


def _confirm_and_submit(fleet: Fleet, draft: PreparedDeploy, *, is_yes: bool) -> None:
    confirmation.check_repeated_jobs(draft, is_yes=is_yes)
    if draft.repeated_jobs:
        terminal.print_message(f"warning: {draft.repeated_jobs}")
        terminal.confirm_or_abort("Move it anyway?", is_yes=is_yes)
    submission.sign_and_submit_deploy(fleet, draft)


def _move_without_data(
    fleet: Fleet, slot: Slot, target: str, timeout: float | None, *, is_yes: bool
) -> None:
    problem = f"cannot move {slot} to {target}"
    draft = reattach.prepare_reassignment(fleet, slot, target, problem)
    _confirm_and_submit(fleet, draft, is_yes=is_yes)
    steps = deploy_steps(
        fleet.ledger.scaled(draft.deployment), allow_unplaced=True, moved_slot=slot
    )
    steps.append(Reassignment(deployment=draft.deployment, slot=slot, target=target))
    watch.wait_for_revision(fleet, steps, timeout)


def _track_data_move(
    draft: PreparedDeploy, rows: FleetStatus, unit: Sequence[Slot], source: str, target: str
) -> MoveTracker:
    return MoveTracker(
        requests={source: draft.deployment.version},
        moving={*unit},
        target=target,
        old_failures=moves.failed_moves(rows.nodes, (source,)),
    )
