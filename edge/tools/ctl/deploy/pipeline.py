"""Runs the steps of a deploy in order: loading, fitting, planning and previews.

A manifest takes all of them. A command that changes a deployed revision, such as `move` or
`rollout undo`, starts at `prepare_deploy`. `edge.tools.ctl.deploy.submission` signs the result.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Node
from edge.encryption.workloads import shared_secret_problem
from edge.errors import ConfigError, ManifestError
from edge.manifest import Manifest
from edge.placement import volumes
from edge.rollout.shapes import WHOLE, Wave
from edge.tools.ctl.compose import advice, privileges
from edge.tools.ctl.compose.selection import NODE_LABEL, ComposeOptions
from edge.tools.ctl.deploy.fitting import (
    changed_defaults,
    failover_modes,
    host_labels,
    plaintext,
    steps,
    written_late,
)
from edge.tools.ctl.deploy.loading.images import ManifestImages
from edge.tools.ctl.deploy.loading.request import DeployNotice, DeployRequest, resolve_request
from edge.tools.ctl.deploy.planning import planner, secret_changes, site_exceptions
from edge.tools.ctl.deploy.planning.planner import PlannedRevision
from edge.tools.ctl.deploy.previews import (
    builder,
    impact,
    manifest_warnings,
    remounts,
    repeated_jobs,
    seed_plan,
    switch_plan,
)
from edge.tools.ctl.deploy.previews.plan import without_compose_defaults
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.previews.separations import refusal
from edge.tools.ctl.deploy.revisions import equivalence, leader_rules, outdated_sites, project_names
from edge.tools.ctl.deploy.revisions.unset_secrets import unset_secret_problem
from edge.tools.ctl.deploy.revisions.wave_resolution import same_rollout_settings
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.rollout import old_revisions
from edge.tools.ctl.secrets import approval_prompt


def prepare_from_manifest(  # noqa: PLR0913 - options of the commands
    fleet: Fleet,
    parsed: Manifest,
    options: ComposeOptions,
    *,
    is_dry: bool = False,
    is_temporary: bool = False,
    is_now: bool = False,
    leaves_data: bool = False,
    note: str = "",
) -> PreparedDeploy:
    """Resolve a manifest's images and preview the deploy; hub and registries answer in parallel."""
    lookup = ManifestImages(fleet, parsed)
    rows = planner.load_state(fleet.snapshot, parsed.name, (e.template for e in parsed.workloads))
    if options.node:
        rows = replace(rows, labels={options.node: {NODE_LABEL: options.node}})
    request = resolve_request(parsed, lookup, rows)
    rows, approvals = label_devices(fleet, rows, [request], is_dry=is_dry)
    request = replace(
        request,
        labels=rows.labels,
        can_retry=True,
        is_as_written=options.is_as_written or is_temporary,
        is_temporary=is_temporary,
        is_now=is_now,
        leaves_data=leaves_data,
        note=note,
        is_dry=is_dry,
    )
    draft = fit_and_prepare(fleet, request)
    draft.secret_changes.documents[:0] = approvals
    return draft


def label_devices(
    fleet: Fleet, rows: FleetStatus, requests: Sequence[DeployRequest], *, is_dry: bool
) -> tuple[FleetStatus, tuple[Node, ...]]:
    """Return the status with all labels that the requests need, and the documents that set them."""
    can_approve = is_dry or fleet.ui.is_interactive()
    rows = host_labels.with_constraint_labels(fleet, rows, requests, can_approve=can_approve)
    return rows, approval_prompt.device_label_updates(fleet, rows, is_dry=is_dry)


def fit_and_prepare(fleet: Fleet, request: DeployRequest) -> PreparedDeploy:
    """Fit a manifest's request to the fleet, and return the unsigned deploy with its preview."""
    notices: list[DeployNotice] = []
    for step in steps.STEPS:
        request, new_notices = step(request, fleet)
        notices += new_notices
        for notice in new_notices:
            if notice.kind == "message":  # now, because it may explain a question or an error
                fleet.ui.print_message(_in_file_syntax(request, notice.text))
    request, draft = _prepare_manifest(fleet, request)
    if not request.is_dry:  # a plan has the same text as a warning
        seed_plan.check_outgrown_mounts(draft.plan, draft.impact_input, request.local_folders)
    changed = secret_changes.changed_secrets(fleet, request)
    if changed is None:
        problem = f"{request.name}: cannot check for changed secrets while your key is locked"
        fleet.ui.print_message(f"warning: {problem}; run `edgectl key unlock` first")
    draft = replace(draft, changed_secrets=changed or ())
    if request.ends_fleet_order:
        is_new = draft.plan.is_new_version
        order = site_exceptions.ending_order(fleet, draft.deployment, is_new=is_new)
        draft = replace(draft, ending_order=order)
    plan = manifest_warnings.add_manifest_warnings(fleet, request, draft, notices)
    return replace(draft, plan=plan)


def _prepare_manifest(fleet: Fleet, request: DeployRequest) -> tuple[DeployRequest, PreparedDeploy]:
    """Prepare a fitted request, which keeps its deployed defaults if its file has not changed.

    A deploy ends `edgectl stop` and `scale`, but `apply` does so only for a changed file.
    """
    request = replace(request, ends_fleet_order=True)
    deployed = fleet.snapshot.deployment(request.name)
    kept = changed_defaults.with_deployed_defaults(request, deployed) if deployed else request
    kept = written_late.restore_default(fleet, kept, deployed) if deployed else kept
    if deployed and equivalence.has_same_workloads(deployed, kept):
        planned, draft = _draft_revision(fleet, kept)
        is_unchanged = same_rollout_settings(deployed.rollout, draft.deployment.rollout)
        if is_unchanged or kept == request:
            kept = replace(kept, is_file_unchanged=is_unchanged)
            if is_unchanged and not kept.can_retry:
                kept = replace(kept, ends_fleet_order=False)
                if fleet.ledger.fleet_order(kept.name):
                    planned, draft = _draft_revision(fleet, kept)
            return kept, _check_draft(fleet, kept, planned, draft, is_manifest=True)
    planned, draft = _draft_revision(fleet, request)
    return request, _check_draft(fleet, request, planned, draft, is_manifest=True)


def prepare_deploy(fleet: Fleet, request: DeployRequest) -> PreparedDeploy:
    """Return the next revision of a command that changes a deployed one, with its preview."""
    planned, draft = _draft_revision(fleet, request)
    draft = _check_draft(fleet, request, planned, draft, is_manifest=False)
    after = draft.deployment
    is_compose = all(map(privileges.is_from_compose, after.workloads))
    plan = without_compose_defaults(draft.plan, draft.before, after, is_compose=is_compose)
    return replace(draft, plan=plan)


def _check_draft(
    fleet: Fleet,
    request: DeployRequest,
    planned: PlannedRevision,
    draft: PreparedDeploy,
    *,
    is_manifest: bool,
) -> PreparedDeploy:
    """Raise if a new revision is refused; a dry run gets the refusal as a warning instead."""
    if not draft.plan.is_new_version:
        return draft
    separations = refusal.find_separations(fleet, request, planned, draft, is_manifest=is_manifest)
    if request.leaves_data:
        if any(each.node for each in separations):
            planned, draft = _draft_revision(fleet, refusal.with_leave_data(request, separations))
        draft = _with_warnings(draft, refusal.format_consequences(separations))
    site_exceptions.check_stops(draft.stops.values(), draft.running, draft.deployment)
    leader_problem = _leader_edit_problem(fleet, draft) or leader_rules.find_site_problem(
        draft.before, planned.failover.inputs, planned.current_nodes
    )
    replicas = fleet.snapshot.replicas()
    missing = draft.secret_changes.missing
    problem = (
        leader_problem
        or (_file_problem(fleet, request, planned, draft) if is_manifest else "")
        or shared_secret_problem(draft.deployment)
        or _remount_problem(draft, is_manifest=is_manifest)
        or site_exceptions.find_unreachable_stop(fleet, draft.running, draft.deployment)
        or ("" if request.leaves_data else refusal.format_refusal(separations))
        or _outdated_site_problem(planned, draft, is_manifest=is_manifest)
        or unset_secret_problem(draft.running, draft.deployment, missing, replicas)
    )
    if not problem:
        return draft
    problem = f"cannot deploy {request.name}: {_in_file_syntax(request, problem)}"
    if not request.is_dry or (leader_problem and is_manifest):
        raise ConfigError(problem)
    return _with_warnings(draft, [problem])


def _with_warnings(draft: PreparedDeploy, warnings: Sequence[str]) -> PreparedDeploy:
    return replace(draft, plan=replace(draft.plan, warnings=(*warnings, *draft.plan.warnings)))


def _draft_revision(fleet: Fleet, request: DeployRequest) -> tuple[PlannedRevision, PreparedDeploy]:
    request = site_exceptions.with_holds(fleet, request)
    planned = planner.plan_revision(fleet, request)
    draft = builder.build_preview(fleet, request, planned)
    return planned, repeated_jobs.add_warning(draft, planned, fleet.snapshot)


def _file_problem(
    fleet: Fleet, request: DeployRequest, planned: PlannedRevision, draft: PreparedDeploy
) -> str:
    """Return why a file's credentials, name or failover modes are refused, or ""."""
    replicas = (row for row in fleet.snapshot.replicas() if row.deployment == request.name)
    problem = plaintext.find_problem(request, draft.running, draft.secret_changes, replicas)
    if not problem and request.has_implied_name:
        problem = project_names.other_project_problem(draft.running, draft.deployment)
    if problem or request.is_file_unchanged:
        return problem
    voters = failover_modes.count_voters(request, draft.before, planned.failover.inputs)
    problem = failover_modes.find_problem(request, draft.impact_input.image_volumes, voters)
    if problem and not request.is_dry:  # only this type of error is printed on several lines
        raise ManifestError(f"cannot deploy {request.name}: {_in_file_syntax(request, problem)}")
    return problem


def _in_file_syntax(request: DeployRequest, message: str) -> str:
    return advice.to_yaml(message) if request.is_compose else message


def _remount_problem(draft: PreparedDeploy, *, is_manifest: bool) -> str:
    before = volumes.all_named_volumes(draft.before.workloads if draft.before else ())
    if not is_manifest and before == volumes.all_named_volumes(draft.deployment.workloads):
        return ""
    inputs = replace(draft.impact_input, before=draft.running)
    return remounts.separated_volume_problem(inputs, draft.plan.changes)


def _outdated_site_problem(
    planned: PlannedRevision, draft: PreparedDeploy, *, is_manifest: bool
) -> str:
    before = draft.before
    after = draft.deployment
    nodes = planned.scheduling.nodes
    voters = planned.failover.inputs.voters
    current = planned.current_nodes
    for replaced in (before, draft.running, *planned.older):
        if problem := outdated_sites.data_rename_problem(replaced, after, nodes, current):
            return problem
    # An old device that has joined since the deploy must not block a stop, a move or an undo.
    if not (is_manifest or outdated_sites.needs_newer_schema(before, after)):
        return ""
    hosts = {*planned.placement.places.values(), *current.values()}
    return outdated_sites.outdated_site_problem(after, nodes, hosts, voters)


def _leader_edit_problem(fleet: Fleet, draft: PreparedDeploy) -> str:
    """Return why a change to a ``leader`` workload is refused, or "".

    The new revision is compared with every revision that is still in use, not only with the
    previous one. A device that was offline updates directly from its old revision.
    """
    after = draft.deployment
    rows = [row for row in fleet.snapshot.replicas() if row.deployment == after.name]
    known = [each for each in (draft.before, draft.running) if each]
    has_leader = any(w.leader for each in (after, *known) for w in each.workloads)
    current = draft.before.workloads_by_name.keys() if draft.before else set()
    has_leftovers = any("@" in row.slot and row.workload not in current for row in rows)
    if not (has_leader or (has_leftovers and after.workloads_by_name.keys() - current)):
        return ""
    in_use = {after.fallback, *(row.revision for row in rows), *(row.wanted for row in rows)}
    numbers = sorted(in_use - {0, *(each.version for each in known)})
    older = (old_revisions.fetch_unverified_revision(fleet, after.name, each) for each in numbers)
    return leader_rules.find_edit_problem([*known, *filter(None, older)], after)


def with_emergency_plan(draft: PreparedDeploy, *, is_undo: bool = False) -> PreparedDeploy:
    """Return a prepared revision whose preview shows what happens with ``--now``.

    The preview has no update window, and for an undo a single wave. The revision is unchanged.
    """
    draft = replace(draft, plan=switch_plan.skip_gates(draft.plan))
    if (rollout := draft.deployment.rollout) is None:
        return draft
    waves = (Wave(share=WHOLE),) if is_undo else rollout.waves
    after = replace(draft.deployment, rollout=replace(rollout, waves=waves, window=None))
    freed = impact.add_rollout_impact(draft.plan, replace(draft.impact_input, after=after))
    ignored = "waves, windows" if is_undo else "windows"
    plan = replace(
        draft.plan,
        changes=freed.changes,
        course=freed.course,
        losses=freed.losses,
        overview=replace(draft.plan.overview, waves="") if is_undo else draft.plan.overview,
        call_notes=(*draft.plan.call_notes, f"--now ignores {ignored} and busy replicas"),
    )
    return replace(draft, plan=plan)
