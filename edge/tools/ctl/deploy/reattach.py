"""Prepares a revision that moves a replica to another device, such as the one with its volume.

A device stops running a replica only on an operator's signed instruction. So the current revision
is signed again, unchanged except for that one move. After a rollback, that is the rollback target.
"""

from collections.abc import Callable, Sequence

from msgspec.structs import replace

from edge import placement
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.model import Workload, control_labels
from edge.model.switches import DEVICE_WAITS
from edge.names import NodeName, Slot, deployment_of, workload_of
from edge.placement import Load, colocation, data_moves, volumes
from edge.placement.left_behind import LeftBehindVolume
from edge.status.rollout_status import REPAIR_ADVICE
from edge.tools.ctl.deploy import pipeline
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import site_stops
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.rollout import current_revision
from edge.tools.ctl.rollout.current_revision import CurrentRevision


def prepare_volume_reattach(
    fleet: Fleet, volume: LeftBehindVolume, *, leaves_data: bool
) -> PreparedDeploy:
    """Return an unsigned revision that moves a replica back to the device with its volume.

    Raises `CommandExit` if the replica would not move.
    """
    name = deployment_of(volume.slot)
    fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)  # scheduling uses their signed labels
    deployment = current_revision.fetch_current(fleet, fleet.snapshot.deployments()[name]).effective
    problem = f"cannot reattach {volume.name}"
    users = (each for each in deployment.workloads if each.name == workload_of(volume.slot))
    if any(data_moves.replication_settings(deployment, each) for each in users):
        why = f"{volume.slot} is replicated, so it would bring its current data along"
        advice = (
            f"to set the data on {volume.runs_on} aside, although it may be newer,"
            f" run `edgectl volumes promote {volume.name} --from ID` (see `edgectl volumes`)"
        )
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")
    draft = prepare_reassignment(fleet, volume.slot, volume.node, problem)
    workload = draft.deployment.workloads_by_name[workload_of(volume.slot)]
    source = draft.impact_input.nodes[volume.runs_on]
    members = colocation.colocated_replicas(placement.ask(draft.deployment, workload), volume.slot)
    has_data = any(volumes.data_on_node(source, slot, each.workload) for slot, each in members)
    if has_data and not leaves_data:
        advice = "compare both with `edgectl cp`, and add --leave-data to choose this volume"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {volume.reattach_warning}; {advice}")
    return draft


def prepare_reassignment(
    fleet: Fleet, slot: str, node: str, problem: str, *, repeats_jobs: bool = False
) -> PreparedDeploy:
    """Return an unsigned revision that assigns a replica to ``node``, and copies no data.

    If the replica would not move, raises `CommandExit` with a message that begins with ``problem``.
    ``repeats_jobs`` is for a restore, whose data may lack the work of finished run-once jobs.
    """
    _require_no_hold(fleet, slot, node, problem)
    progress = _fetch_progress(fleet, slot)
    _require_no_stalled_switch(fleet, progress, node, problem)
    current = progress.effective
    if not (progress.is_rolled_back or progress.is_done):
        _require_no_rollout(fleet, progress, slot, problem)
    revision = fleet.store.next_document_version(current.stream)

    def add_request(workload: Workload) -> Workload:
        if workload.name != workload_of(slot):
            return workload
        return control_labels.with_replica_move_request(workload, slot, node, revision)

    slots = [row.slot for row in fleet.snapshot.replicas() if row.deployment == current.name]
    arriving = _arriving_rows(fleet, slots if current.together else [slot], node)
    draft = _prepare_revision(fleet, arriving, current, add_request, repeats_jobs=repeats_jobs)
    places = {change.slot: change.node for change in draft.plan.changes}
    if places.get(Slot(slot)) != node:
        state = f"{slot} cannot run on {node}: {_refusal(draft, slot, NodeName(node))}"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {state}; nothing was changed")
    return draft


def prepare_data_move(fleet: Fleet, unit: Sequence[str], node: str) -> PreparedDeploy:
    """Return an unsigned revision that asks a device to move replicas and their data to ``node``.

    ``unit`` is a `together` group, or a service followed by the jobs that share its volumes.
    """
    progress = _fetch_progress(fleet, unit[0])
    current = progress.effective
    problem = f"cannot move {unit[0]} to {node}"
    _require_no_hold(fleet, unit[0], node, problem)
    _require_no_rollout(fleet, progress, unit[0], problem)
    terms = {row.slot: row.term for row in fleet.snapshot.replicas() if row.wanted}

    def add_requests(workload: Workload) -> Workload:
        for slot in unit if current.together else unit[:1]:
            if workload.name == workload_of(slot):
                workload = control_labels.with_move_request(workload, slot, node, terms[slot])
        return workload

    arriving = _arriving_rows(fleet, unit, node)
    draft = _prepare_revision(fleet, arriving, current, add_requests)
    for secret, denied in sorted(draft.secret_changes.denied.items()):
        if node in denied:
            state = f"{node} cannot receive secret {secret}: {denied[node]}"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {state}")
    return draft


def _fetch_progress(fleet: Fleet, slot: str) -> CurrentRevision:
    newest = fleet.snapshot.require_deployment(deployment_of(slot))
    progress = current_revision.fetch_current(fleet, newest)
    if progress.is_rolled_back:
        basis = f"the new revision is based on revision {progress.effective.version}"
        fleet.ui.print_message(f"revision {newest.version} was rolled back, so {basis}")
    return progress


def _require_no_hold(fleet: Fleet, slot: str, node: str, problem: str) -> None:
    """Raise if the replica or its next device is at a held site, which gets no new revision."""
    name = deployment_of(slot)
    sites = {row.site for row in fleet.snapshot.replicas() if row.slot == slot}
    sites.update(row.site for row in fleet.snapshot.nodes() if row.name == node)
    if held := sites.intersection(site_stops.fetch_holds(fleet.snapshot, name)):
        why = f"that needs a new revision, but site {min(held)} is held"
        advice = f"drain the device, or run `edgectl rollout hold {name} --site {min(held)} --off`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}; {advice}")


def _require_no_stalled_switch(
    fleet: Fleet, progress: CurrentRevision, node: str, problem: str
) -> None:
    """Raise if no new revision reaches ``node``, because its site waits for an offline device."""
    name = progress.newest.name
    advice = REPAIR_ADVICE
    if not (progress.is_done or progress.is_rolled_back):
        advice += f"; or run `edgectl rollout abort {name}`, and repeat this command"
    status, _ = fleet.hub.status(name)
    sites = {row.site for row in fleet.snapshot.nodes() if row.name == node}
    for wait in status.switches if status else ():
        if wait.site in sites and wait.code in DEVICE_WAITS:
            why = f"that needs a new revision, but the layout switch of site {wait.site}"
            if wait.is_closed:
                why = f"that needs a new revision, but site {wait.site}"
                advice = "repeat this command after the opening"
            raise CommandExit(ExitCode.FAILURE, f"{problem}: {why} {wait.reason}; {advice}")


def _require_no_rollout(fleet: Fleet, progress: CurrentRevision, slot: str, problem: str) -> None:
    name = progress.newest.name
    revision = progress.newest.version
    held = site_stops.fetch_holds(fleet.snapshot, name)
    rows = [e for e in fleet.snapshot.replicas() if e.deployment == name and e.site not in held]
    if progress.rollout and progress.rollout.awaits_only_sites:  # the others keep their window
        sites = {row.site for row in rows if row.slot == slot}
        rows = [row for row in rows if row.site in sites]
    revisions = {row.wanted for row in rows}
    if progress.newest.fallback and not progress.is_done:
        revisions |= {row.revision for row in rows}  # a device may have rolled back by itself
    if revisions <= {0, progress.effective.version}:
        return
    state = "is still rolling out"
    advice = f"let it finish (see `edgectl rollout status {name}`)"
    if progress.is_rolled_back:
        state = "is still being rolled back"
    elif not progress.is_done:
        advice += f" or run `edgectl rollout abort {name}`"
    why = f"revision {revision} {state}; {advice}, then repeat this command"
    raise CommandExit(ExitCode.FAILURE, f"{problem}: {why}")


def _arriving_rows(fleet: Fleet, slots: Sequence[str], node: str) -> tuple[ReplicaRow, ...]:
    return tuple(
        replace(row, node=node, wanted=0) for row in fleet.snapshot.replicas() if row.slot in slots
    )


def _prepare_revision(
    fleet: Fleet,
    arriving: tuple[ReplicaRow, ...],
    current: Deployment,
    add_request: Callable[[Workload], Workload],
    *,
    repeats_jobs: bool = False,
) -> PreparedDeploy:
    request = DeployRequest(
        name=current.name,
        workloads=tuple(
            map(add_request, map(control_labels.without_move_requests, current.workloads))
        ),
        together=current.together,
        origins=current.origins,
        # Without a revision to fall back to, it applies at once instead of in waves.
        apply_rollout=lambda new, _devices, _fallback: replace(new, rollout=current.rollout),
        arriving=arriving,
        repeats_jobs=repeats_jobs,
        is_forced=True,  # a device retries a failed move only for a newer revision
    )
    return pipeline.prepare_deploy(fleet, request)


def _refusal(draft: PreparedDeploy, slot: str, node: NodeName) -> str:
    """Return why a replica cannot be scheduled on a device."""
    load = Load()
    deployment = draft.deployment
    scheduling = draft.impact_input.nodes[node].scheduling
    if scheduling != "active":
        return f"the device is {scheduling}, so run `edgectl node uncordon {node}` first"
    for other, held in draft.impact_input.others.items():
        if held.node == node:
            load.add(other, held.workload)
    ask = placement.ask(deployment, deployment.workloads_by_name[workload_of(slot)])
    why = placement.reason(ask, draft.impact_input.nodes[node], load)
    return why or f"other replicas of {deployment.name} need its ports or memory"
