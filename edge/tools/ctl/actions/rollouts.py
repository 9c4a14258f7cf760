"""Pauses, resumes, promotes, aborts and undoes rollouts."""

from functools import partial

from msgspec import Struct
from msgspec.structs import replace

from edge.documents import Control, Deployment
from edge.errors import EdgeError
from edge.status.rollout_status import ROLLBACK_PHASES
from edge.tools.ctl.deploy import pipeline, submission
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import planner
from edge.tools.ctl.deploy.previews import builder
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.previews.separations import refusal
from edge.tools.ctl.deploy.revisions import overrides, undo
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.hub.rollout_views import RolloutView
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.rollout import control, emergencies, old_revisions, outcome
from edge.tools.ctl.rollout.control import RolloutAction
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.deploy import ScaleDown, deploy_steps
from edge.util.text_utils import join_truncated


class PreparedControl(Struct, frozen=True, kw_only=True):
    """An unsigned rollout order, with the messages to show before and after it is signed."""

    order: Control
    preview: str
    result: str


def prepare_control(fleet: Fleet, name: str, action: RolloutAction) -> PreparedControl:
    """Prepare a pause, resume, promote or abort; raise if it would do nothing."""
    fleet.require_full_operator()
    newest = fleet.snapshot.require_deployment(name)
    fleet.snapshot.documents(f"control/{name}")
    view = fetch_rollout(fleet, name)
    is_kept = control.keeps_old_replicas(view, newest, fleet.now())
    is_unproved = control.too_few_healthy_devices(view, newest)
    refused = control.rollout_action_rejection(
        view, action, newest.version, is_kept=is_kept, is_unproved=is_unproved
    )
    if refused:
        raise CommandExit(ExitCode.FAILURE, refused)
    if action == "abort" and view.phase not in ROLLBACK_PHASES:
        _refuse_abort_without_data(fleet, newest)
    return PreparedControl(
        order=_order(fleet, view, action, is_unproved=is_unproved),
        preview=control.describe_planned_action(view, action, is_unproved=is_unproved),
        result=control.describe_action_result(view, action, is_unproved=is_unproved),
    )


def _refuse_abort_without_data(fleet: Fleet, newest: Deployment) -> None:
    """Raise if the rollback target would take a replica from the data that it uses now.

    An order cannot carry ``--leave-data``, so the remedy is an undo.
    """
    name = newest.name
    try:
        rows = fleet.hub.revisions(name)
        old = old_revisions.fetch_revision(fleet, newest, newest.fallback, rows=rows)
        if _data_layout(old) == _data_layout(newest):
            return
        request = DeployRequest(
            name=name,
            workloads=old.workloads,
            together=old.together,
            apply_rollout=lambda made, _devices, _target: made,
            is_dry=True,
        )
        planned = planner.plan_revision(fleet, request)
        draft = builder.build_preview(fleet, request, planned)
        separations = refusal.find_separations(fleet, request, planned, draft, is_manifest=False)
    except EdgeError:
        return  # an abort must work even if the rollback target cannot be planned
    if separations:
        problem = f"cannot abort revision {newest.version} of {name}: {separations[0].problem}"
        command = f"edgectl rollout undo {name} --to {old.version} --leave-data"
        advice = f"to go back without that data, which is not deleted, run `{command}`"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")


def _data_layout(revision: Deployment) -> object:
    """Return the settings that decide which devices and volumes a revision's replicas use."""
    workloads = [(e.name, e.volumes, e.require, e.sites, e.every) for e in revision.workloads]
    return revision.together, workloads


def submit_control(fleet: Fleet, prepared: PreparedControl) -> None:
    fleet.submit(replace(prepared.order, issued_at=fleet.now()))
    fleet.ui.print_message(prepared.result)


def prepare_undo(
    fleet: Fleet, name: str, to: int | None, *, is_now: bool = False, leaves_data: bool = False
) -> PreparedDeploy:
    """Prepare a new revision of a deployment that has the content of an earlier revision."""
    newest = fleet.snapshot.require_deployment(name)
    rows = fleet.hub.revisions(name)
    load = partial(old_revisions.fetch_revision, fleet, rows=rows)
    if to is None:
        old = undo.previous_content(newest, rows, load)
    else:
        old = load(newest, undo.revision_to_restore(newest, rows, to))
    number = old.version
    if failure := next((undo.describe_failure(e) for e in rows if e.version == number), ""):
        fleet.ui.print_message(f"warning: revision {number} of {name} {failure}")
    elif to is None and (reverted := undo.find_reverted_change(newest, rows, load)):
        problem = f"revision {newest.version} of {name} has already undone revision {reverted[1]}"
        fleet.ui.print_message(f"warning: {problem}; this undo deploys that revision again")
    workloads = undo.workloads_to_restore(newest, old, keep_overrides=to is None)
    content = DeployRequest(
        name=name,
        workloads=workloads,
        together=old.together,
        origins=old.origins,
        apply_rollout=lambda made, devices, back: undo.recompute_rollout_waves(
            replace(made, rollout=newest.rollout), devices, back
        ),
        is_forced=number == newest.version,
        leaves_data=leaves_data,
        is_now=is_now,
        skips_waves=is_now,
    )
    draft = pipeline.prepare_deploy(fleet, content)
    if is_now:
        emergencies.require_support(fleet, draft.deployment, (e.node for e in draft.plan.changes))
        if to is None:
            _refuse_forced_updates(fleet, draft, number)
        draft = pipeline.with_emergency_plan(draft, is_undo=True)
    else:
        submission.check_can_wait_while_busy(draft)
    fleet.ui.print_message(f"{name}: {undo.describe_undo(newest, draft.deployment, number)}")
    sealed = undo.sealed_file_warnings(workloads if number != newest.version else ())
    dropped = undo.dropped_override_warnings(old, workloads)
    warnings = (*undo.override_warnings(newest, workloads), *dropped, *sealed, *draft.plan.warnings)
    submission.check_schedulable(draft, allow_unplaced=False)
    plan = replace(draft.plan, warnings=warnings)
    return replace(draft, plan=plan)


def _find_forced_updates(fleet: Fleet, draft: PreparedDeploy) -> list[str]:
    """Return the replicas that a `rollout undo` would move forward instead of back.

    These still wait for an earlier update, so they are more than one update behind. `undo --now`
    would only force that update on them. The list is empty if any affected replica may already run
    the revision that is undone.
    """
    undone = draft.before
    if undone is None or not undone.lets_sites_wait:
        return []
    rows = {row.slot: row for row in fleet.snapshot.replicas(undone.name)}
    changed = [rows.get(each.slot) for each in draft.plan.changes if each.kind != "unchanged"]
    forced = []
    for row in changed:
        if row is None or row.revision == undone.version:
            return []
        if row.state == "unknown" and row.wanted == undone.version:
            return []  # it may have updated since its last report
        if 0 < row.revision < (undone.fallback or undone.version - 1):
            forced.append(row.replica)
    return forced


def _refuse_forced_updates(fleet: Fleet, draft: PreparedDeploy, number: int) -> None:
    if draft.before and (forced := join_truncated(_find_forced_updates(fleet, draft))):
        problem = f"no replica runs a change of revision {draft.before.version}"
        effect = f"this would only force the waiting update of {forced}"
        advice = f"undo without --now, or force it with `--to {number}` or `edgectl deploy --now`"
        subject = f"cannot undo {draft.plan.name} now"
        raise CommandExit(ExitCode.FAILURE, f"{subject}: {problem}, so {effect}; {advice}")


def find_unfinished_undo(fleet: Fleet, name: str, to: int | None) -> Deployment | None:
    """Return the newest revision if it is an unfinished undo, which `undo --now` should finish.

    Returns None if ``to`` (``--to``) names a revision. Raises if the newest revision looks like an
    undo but was not recorded as one. Undoing an undo by mistake would bring the bad revision to
    every site at once.
    """
    newest = fleet.snapshot.require_deployment(name)
    view = fetch_rollout(fleet, name)
    is_finished = view.phase in {"done", "idle"}
    is_everywhere = is_finished and all(each.version == newest.version for each in view.units)
    if to is not None or is_everywhere or view.phase in ROLLBACK_PHASES:
        return None
    if emergencies.is_recorded_undo(fleet, newest):
        emergencies.require_support(fleet, newest)
        fleet.ui.print_message(f"{name}: revision {newest.version} is an unfinished undo")
        return newest
    rows = fleet.hub.revisions(name)
    load = partial(old_revisions.fetch_revision, fleet, rows=rows)
    if reverted := undo.find_reverted_change(newest, rows, load):
        before, after = reverted
        problem = f"cannot undo {name} now: revision {newest.version} already returns to {before}"
        advice = f"add `--to {before}` to finish that, or `--to {after}` to take it back"
        raise CommandExit(ExitCode.FAILURE, f"{problem}; {advice}")
    return None


def finish_undo(fleet: Fleet, revision: Deployment, timeout: float | None) -> None:
    """Sign ``--now`` for an unfinished undo, and wait for its rollout; raise if that fails."""
    emergencies.free_revision(fleet, revision, is_undo=True)
    watch.wait_for_revision(fleet, deploy_steps(fleet.ledger.scaled(revision)), timeout)


def submit_undo(
    fleet: Fleet, draft: PreparedDeploy, timeout: float | None, *, is_now: bool = False
) -> None:
    """Sign the revision and wait for its rollout; raise unless that succeeds."""
    # A later `undo --now` must not finish an undo that only brings waiting updates.
    is_recorded = draft.plan.is_new_version and not _find_forced_updates(fleet, draft)
    submission.sign_and_submit_deploy(fleet, draft)
    deployed = draft.deployment
    if is_now:
        emergencies.free_revision(fleet, deployed, is_undo=True)
    elif is_recorded:
        emergencies.record_undo(fleet, deployed)
    stopped = overrides.stopped_workloads(deployed)
    if stopped and not outcome.has_staged_rollout(deployed):
        scale_down = ScaleDown(deployment=fleet.ledger.scaled(deployed), reduced=stopped)
        watch.wait_for_revision(fleet, [scale_down], timeout)
    steps = deploy_steps(fleet.ledger.scaled(deployed), switched=draft.plan.switched_workloads)
    watch.wait_for_revision(fleet, steps, timeout)  # a full timeout again


def fetch_rollout(fleet: Fleet, name: str) -> RolloutView:
    view, _ = fleet.hub.get_rollout_status(name)
    assert view is not None  # noqa: S101 - None needs an ETag in the request
    return replace(view, name=name)  # or the hub could choose the deployment that an order names


def _order(fleet: Fleet, view: RolloutView, action: RolloutAction, *, is_unproved: bool) -> Control:
    """Return the next signed order (pause, resume, promote or abort) for a rollout."""
    before = fleet.ledger.controls.get(view.name)
    is_repeated = before is not None and before.target == view.version and action != "abort"
    return Control(
        fleet=fleet.context.fleet,
        name=view.name,
        version=fleet.store.next_document_version(f"control/{view.name}"),
        target=view.version,
        action=action,
        issued_at=fleet.now(),
        wave=control.last_wave_to_force_start(view, action, before, is_unproved=is_unproved),
        scope=fleet.deployment_permission_scope(view.name),
        emergency=before.emergency if before and is_repeated else None,
    )
