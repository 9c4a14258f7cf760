"""Stops and starts workloads by signing a revision, as release 0.6.0 does.

A stop takes this path only while an affected device cannot read the order for all sites (UNTIL
0.8.0). A start also takes it for a stored revision that has a stop, which no order can undo.

The new revision has no rollback target, so it applies at once, without waves or update windows. The
exception is stopping one workload while a rollout still waits for some sites: the new revision then
continues that rollout.
"""

from collections.abc import Iterator, Sequence
from typing import NoReturn

from msgspec import Struct
from msgspec.structs import replace

from edge.api.deployments import Status
from edge.documents import Deployment
from edge.model import control_labels
from edge.names import deployment_of
from edge.placement import revision_changes
from edge.status import rollout_status
from edge.tools.ctl.commands.shared import confirmation
from edge.tools.ctl.deploy import pipeline, submission
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import (
    finished_jobs,
    outdated_sites,
    overrides,
    undo,
    wave_resolution,
)
from edge.tools.ctl.deploy.revisions.site_waves import RolloutDevice
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import CommandExit, ExitCode
from edge.tools.ctl.remote import targets
from edge.tools.ctl.rollout import old_revisions, outcome
from edge.tools.ctl.waiting import watch
from edge.tools.ctl.waiting.deploy import ScaleDown, deploy_steps

ROLLING_PHASES = frozenset({"rolling", "waiting", "paused"})


class StopRequest(Struct, frozen=True, kw_only=True):
    """One call of `stop` or `start`."""

    target: str
    """A deployment, or ``deployment/workload``."""
    is_stop: bool
    timeout: float | None
    """None adapts the timeout to the workloads' start periods."""
    is_yes: bool
    allow_unplaced: bool = True
    leaves_data: bool = False

    @property
    def verb(self) -> str:
        return "stop" if self.is_stop else "start"

    def refuse(self, problem: str) -> NoReturn:
        """Fail the command before anything is signed."""
        raise CommandExit(ExitCode.FAILURE, f"cannot {self.verb} {self.target}: {problem}")


def sign_revision(fleet: Fleet, request: StopRequest) -> Status:
    """Sign the changed revision, and wait until the devices have applied it."""
    newest = fleet.snapshot.require_deployment(deployment_of(request.target))
    base, is_rolling = _revision_to_change(fleet, newest, request)
    draft = _prepare(fleet, newest, base, request, is_rolling=is_rolling)
    submission.check_schedulable(draft, allow_unplaced=request.allow_unplaced)
    _confirm(draft, base, request)
    submission.sign_and_submit_deploy(fleet, draft)
    signed = fleet.ledger.scaled(draft.deployment)
    selected = {each.name for each in targets.matching_workloads(signed, request.target)}
    if request.target == signed.name:
        selected.update(newest.workloads_by_name)
    scale_down = ScaleDown(deployment=signed, reduced=selected if request.is_stop else ())
    status = watch.wait_for_revision(fleet, [scale_down], request.timeout)
    if not request.is_stop:
        explained = draft.plan.unplaced if draft.plan.is_new_version else ()
        steps = deploy_steps(signed, allow_unplaced=request.allow_unplaced, explained=explained)
        return watch.wait_for_revision(fleet, steps, request.timeout)  # a full timeout again
    command = "deploy" if is_rolling else f"start {request.target}"
    is_resumable = not selected.isdisjoint(overrides.stopped_workloads(signed))
    advice = f"; `edgectl {command}` starts it again" if is_resumable else ""
    terminal.print_message(f"{request.target}: stopped{advice}")
    return status


def _revision_to_change(
    fleet: Fleet, newest: Deployment, request: StopRequest
) -> tuple[Deployment, bool]:
    """Return the revision that `stop` or `start` modifies, and whether it is mid-rollout.

    Normally that is the newest revision. If its rollout has failed, its rollback target is used.
    During a rollout the command is refused, because the new revision would skip the remaining waves
    and the promotion.

    The exceptions are stopping the whole deployment, and any stop if sites may delay their updates.
    These use the rollback target too, unless a healthy rollout can go on for the other workloads.
    In that case the flag is True, and the new revision must continue the rollout.
    """
    if not outcome.has_staged_rollout(newest):
        return newest, False
    name = newest.name
    rollout, _ = fleet.hub.get_rollout_status(name)
    phase = rollout.phase if rollout and rollout.version == newest.version else ""
    if phase == "done" or (phase and rollout and rollout.awaits_only_sites):
        return newest, False
    if newest.has_default_rollout and phase not in rollout_status.ROLLBACK_PHASES:
        return newest, phase != "idle"  # its program may have migrated data, so it must stay
    stops_all = request.is_stop and request.target == name
    is_urgent = stops_all or (request.is_stop and newest.lets_sites_wait)
    is_urgent |= newest.has_default_rollout
    if phase not in rollout_status.ROLLED_BACK_PHASES and not is_urgent:
        request.refuse(
            f"the rollout of revision {newest.version} has not finished; let it finish (see "
            f"`edgectl rollout status {name}`), or run `edgectl rollout abort {name}`"
        )
    target = old_revisions.fetch_revision(fleet, newest, newest.fallback, fleet.hub.revisions(name))
    # A new revision would retry this one where it has failed, or replace one side of blue-green.
    is_sound = rollout and phase in ROLLING_PHASES and not outcome.failed_replicas(rollout)
    if not is_sound or wave_resolution.awaits_promotion(newest, None):
        return target, False
    stopped = {each.name for each in targets.matching_workloads(newest, request.target)}
    if revision_changes.active_workloads(newest) <= stopped:
        return target, False
    return _with_tested_settings(newest, target, stopped), True


def _with_tested_settings(newest: Deployment, target: Deployment, names: set[str]) -> Deployment:
    """Return ``newest`` with the workloads ``names`` as they are in the rollback ``target``.

    These workloads are being stopped during a rollout, so no wave can test their new image and
    settings. Without the reset, `edgectl start` would later bring those to all sites at once.
    """
    tested = {each.name: each for each in target.workloads if each.name in names}
    workloads = (replace(tested.get(each.name, each), held=each.held) for each in newest.workloads)
    return replace(newest, workloads=tuple(workloads))


def _apply_change(base: Deployment, request: StopRequest) -> Deployment:
    """Return the revision with the requested change; raise if the result could not run."""
    change = overrides.stop_workload if request.is_stop else overrides.start_workload
    changed = {each.name: change(each) for each in targets.matching_workloads(base, request.target)}
    after = replace(base, workloads=tuple(changed.get(e.name, e) for e in base.workloads))
    unmet = overrides.unmet_dependencies(after.workloads)
    for dependent, needed in sorted(unmet - overrides.unmet_dependencies(base.workloads)):
        step = request.verb
        first = f"`edgectl {step} {base.name}/{dependent if request.is_stop else needed}`"
        request.refuse(
            f"{dependent} needs {needed}; run {first} first, or {step} the whole deployment"
        )
    return after


def _prepare(
    fleet: Fleet,
    newest: Deployment,
    base: Deployment,
    request: StopRequest,
    *,
    is_rolling: bool,
) -> PreparedDeploy:
    def apply_rollout(new: Deployment, devices: Sequence[RolloutDevice], _: int) -> Deployment:
        if is_rolling and newest.has_default_rollout:  # also while it is stopped
            return replace(new, fallback=newest.fallback)
        new = replace(new, rollout=newest.rollout)
        return undo.recompute_rollout_waves(new, devices, newest.fallback) if is_rolling else new

    changed = _apply_change(base, request)
    workloads = changed.workloads
    if finished_jobs.without_labels(workloads) != finished_jobs.without_labels(newest.workloads):
        workloads = tuple(map(control_labels.without_move_requests, workloads))
    content = DeployRequest(
        name=newest.name,
        workloads=workloads,
        together=changed.together,
        origins=changed.origins,
        apply_rollout=apply_rollout,
        based_on=base,
        is_forced=changed.version != newest.version,
        # A dry run seals no secrets. Stopping needs none, so it works without access to them.
        is_dry=request.is_stop,
        leaves_data=request.leaves_data,
    )
    fleet.snapshot.require_unchanged(newest, f"cannot {request.verb} {request.target}")
    draft = pipeline.prepare_deploy(fleet, content)
    return submission.as_continuation(fleet, draft, newest) if is_rolling else draft


def _confirm(draft: PreparedDeploy, base: Deployment, request: StopRequest) -> None:
    """Print the changes and their side effects; on a terminal, ask if there are side effects."""
    if not draft.plan.is_new_version:
        return
    confirmation.check_repeated_jobs(draft, is_yes=request.is_yes)
    for old, new in zip(base.workloads, draft.deployment.workloads, strict=True):
        before, after = map(overrides.describe_replicas, (old, new))
        if before != after:
            terminal.print_message(f"{base.name}/{new.name}: {before} → {after}")
    if not request.is_stop:
        for note in draft.plan.brief_secrets:
            terminal.print_message(note)
    warnings = list(_side_effects(draft, base))
    for warning in warnings:
        terminal.print_message(f"warning: {warning}")
    if warnings:
        terminal.confirm_or_abort(f"{request.verb.capitalize()} it anyway?", is_yes=request.is_yes)


def _side_effects(draft: PreparedDeploy, base: Deployment) -> Iterator[str]:
    if draft.before and draft.before.version != base.version:
        yield (
            f"revision {draft.before.version} was not rolled out completely, so {base.name} "
            f"returns to the settings of revision {base.version}"
        )
    if draft.continues_rollout and not base.has_default_rollout:
        yield (
            f"the rollout of revision {base.version} continues without the stopped workload, which "
            f"returns to the settings of revision {base.fallback}; a rollback starts it again"
        )
    left = {each.before for each in draft.plan.changes if not each.node}
    if devices := outdated_sites.find_outdated(draft.impact_input.nodes.values(), left):
        yield f"what stops on {devices} starts again only after `edgectl upgrade`"
    yield from draft.plan.unplaced
    yield from draft.plan.warnings
