"""Plans the next revision: its secrets, placement, rollout waves and voters.

Placement is predicted with the hub's own scheduler, as if all secrets were delivered. Only the
encrypted secrets are signed here.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress

import msgspec

from edge import placement
from edge.api.nodes import ReplicaRow
from edge.documents import Deployment
from edge.errors import RequestError, TrustError
from edge.model import Workload
from edge.names import NodeName, Slot, site_and_number
from edge.placement import NodeView, Placement, replica_counts
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import (
    job_runs,
    next_revision,
    permissions,
    secret_changes,
    site_stops,
)
from edge.tools.ctl.deploy.revisions import port_conflicts, wave_resolution
from edge.tools.ctl.deploy.revisions.port_conflicts import SitePortConflict
from edge.tools.ctl.failover import initial_voters
from edge.tools.ctl.failover.initial_voters import FailoverPlan
from edge.tools.ctl.failover.prediction import FailoverInput
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES, FleetStatus, Snapshot
from edge.tools.ctl.hub import paths
from edge.tools.ctl.rollout import current_revision, old_revisions
from edge.tools.ctl.secrets import distribution, scope_change
from edge.tools.ctl.secrets.distribution import SecretChanges


class PlannedRevision(msgspec.Struct, frozen=True, kw_only=True):
    """An unsigned revision, and where it will run."""

    deployment: Deployment
    """The same object as `before` if nothing has to be signed."""
    before: Deployment | None
    running: Deployment | None
    """`before`, or the revision that it was rolled back to."""
    older: Sequence[Deployment]
    """The revisions older than `before` that the deploy replaces too."""
    in_use: Sequence[Deployment]
    """`before`, and the older revisions that replicas have."""
    has_failed: bool
    secret_changes: SecretChanges
    placement: Placement
    current_nodes: Mapping[Slot, NodeName]
    updated_replicas: Sequence[ReplicaRow]
    """The replicas outside held sites. `placement` and `current_nodes` omit those sites too."""
    scheduling: FailoverInput
    failover: FailoverPlan
    site_conflicts: tuple[SitePortConflict, ...]


def load_state(snapshot: Snapshot, name: str, workloads: Iterable[Workload]) -> FleetStatus:
    """Return the fleet's status, with the documents in the ledger that these workloads rely on.

    Verifying every device is slow in a large fleet, so a deploy does it only if it has to.
    """
    if any(each.secrets or each.replication or each.needs_voters for each in workloads):
        snapshot.documents(*DEVICE_DOCUMENT_PREFIXES, f"secret/{name}/", "voters/")
    snapshot.deployments()
    return snapshot.status()


def plan_revision(fleet: Fleet, request: DeployRequest) -> PlannedRevision:
    """Return the next revision of a deployment; raise if the operator cannot deploy it."""
    load_state(fleet.snapshot, request.name, request.workloads)
    if not request.is_dry:
        fleet.require_full_operator()
    deployment = next_revision.build_revision(fleet, request)
    before = fleet.snapshot.deployment(request.name)
    if not before or (before.workloads, before.scope) != (deployment.workloads, deployment.scope):
        permissions.check_scope(fleet, deployment)  # before any prompt or decryption
    if request.is_dry and before and next_revision.needs_rollout_status(before, request):
        fleet.hub.read_ahead(paths.rollout_path(before.name))  # no prompt can outdate it
    sealed = secret_changes.seal_secrets(fleet, request, deployment)
    return _schedule(fleet, request, deployment, sealed)


def _schedule(
    fleet: Fleet, request: DeployRequest, deployment: Deployment, sealed: SecretChanges
) -> PlannedRevision:
    rows = request.expected_status(fleet.snapshot)
    before = fleet.snapshot.newest_revision(deployment.name)
    others = list(_other_running_revisions(fleet, deployment.name, rows))
    older = old_revisions.fetch_running_fallback(fleet, before, rows.replicas)
    replaced = (*older, *old_revisions.fetch_lagging(fleet, before, rows.replicas))
    views = distribution.devices_after_changes(fleet.snapshot.scheduler_views(rows), sealed)
    running = _running_revision(before, older, rows)
    # An unfinished rollout still runs the workloads that it removes, and an undo keeps them there.
    deployed = [*others, *reversed(replaced), running] if running else others
    scaled = deployment if request.ends_fleet_order else fleet.ledger.scaled(deployment)
    placed = _predict_placement(scaled, deployed, views, rows)
    where = device_rows.devices_by_replica(rows.replicas, deployment.name)
    draft = job_runs.keep_finished_jobs(fleet, request, deployment, running, older)
    draft = job_runs.keep_schedules(draft, running)

    def resolve_waves(places: Mapping[Slot, NodeName]) -> tuple[Deployment, bool]:
        devices = wave_resolution.rollout_devices(views, places, where, rows.replicas)
        return next_revision.revision_to_deploy(fleet, request, draft, rows, devices)

    deployment, has_failed = resolve_waves(placed.places)
    is_new = deployment is not before
    inputs = FailoverInput(
        deployment=deployment,
        nodes=views,
        places=placed.places,
        others=device_rows.current_replica_assignments(rows.replicas, others),
        colocated=frozenset(e.name for e in (*others, deployment) if e.together),
        ids={NodeName(row.name): row.id for row in rows.nodes},
    )
    failover = initial_voters.plan_failover(fleet, inputs, rows.voters)
    conflicts = _site_conflicts(fleet.snapshot.deployments().values(), inputs)
    if is_new:
        permissions.check_site_ports(deployment, scope_change.scope_limits(fleet), conflicts)
    held = site_stops.fetch_holds(fleet.snapshot, deployment.name) if before else {}
    placed, where = _without_sites(placed, where, views, held)
    return PlannedRevision(
        deployment=deployment,
        before=before,
        running=running,
        older=replaced if is_new or request.is_now else (),
        in_use=(before, *replaced) if before else (),
        has_failed=has_failed,
        secret_changes=sealed,
        placement=placed,
        current_nodes=where,
        updated_replicas=[row for row in rows.replicas if row.site not in held],
        scheduling=inputs,
        failover=failover,
        site_conflicts=conflicts,
    )


def for_site(
    fleet: Fleet, planned: PlannedRevision, site: str, running: Deployment
) -> PlannedRevision:
    """Return the plan for one site alone, which may be held and has the revision ``running``."""
    rows = fleet.snapshot.status()
    views = planned.scheduling.nodes
    deployed = [*_other_running_revisions(fleet, running.name, rows), running]
    placed = _predict_placement(fleet.ledger.scaled(planned.deployment), deployed, views, rows)
    local = [row for row in rows.replicas if row.site == site]
    current = device_rows.devices_by_replica(local, running.name)
    nodes = {view.name for view in views if view.site == site}
    places = {e: node for e, node in placed.places.items() if e in current or node in nodes}
    unplaced = (e for e in placed.unplaced if site_and_number(e.slot)[0] in {"", site})
    return msgspec.structs.replace(
        planned,
        running=running,
        older=(),
        placement=msgspec.structs.replace(placed, places=places, unplaced=tuple(unplaced)),
        current_nodes=current,
    )


def _without_sites(
    placed: Placement,
    current: Mapping[Slot, NodeName],
    views: Sequence[NodeView],
    held: Container[str],
) -> tuple[Placement, dict[Slot, NodeName]]:
    """Return the next and the present placement without the held sites, where nothing changes."""
    nodes = {view.name for view in views if view.site in held}
    kept = {slot for slot, node in current.items() if node in nodes}

    def is_held(slot: Slot) -> bool:
        return slot in kept or site_and_number(slot)[0] in held or slot.partition("@")[2] in nodes

    places = {e: node for e, node in placed.places.items() if not (e in kept or node in nodes)}
    unplaced = tuple(each for each in placed.unplaced if not is_held(each.slot))
    others = {slot: node for slot, node in current.items() if slot not in kept}
    return msgspec.structs.replace(placed, places=places, unplaced=unplaced), others


def _other_running_revisions(fleet: Fleet, name: str, rows: FleetStatus) -> Iterator[Deployment]:
    """Yield the revision in effect of every deployment except ``name``.

    The scheduler needs them to know which ports and how much memory are in use.
    """
    assigned = {(row.deployment, row.wanted) for row in rows.replicas if row.wanted}
    for newest in [each for each in fleet.snapshot.deployments().values() if each.name != name]:
        effective = newest
        if (newest.name, newest.fallback) in assigned:
            with suppress(RequestError, TrustError):
                effective = current_revision.fetch_current(fleet, newest).effective
        yield fleet.ledger.scaled(effective)


def _running_revision(
    newest: Deployment | None, older: Sequence[Deployment], rows: FleetStatus
) -> Deployment | None:
    """Return the newest revision, or its rollback target if no replica is assigned the newest."""
    if newest is None or not older:
        return newest
    assigned = {row.wanted for row in rows.replicas if row.deployment == newest.name}
    return newest if newest.version in assigned else older[0]


def _predict_placement(
    deployment: Deployment,
    deployed: Sequence[Deployment],
    views: Sequence[NodeView],
    rows: FleetStatus,
) -> Placement:
    current = device_rows.current_replica_assignments(rows.replicas, deployed)
    return placement.assign([_with_current_counts(deployment, rows)], views, current)


def _with_current_counts(deployment: Deployment, rows: FleetStatus) -> Deployment:
    """Return the deployment with the replica counts that autoscaling has chosen."""
    if not any(each.scale for each in deployment.workloads):
        return deployment
    counts = replica_counts.count_replicas(row.slot for row in rows.replicas if row.wanted)
    return replica_counts.with_replica_counts(deployment, counts)


def _site_conflicts(
    deployments: Iterable[Deployment], inputs: FailoverInput
) -> tuple[SitePortConflict, ...]:
    """Return the site-wide ports that another workload also publishes."""
    if all(each.publish != "site" for each in inputs.deployment.workloads):
        return ()
    site_of = {view.name: view.site for view in inputs.nodes}
    nodes = {slot: held.node for slot, held in inputs.others.items()}
    nodes.update(inputs.places)
    sites = {str(slot): site_of[node] for slot, node in nodes.items() if node in site_of}
    return tuple(port_conflicts.find_site_conflicts(deployments, inputs.deployment, sites))
