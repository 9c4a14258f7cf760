"""The fitting steps for a fleet whose hub or devices run Tutti 0.2.0."""

import os
from collections.abc import Collection

from msgspec.structs import replace

from edge.ctl.build import hub_images
from edge.ctl.deploy.fitting.older_releases import downgrade
from edge.ctl.deploy.loading.request import DeployNotice, DeployRequest, StepResult
from edge.ctl.fleet import device_rows
from edge.ctl.fleet.fleet import Fleet
from edge.ctl.fleet.snapshot import Snapshot
from edge.documents import Deployment, schemas
from edge.names import workload_of
from edge.util.text_utils import join_truncated


def drop_temporary_mark(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Make a revision of `deploy --watch` a regular one, if some machine cannot read the mark."""
    if not request.is_temporary:
        return request, ()
    is_unreadable = downgrade.is_forced(os.environ) or _outdated_machines(request, fleet.snapshot)
    return replace(request, is_temporary=not is_unreadable), ()


def drop_large_folders(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Leave out a Compose file's large folders, if some machine cannot transfer them."""
    if not (request.is_compose and any(each.folder_images for each in request.workloads)):
        return request, ()
    from edge.ctl.deploy.fitting.older_releases import archive_fallback  # rarely needed

    if downgrade.is_forced(os.environ):
        return archive_fallback.without_archives(request, f"{downgrade.FORCED_SETTING} is set"), ()
    unable = {e.name for e in fleet.snapshot.nodes() if e.schema and hub_images.lacks_packs(e)}
    if not (machines := _outdated_machines(request, fleet.snapshot, unable)):
        return request, ()
    reason = f"Tutti on {join_truncated(machines)} is too old or lacks its zstd library"
    return archive_fallback.without_archives(request, reason), ()


def downgrade_workloads(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Make a Compose file readable for the hub and its devices, and report what is lost."""
    if downgrade.is_forced(os.environ):
        return downgrade_on_request(request)
    has_built = any(
        hub_images.has_no_registry(e) for w in request.workloads for e in w.program_images
    )
    if has_built or not request.is_compose:  # no downgrade gets a built image to an old device
        return request, ()
    # An old device could start a replicated workload empty, and no step removes newer settings.
    is_replicated = any(each.replication for each in request.workloads)
    if is_replicated or _required_schema(request)[0] > downgrade.COMPOSE_SCHEMA:
        return request, ()
    workloads, losses = downgrade.downgrade_workloads(request.workloads)
    if workloads == request.workloads:
        return request, ()
    if not (machines := _outdated_machines(request, fleet.snapshot)):
        return request, ()
    lines = downgrade.format_warnings(request.name, machines, losses)
    return replace(request, workloads=workloads), [DeployNotice(each) for each in lines]


def downgrade_on_request(request: DeployRequest) -> StepResult:
    """Return a request that 0.2.0 can read, and what is lost; raise if that is impossible."""
    number, field = _required_schema(request)
    if number > downgrade.COMPOSE_SCHEMA:
        raise downgrade.unreadable_error(request.name, field)
    if not request.is_compose:
        downgrade.check_readable(request.name, request.workloads)
        return request, ()
    workloads, losses = downgrade.downgrade_workloads(request.workloads)
    downgrade.check_readable(request.name, workloads)
    if workloads == request.workloads:
        return request, ()
    lines = downgrade.format_forced_warnings(request.name, losses)
    return replace(request, workloads=workloads), [DeployNotice(each) for each in lines]


def _required_schema(request: DeployRequest) -> tuple[int, str]:
    """Return the schema version of the whole revision, and the setting that needs it."""
    revision = Deployment(
        fleet="",
        name=request.name,
        version=0,
        issued_at=0,
        workloads=request.workloads,
        together=request.together,
        rollout=request.rollout,
    )
    return schemas.required_schema(revision)


def _outdated_machines(
    request: DeployRequest, snapshot: Snapshot, also: Collection[str] = ()
) -> list[str]:
    """Return the hub and the deployment's devices if they run 0.2.0, or are listed in ``also``."""
    known = device_rows.scheduler_views(snapshot.nodes(), snapshot.ledger)
    views = tuple(replace(each, schema=1) if each.name in also else each for each in known)
    placed = device_rows.devices_by_replica(snapshot.replicas(), request.name)
    machines = downgrade.outdated_devices(
        request.workloads,
        device_rows.with_extra_labels(views, request.labels),
        ((workload_of(slot), node) for slot, node in placed.items()),
        is_together=request.together,
    )
    is_hub_old = snapshot.hub_info().schema < downgrade.COMPOSE_SCHEMA
    return ["the hub", *machines] if is_hub_old else machines
