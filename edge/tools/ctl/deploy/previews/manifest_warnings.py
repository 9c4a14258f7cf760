"""Adds the warnings and notes that apply only when a file is deployed."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge import placement
from edge.api.nodes import NodeRow
from edge.documents import Deployment
from edge.model.substitution import NODE_LABEL
from edge.names import NodeName, Slot, replica_of, workload_of
from edge.placement import NodeView
from edge.status import rotation_status
from edge.tools.ctl.build import hub_images
from edge.tools.ctl.compose import advice
from edge.tools.ctl.deploy.loading.request import DeployNotice, DeployRequest
from edge.tools.ctl.deploy.previews import (
    busy_replicas,
    job_files,
    plain_disks,
    seed_plan,
    typos,
    value_plan,
)
from edge.tools.ctl.deploy.previews.plan import DeployPlan, without_compose_defaults
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import (
    overrides,
    rule_canaries,
    site_checks,
    stopped_sites,
    unverified,
)
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.secrets import job_warnings, scope_change
from edge.util.text_utils import join_truncated


def add_manifest_warnings(
    fleet: Fleet, request: DeployRequest, draft: PreparedDeploy, notices: Sequence[DeployNotice]
) -> DeployPlan:
    """Return the complete plan of a manifest, including the notices of the fitting steps."""
    plan = _with_undeliverable(draft, fleet.snapshot.nodes())
    plan = replace(plan, warnings=(*_warnings(fleet, request, draft, notices), *plan.warnings))
    if draft.running:
        nodes = draft.impact_input.nodes.values()
        plan = replace(
            plan, known_notes=plan.known_notes.union(_unknown_names(fleet, draft.running, nodes))
        )
    plan = without_compose_defaults(
        plan, draft.before, draft.deployment, is_compose=request.is_compose
    )
    plan = seed_plan.add_seed_notes(
        plan, draft.impact_input, request.local_folders, draft.changed_secrets
    )
    return _with_yaml_advice(plan) if request.is_compose else plan


def _with_yaml_advice(plan: DeployPlan) -> DeployPlan:
    prospects = (
        replace(e, text=advice.to_yaml(e.text), warning=advice.to_yaml(e.warning))
        for e in plan.prospects
    )
    return replace(
        plan,
        notes=tuple(map(advice.to_yaml, plan.notes)),
        warnings=tuple(map(advice.to_yaml, plan.warnings)),
        prospects=tuple(prospects),
        known_notes=plan.known_notes.union(map(advice.to_yaml, plan.known_notes)),
    )


def _unknown_names(fleet: Fleet, deployment: Deployment, nodes: Collection[NodeView]) -> list[str]:
    def warnings(sites: Collection[str]) -> list[str]:
        overridden = value_plan.unknown_name_warnings(deployment, nodes, sites)
        return [*overridden, *site_checks.unknown_site_warnings(deployment, nodes, sites)]

    # Most files name only sites with devices, and need not fetch the others.
    return warnings(()) and warnings(fleet.snapshot.sites())


def _warnings(
    fleet: Fleet, request: DeployRequest, draft: PreparedDeploy, notices: Sequence[DeployNotice]
) -> Iterator[str]:
    rows = request.expected_status(fleet.snapshot)
    if rejected := fleet.snapshot.unverified_deployment(request.name):
        yield from unverified.replacement_warnings(rejected, draft.deployment)
    yield from scope_change.describe(fleet, draft.deployment, rows.replicas)
    yield from (each.text for each in notices if each.kind == "plan-warning")
    yield from overrides.replaced_override_warnings(draft.before, draft.deployment)
    yield from _ended_override_warnings(fleet, draft)
    yield from _unasked_busy_probes(draft)
    against_running = replace(draft.impact_input, before=draft.running)
    yield from typos.find_likely_typos(against_running)
    yield from job_files.unloaded_file_warnings(against_running)
    nodes = draft.impact_input.nodes.values()
    yield from plain_disks.find_warnings(draft.running, draft.deployment, nodes)
    yield from rule_canaries.untested_warnings(draft.deployment)
    yield from _unknown_names(fleet, draft.deployment, nodes)
    labels = {key for each in nodes for key in each.labels}
    yield from (str(warning) for key, warning in request.literal_placeholders if key in labels)
    yield from _stopped_replicas(draft, device_rows.devices_by_replica(rows.replicas, request.name))
    progress = rotation_status.rotation_progress(request.name, rows.replicas)
    if progress.failed and not draft.changed_secrets:
        yield f"{progress.summary}; run {progress.advice}"
    if draft.changed_secrets and not draft.plan.is_new_version:
        # A Compose file sets only fleet-wide values, so the devices' sites do not matter.
        yield from job_warnings.stale_job_warnings(
            draft.deployment, draft.changed_secrets, rows.replicas, {}
        )
    yield from hub_images.unsupported_device_warnings(request.workloads, rows.nodes, rows.labels)


def _stopped_replicas(draft: PreparedDeploy, running: Mapping[Slot, NodeName]) -> Iterator[str]:
    """Warn of the replicas that stop because ``--on`` or the file now excludes their device."""
    targets = {each.slot: each.node for each in draft.plan.changes}
    stopped = []
    for slot, name in sorted(running.items()):
        workload = draft.impact_input.new_workloads.get(workload_of(slot))
        device = draft.impact_input.nodes.get(name)
        if workload is None or device is None or targets.get(slot):
            continue
        is_intended = slot in targets and NODE_LABEL not in workload.require  # listed as removed
        if not is_intended and placement.eligible(workload, site=device.site, labels=device.labels):
            stopped.append(f"{replica_of(slot)} on {name}")
    if stopped:
        yield (
            f"this stops {join_truncated(stopped)}, because --on or the file excludes the device;"
            " to try a change on one device, deploy it under another `name`"
        )


def _with_undeliverable(draft: PreparedDeploy, nodes: Sequence[NodeRow]) -> DeployPlan:
    """Return the plan, in which a workload runs nowhere if no device can get its image."""
    plan = draft.plan
    deployed = draft.before.workloads if draft.before else ()
    placements = ((each.workload, each.node) for each in plan.changes if each.node)
    reasons = hub_images.undeliverable_workloads(
        draft.deployment.workloads, deployed, placements, nodes
    )
    distinct = tuple(dict.fromkeys(reasons.values()))
    return replace(
        plan,
        hopeless=(*plan.hopeless, *reasons),
        unplaced=plan.unplaced + distinct,
        unplaced_summary=plan.unplaced_summary + distinct,
    )


def _ended_override_warnings(fleet: Fleet, draft: PreparedDeploy) -> Iterator[str]:
    """Yield a warning for each `edgectl stop` and `scale` that the deploy ends."""
    old = draft.running
    if not (draft.ending_order and old):
        return
    order = fleet.ledger.fleet_order(old.name)
    new = draft.deployment.workloads_by_name
    for name, override in stopped_sites.describe_overrides(order, old).items():
        if name in new:
            restored = overrides.describe_replicas(new[name])
            yield f"{name} {override}; deploying restores the file's value ({restored})"
        elif added := join_truncated(stopped_sites.find_other_names(old, name, draft.deployment)):
            yield f"{name} {override}; deploying ends that, and starts {added}"


def _unasked_busy_probes(draft: PreparedDeploy) -> Iterator[str]:
    """Warn of the replicas that stop although a ``busy`` probe protects them from updates."""
    leaving = busy_replicas.find_leaving(draft.running, draft.plan.changes)
    if replicas := join_truncated(each.slot for each in leaving):
        yield f"the revision removes or moves {replicas}, even if the application is busy"
