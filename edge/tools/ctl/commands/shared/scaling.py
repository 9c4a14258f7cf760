"""Prepares `edgectl scale`, which adds a replica count to the order for all sites.

The checks and the secrets come from the plan of a revision with that count, which is never signed.
`edge.tools.ctl.actions.stops` submits the order.
"""

from collections.abc import Sequence
from typing import NoReturn

from msgspec import Struct
from msgspec.structs import replace

from edge import manifest
from edge.documents import Deployment, SiteStop
from edge.documents.operator_signed import ALL_SITES
from edge.errors import ConfigError, ManifestError
from edge.model import Workload, control_labels
from edge.names import REPLICAS_PER_SITE_MAX, deployment_of, workload_of
from edge.placement import slot_kinds, volumes
from edge.placement.replica_counts import with_ordered_counts
from edge.tools.ctl.actions import stops
from edge.tools.ctl.actions.stops import PreparedStop
from edge.tools.ctl.apply import export
from edge.tools.ctl.deploy import pipeline, submission
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import overrides, stopped_sites
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.remote import targets
from edge.util.text_utils import join_truncated


class ScaleRequest(Struct, frozen=True, kw_only=True):
    """One call of `edgectl scale` with a count above 0."""

    target: str
    """A deployment, or ``deployment/workload``."""
    count: int
    allow_unplaced: bool = False
    leaves_data: bool = False

    def refuse(self, problem: str) -> NoReturn:
        """Fail the command before anything is signed."""
        raise ConfigError(f"cannot scale {self.target}: {problem}")


def prepare(fleet: Fleet, request: ScaleRequest) -> PreparedStop:
    """Prepare the order that scales a workload, and starts it if it is stopped."""
    prepared = stops.prepare(fleet, request.target, ALL_SITES, is_stop=False, verb="scale")
    base = overrides.as_started(prepared.running[0])
    workload = _scalable_workload(base, request)
    if outdated := stops.find_outdated(fleet, prepared.deployment):
        advice = "upgrade first, or write the number in the manifest and deploy that"
        request.refuse(f"Tutti on {outdated} is too old, or its upgrade is on trial; {advice}")
    order = _with_count(prepared.document, workload, request.count, prepared.in_use)
    scaled = with_ordered_counts(base, order)
    _check_count(base, scaled, request)
    _check_sites(fleet, prepared, workload, request)
    draft = _plan(fleet, scaled, request)
    current = with_ordered_counts(base, prepared.document).workloads_by_name[workload.name]
    _check_single_writer(fleet, current, draft, request)
    submission.check_schedulable(draft, allow_unplaced=request.allow_unplaced)
    planned = draft.deployment.workloads_by_name[workload.name]
    names = (each.name for each in fleet.snapshot.nodes())
    if left := tuple(name for name in names if control_labels.leaves_data_on(planned, name)):
        order = _with_count(order, workload, request.count, ())
        order = replace(order, leave_data=order.leave_data | {workload.name: left})
    before, after = map(overrides.describe_replicas, (current, planned))
    if before != after:
        fleet.ui.print_message(f"{base.name}/{workload.name}: {before} → {after}")
    for note in draft.plan.brief_secrets:
        fleet.ui.print_message(note)
    submission.report_missing_secrets(fleet, draft)
    # During a rollout, the other warnings are about updating all replicas at once.
    is_settled = draft.before is not None and prepared.running == (draft.before,)
    warnings = draft.plan.warnings if is_settled or request.leaves_data else ()
    return replace(
        prepared,
        document=order,
        workloads=frozenset({workload.name}),
        count=request.count,
        prerequisites=(*draft.secret_changes.documents, *draft.voters),
        warnings=(*prepared.warnings, *draft.plan.unplaced, *warnings),
    )


def check_target(fleet: Fleet, target: str) -> None:
    """Raise unless ``target`` is one workload that has a replica count."""
    newest = fleet.snapshot.require_deployment(deployment_of(target))
    _scalable_workload(overrides.as_started(newest), ScaleRequest(target=target, count=0))


def _scalable_workload(base: Deployment, request: ScaleRequest) -> Workload:
    workload, *others = selected = targets.matching_workloads(base, request.target)
    if others:
        choices = join_truncated(f"{base.name}/{each.name}" for each in selected)
        request.refuse(f"it has several workloads; name one of {choices}")
    if slot_kinds.is_per_device(workload) or workload.scale:
        why = "it has" if workload.every else "it is autoscaled from"
        request.refuse(
            f"{why} {overrides.describe_replicas(workload)}; change that in its manifest, "
            "or use `edgectl stop` and `edgectl start`"
        )
    if workload.replication and request.count > 1:
        request.refuse(
            f"{workload.name} sets `replicate` or `backup`, which allow only one replica"
        )
    if workload.every and request.count > REPLICAS_PER_SITE_MAX:
        request.refuse(f"a site can have at most {REPLICAS_PER_SITE_MAX} replicas of a workload")
    return workload


def _with_count(
    order: SiteStop, workload: Workload, count: int, running: Sequence[Deployment]
) -> SiteStop:
    """Return the order with a workload's count, or without any if all ``running`` have that."""
    name = workload.name

    def without[T](entries: dict[str, T]) -> dict[str, T]:
        return {key: value for key, value in entries.items() if key != name}

    plain = replace(
        order,
        replicas=without(order.replicas),
        replicas_per_site=without(order.replicas_per_site),
        leave_data=without(order.leave_data),
    )
    signed = (overrides.as_started(each).workloads_by_name.get(name) for each in running)
    if running and all(each and _count(each) == count for each in signed):
        return plain
    if workload.every:
        return replace(plain, replicas_per_site=plain.replicas_per_site | {name: count})
    return replace(plain, replicas=plain.replicas | {name: count})


def _count(workload: Workload) -> int:
    return slot_kinds.count_per_site(workload) if workload.every else workload.replicas


def _check_count(base: Deployment, scaled: Deployment, request: ScaleRequest) -> None:
    """Raise if a manifest could not have the requested count, or a dependency has no replica."""
    (old,) = targets.matching_workloads(base, request.target)
    count = slot_kinds.encode_count_per_site(request.count) if old.every else request.count
    workloads = (replace(e, replicas=count) if e.name == old.name else e for e in scaled.workloads)
    after = replace(scaled, workloads=tuple(workloads))
    unmet = overrides.unmet_dependencies(after.workloads)
    for dependent, needed in sorted(unmet - overrides.unmet_dependencies(base.workloads)):
        advice = f"run `edgectl scale {base.name}/{needed} 1` first"
        request.refuse(f"{dependent} needs {needed}; {advice}")
    if (problem := _manifest_problem(after)) and not _manifest_problem(base):
        request.refuse(problem)


def _check_sites(
    fleet: Fleet, prepared: PreparedStop, workload: Workload, request: ScaleRequest
) -> None:
    """Raise if the count cannot take effect, because sites run the workload in another layout.

    Numbered replicas need only one site that has the layout.
    """
    base = prepared.running[0]
    order = _with_count(prepared.document, workload, request.count, ())
    unfit = set()
    for revision in map(overrides.as_started, prepared.in_use):
        own = with_ordered_counts(revision, order).workloads_by_name.get(workload.name)
        if own is None:
            is_fit = not stopped_sites.find_other_names(base, workload.name, revision)
        else:
            is_fit = own.every == workload.every and _count(own) == request.count
        if not is_fit:
            unfit.add(revision.version)
    rows = [row for row in fleet.snapshot.replicas(base.name) if row.wanted]
    behind = {row.site for row in rows if row.wanted in unfit}
    available = {each.site for each in fleet.snapshot.nodes() if each.state != "revoked"} - behind
    if behind and (workload.every or not available):
        problem = f"site {join_truncated(sorted(behind))} runs {workload.name} in another layout"
        advice = f"first end the hold or the wait that `edgectl rollout status {base.name}` shows"
        request.refuse(f"{problem}, to which the count does not apply; {advice}")


def _plan(fleet: Fleet, scaled: Deployment, request: ScaleRequest) -> PreparedDeploy:
    content = DeployRequest(
        name=scaled.name,
        workloads=scaled.workloads,
        together=scaled.together,
        origins=scaled.origins,
        apply_rollout=lambda new, _devices, _fallback: replace(new, rollout=scaled.rollout),
        based_on=scaled,
        is_forced=True,
        ends_fleet_order=True,  # the workloads have its counts already
        leaves_data=request.leaves_data,
    )
    return pipeline.prepare_deploy(fleet, content)


def _check_single_writer(
    fleet: Fleet, old: Workload, draft: PreparedDeploy, request: ScaleRequest
) -> None:
    """Refuse more replicas of a workload that writes data, unless its file has several."""
    count = request.count
    name = draft.deployment.name
    signed = draft.running.workloads_by_name.get(old.name, old) if draft.running else old
    if overrides.without_overrides(signed).replicas > 1 or count <= max(old.replicas, 1):
        return
    named = volumes.data_volumes(old).intersection(volumes.writable_mount_sources(old))
    # The image may be unknown on this machine, but the devices report its anonymous volumes.
    stored = (each for node in fleet.snapshot.nodes() for each in node.volumes or ())
    own = (e for e in stored if e.deployment == name and e.from_image and not e.replaced)
    is_reported = any(workload_of(each.slot) == old.name for each in own)
    if named or is_reported or old.name in draft.impact_input.image_volumes:
        data = f"volume {join_truncated(sorted(named))}" if named else "a VOLUME of its image"
        request.refuse(
            f"it writes to {data}, and more replicas would share those files or start empty behind"
            f" the same service name. If its program supports that, write `replicas = {count}` in"
            " its file, or mark the volume `:cache` (in a Compose file, `deploy.replicas`, or"
            " `x-edge: { cache: true }` under the top-level volume)"
        )


def _manifest_problem(deployment: Deployment) -> str:
    """Return why a manifest with these replica counts would be rejected, or ""."""
    try:
        manifest.parse(export.export_manifest(overrides.without_records(deployment)).text)
    except ManifestError as error:
        return error.problem
    return ""
