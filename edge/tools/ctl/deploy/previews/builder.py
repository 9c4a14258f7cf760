"""Assembles the preview of a planned revision."""

from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from edge.api.nodes import NodeRow
from edge.documents import Deployment, SiteNetwork, SiteRecord
from edge.model import Workload
from edge.model.switches import BLOCKED
from edge.names import workload_of
from edge.status import rollout_status
from edge.status.revision_diff import diff_revisions
from edge.tools.ctl.compose import privileges
from edge.tools.ctl.deploy.loading import images
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import site_exceptions
from edge.tools.ctl.deploy.planning.planner import PlannedRevision
from edge.tools.ctl.deploy.previews import (
    backup_plan,
    by_site,
    closed_windows,
    data_warnings,
    impact,
    lan_clients,
    network_policy,
    replication_plan,
    service_renames,
    switch_plan,
    wifi_links,
)
from edge.tools.ctl.deploy.previews.impact import ImpactInput
from edge.tools.ctl.deploy.previews.plan import (
    DeployPlan,
    add_missing_labels,
    make_deploy_plan,
    mark_kept_containers,
    without_compose_defaults,
)
from edge.tools.ctl.deploy.previews.prepared import PreparedDeploy
from edge.tools.ctl.deploy.revisions import leader_rules, overrides, wave_resolution
from edge.tools.ctl.failover import prediction
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.secrets import targets


def build_preview(fleet: Fleet, request: DeployRequest, planned: PlannedRevision) -> PreparedDeploy:
    """Return a planned revision with its predicted effects."""
    before = planned.before
    deployment = planned.deployment
    sealed = planned.secret_changes
    impact_input = _impact_input(fleet, request, planned)
    data_input = replace(impact_input, before=planned.running)
    older = impact_input.older_workloads
    plan = make_deploy_plan(before, deployment, planned.placement, planned.current_nodes, older)
    plan = mark_kept_containers(plan, before, deployment, older, impact_input.nodes)
    rows = request.expected_status(fleet.snapshot)
    plan = _add_switches(fleet, plan, impact_input, planned)
    plan, unplaced = switch_plan.without_switch_waits(plan, deployment, planned.placement)
    plan = impact.add_rollout_impact(plan, impact_input)
    plan = network_policy.add_policy_changes(plan, fleet.snapshot.deployments(), deployment)
    plan = data_warnings.add_data_warnings(plan, data_input)
    staged_rows = rows.replicas if plan.is_new_version and deployment.fallback else ()
    stops = site_exceptions.current_stops(fleet, request, deployment)
    unset = targets.describe_missing(sealed.missing)
    plan = replace(
        plan,
        hopeless=_unschedulable(plan, planned, rows.nodes),
        warnings=(
            *plan.warnings,
            *wave_resolution.failing_target_warnings(deployment, staged_rows),
            *service_renames.lost_name_warnings(planned.running, deployment, plan.changes),
            *_closed_window_warnings(fleet, planned),
            *leader_rules.architecture_warnings(deployment, planned.scheduling.nodes),
        ),
        voters=planned.failover.voters,
        prospects=planned.failover.predictions,
        secrets=(*(f"secret {name} was never set" for name in unset), *sealed.notes),
        approvals=tuple(sealed.approval_notes),
        call_notes=(
            *plan.call_notes,
            *(each.problem for each in planned.site_conflicts),
            *site_exceptions.describe_exceptions(deployment, stops),
            *_repeated_job_notes(planned),
        ),
    )
    plan = _add_replication(fleet, plan, data_input, sealed.newly_approved)
    plan = _add_running_changes(plan, planned)
    plan = add_missing_labels(plan, deployment, planned.scheduling.nodes)
    unpublished = lan_clients.find_unpublished(before, deployment, fleet.snapshot.replicas)
    movable = (*planned.failover.movable_lan_workloads, *unpublished)
    plan = _add_client_advice(fleet, request, plan, movable)
    plan = wifi_links.add_wifi_warning(plan, deployment, planned.placement.places, rows.nodes)
    plan = replace(plan, known_notes=_known_notes(fleet, request, planned, data_input))
    return PreparedDeploy(
        deployment=deployment,
        before=before,
        running=planned.running,
        plan=by_site.add_site_overview(plan, impact_input, unplaced, planned.failover.documents),
        secret_changes=sealed,
        impact_input=impact_input,
        voters=planned.failover.documents,
        is_compose=request.is_compose,
        has_failed=planned.has_failed,
        stops=stops,
        uploader=request.uploader,
    )


def _add_switches(
    fleet: Fleet, plan: DeployPlan, inputs: ImpactInput, planned: PlannedRevision
) -> DeployPlan:
    """Add the layout switches. A site whose last switch is blocked waits for no offline device."""
    state = switch_plan.SwitchInput(
        in_use=planned.in_use,
        replicas=[row for row in planned.updated_replicas if row.deployment == plan.name],
        voters=planned.failover.inputs.voters,
        unplaced=planned.placement.unplaced,
    )
    plan = switch_plan.add_switches(plan, inputs, state)
    if not any(each.offline for each in plan.switches):
        return plan
    status, _ = fleet.hub.status(plan.name)
    rows = status.switches if status else ()
    return switch_plan.skip_gates(plan, {each.site for each in rows if each.code == BLOCKED})


def _closed_window_warnings(fleet: Fleet, planned: PlannedRevision) -> Iterable[str]:
    rollout = planned.deployment.rollout
    if rollout is None or rollout.window is None:
        return ()
    hosts = set(planned.placement.places.values())
    sites = {each.site for each in planned.scheduling.nodes if each.name in hosts}
    records = fleet.snapshot.documents("record/").newest(SiteRecord)
    own = [records[site] for site in sorted(sites & records.keys())]
    return closed_windows.window_warnings(rollout.window, own, fleet.now())


def _unschedulable(
    plan: DeployPlan, planned: PlannedRevision, nodes: Iterable[NodeRow]
) -> tuple[str, ...]:
    """Return the workloads that have no device, not even at a held or closed site."""
    scheduled = set(map(workload_of, planned.scheduling.places))
    closed = {row.name for row in nodes if row.state == "closed"}
    waiting = (e for e in planned.placement.unplaced if closed.intersection(e.offline_nodes))
    scheduled.update(workload_of(each.slot) for each in waiting)
    return tuple(name for name in plan.hopeless if name not in scheduled)


def _repeated_job_notes(planned: PlannedRevision) -> list[str]:
    if planned.running is None or planned.deployment is planned.before:
        return []
    known = planned.running.workloads_by_name
    due = rollout_status.due_jobs(planned.deployment)
    return [f"job {name} runs again" for name in due if name in known]


def _add_running_changes(plan: DeployPlan, planned: PlannedRevision) -> DeployPlan:
    """Compare with the running revision if no device has the newest, as after a rollback."""
    before = planned.before
    running = planned.running
    if not (before and running and plan.is_new_version) or running.version == before.version:
        return plan
    after = overrides.without_records(planned.deployment)
    parts = diff_revisions(overrides.without_records(running), after)
    note = f"compared with the running revision {running.version}, not with {before.version}"
    if not parts:
        note += "; nothing changes"
        if running.lets_sites_wait and any(each.kind == "changed" for each in plan.changes):
            note += ", except at the sites that still wait for it"
    return replace(plan, parts=parts, call_notes=(*plan.call_notes, note))


def _known_notes(
    fleet: Fleet, request: DeployRequest, planned: PlannedRevision, inputs: ImpactInput
) -> frozenset[str]:
    """Return the notes of the running revision."""
    running = planned.running
    if running is None or fleet.snapshot.deployment(running.name) is None:  # new or unverified
        return frozenset()
    failover = planned.failover.inputs
    if running is not planned.deployment:
        ready = {each.name for each in failover.nodes if each.ready}
        names = running.workloads_by_name
        current = planned.current_nodes.items()
        places = {e: node for e, node in current if node in ready and workload_of(e) in names}
        colocated = failover.colocated - {running.name}
        if running.together:
            colocated |= {running.name}
        failover = replace(failover, deployment=running, places=places, colocated=colocated)
    placed = replace(planned.placement, places=failover.places, unplaced=(), unmatched=())
    plan = make_deploy_plan(running, running, placed, failover.places)
    is_compose = request.is_compose or all(map(privileges.is_from_compose, running.workloads))
    plan = without_compose_defaults(plan, running, running, is_compose=is_compose)
    plan = replace(plan, prospects=prediction.describe_failover(failover))
    plan = _add_replication(fleet, plan, replace(inputs, after=running))
    plan = _add_client_advice(fleet, request, plan, [*prediction.movable_lan_workloads(failover)])
    deployments = {**fleet.snapshot.deployments(), running.name: running}
    policy = network_policy.policy_notes(deployments, deployments, running.name)
    predictions = (each.text for each in plan.prospects)
    return plan.known_notes.union(plan.notes, plan.call_notes, plan.weakenings, policy, predictions)


def _add_replication(
    fleet: Fleet, plan: DeployPlan, inputs: ImpactInput, newly_approved: Iterable[str] = ()
) -> DeployPlan:
    approved = replication_plan.approved_devices(fleet.ledger, inputs.after).union(newly_approved)
    is_replicated = any(each.replication for each in inputs.after.workloads)
    networks = fleet.snapshot.documents("network/").newest(SiteNetwork) if is_replicated else {}
    plan = replication_plan.add_replication(plan, inputs, approved, networks)
    return backup_plan.add_backups(plan, inputs)


def _add_client_advice(
    fleet: Fleet, request: DeployRequest, plan: DeployPlan, movable: Sequence[tuple[Workload, str]]
) -> DeployPlan:
    if not movable:
        return plan
    networks = fleet.snapshot.documents("network/").newest(SiteNetwork)
    addresses = {site: each.address for site, each in networks.items()}
    addresses.update(request.addresses)
    return lan_clients.add_client_advice(plan, movable, addresses, is_compose=request.is_compose)


def _impact_input(fleet: Fleet, request: DeployRequest, planned: PlannedRevision) -> ImpactInput:
    rows = request.expected_status(fleet.snapshot)
    return ImpactInput(
        before=planned.before,
        after=planned.deployment,
        nodes={view.name: view for view in planned.scheduling.nodes},
        others=planned.scheduling.others,
        older_workloads=device_rows.running_workloads(rows.replicas, planned.older),
        unavailable=device_rows.unavailable_devices(rows.nodes),
        reconnecting=frozenset(row.name for row in rows.nodes if row.reconnecting),
        closed=frozenset(row.name for row in rows.nodes if row.state == "closed"),
        free_disk=device_rows.free_disk_space(rows.nodes),
        missing_secrets=frozenset(planned.secret_changes.missing),
        image_volumes=_image_volumes(fleet, request, planned.deployment),
        old_image_volumes=_image_volumes(fleet, request, planned.running),
    )


def _image_volumes(
    fleet: Fleet, request: DeployRequest, deployment: Deployment | None
) -> images.VolumePathsByName:
    workloads = deployment.workloads if deployment else ()
    return images.volumes_by_workload(fleet, workloads, request.declared_volumes)
