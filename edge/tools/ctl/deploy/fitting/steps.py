"""The steps that fit a request to the fleet; `STEPS` has their order.

A step reads the fleet's snapshot and the operator's identity, and returns the changed request with
notices. It neither prints nor signs.
"""

from collections.abc import Callable
from functools import cache, partial

from msgspec.structs import replace

from edge.errors import ConfigError
from edge.names import workload_of
from edge.tools.ctl.compose import stored_reading
from edge.tools.ctl.deploy.fitting import (
    compose_fitting,
    empty_volumes,
    failover_modes,
    job_timeouts,
    kept_volumes,
    plaintext,
    running_values,
    site_values,
    swarm_fitting,
)
from edge.tools.ctl.deploy.loading import images
from edge.tools.ctl.deploy.loading.request import DeployNotice, DeployRequest, StepResult
from edge.tools.ctl.deploy.revisions import unverified
from edge.tools.ctl.fleet import device_rows
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.secrets import scope_change
from edge.util.text_utils import join_truncated
lazy from edge.tools.ctl.deploy.fitting import archive_fallback, released_images

FLEET_ID_LENGTH = 12


def keep_released_images(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Keep the images that deploy keys have released since the manifest's images last changed."""
    rejected = fleet.snapshot.unverified_deployment(request.name)
    if not (request.origins or (rejected and rejected.origins)):
        return request, ()
    removed_keys = released_images.check_deploy_keys(fleet, request)
    request, notices = released_images.with_released_images(fleet, request)
    return request, (*removed_keys, *notices)


def add_backup_fleet_id(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Add the fleet's ID to each backup; repositories store it, so its form must not change."""
    workloads = tuple(
        replace(each, backup=replace(each.backup, fleet_id=fleet.context.anchor[-FLEET_ID_LENGTH:]))
        if each.backup
        else each
        for each in request.workloads
    )
    return replace(request, workloads=workloads), ()


def use_site_values(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Take the keys that the manifest lacks from the sites' records, unless they are only labels.

    A key stays a label while no site has it, if a device has it or the deployed revision uses it.
    """
    undefined = site_values.undefined_keys(request.workloads)
    if not (undefined or any(e.value_tables or e.site_values for e in request.workloads)):
        return request, ()
    values = fleet.snapshot.site_values()
    deployed = fleet.snapshot.newest_revision(request.name)
    labels = site_values.undefined_keys(deployed.workloads if deployed else ())
    labels.update(key for each in fleet.snapshot.nodes() for key in each.labels)
    labels.update(key for each in request.labels.values() for key in each)
    labels.difference_update(key for texts in values.values() for key in texts)
    keys = undefined - labels
    workloads = tuple(site_values.with_site_keys(each, keys) for each in request.workloads)
    invalid = dict.fromkeys(
        f"with the value of @{{{key}}} at site {site}, {problem}"
        for site, own in sorted(values.items())
        for key, problem in site_values.find_invalid_values(workloads, request.rollout, site, own)
    )
    if invalid:
        problems = join_truncated(invalid, separator="; ")
        raise ConfigError(f"cannot deploy {request.name}: {problems}; see `edgectl site set`")
    warnings = site_values.unused_value_warnings(workloads, values)
    notices = [DeployNotice(f"warning: {each}") for each in warnings]
    return replace(request, workloads=workloads), notices


def check_unverified_scope(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Refuse to take the deployment's scope from an unverified revision."""
    rejected = fleet.snapshot.unverified_deployment(request.name)
    if not rejected or fleet.requested_scope is not None or fleet.local_operator.scope.name:
        return request, ()
    scope = fleet.deployment_permission_scope(request.name)
    return request, request.refuse_unless_dry(unverified.scope_problem(rejected, scope))


def fit_compose_defaults(
    request: DeployRequest, fleet: Fleet, *, can_query: bool = True
) -> StepResult:
    """Drop the defaults of a Compose file that the fleet cannot meet.

    With ``can_query``, devices may be asked whether a volume is empty.
    """
    if not request.is_compose:
        return request, ()
    rows = request.expected_status(fleet.snapshot)
    known = fleet.snapshot.deployments()
    before = known.get(request.name)
    devices: dict[str, set[str]] = {}
    for slot, node in device_rows.devices_by_replica(rows.replicas, request.name).items():
        devices.setdefault(workload_of(slot), set()).add(node)
    state = compose_fitting.FleetState(
        nodes=fleet.snapshot.scheduler_views(rows),
        scope=scope_change.scope_limits(fleet),
        before=before.workloads_by_name if before else {},
        image_volumes=images.volumes_by_workload(
            fleet, request.workloads, request.declared_volumes
        ),
        devices=devices,
        site_ports=swarm_fitting.site_ports(e for e in known.values() if e is not before),
    )
    can_query = can_query and (not request.is_dry or fleet.is_key_unlocked)
    is_empty = cache(partial(empty_volumes.is_empty_everywhere, fleet, rows, request.name))
    workloads, kept = kept_volumes.keep_volumes(
        request.workloads, state.before.values(), is_empty if can_query else None
    )
    workloads, dropped = swarm_fitting.fit_placements(
        workloads, request.swarm, state, is_together=request.together
    )
    workloads, warnings = compose_fitting.fit_workloads(workloads, state)
    notices = [DeployNotice(each, "plan-warning") for each in (*kept, *dropped, *warnings)]
    return replace(request, workloads=workloads), notices


def check_running_values(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Refuse to stop a replica only because it lacks a value."""
    used = (each.value_tables | each.site_values for each in request.workloads)
    if any(table.default is None for tables in used for table in tables.values()):
        rows = request.expected_status(fleet.snapshot)
        views = fleet.snapshot.scheduler_views(rows)
        running = device_rows.devices_by_replica(rows.replicas, request.name)
        running_values.check_running_values(request, views, running)
    return request, ()


def drop_large_folders(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Leave out a Compose file's large folders, if one of its devices cannot unpack them."""
    if not (request.is_compose and any(each.folder_images for each in request.workloads)):
        return request, ()
    return archive_fallback.fit_to_devices(request, fleet.snapshot), ()


def warn_of_exposed_secrets(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Warn if a secret replaces a variable or file that was deployed in plain text."""
    has_secrets = any(each.all_secrets for each in request.workloads)
    before = fleet.snapshot.deployment(request.name) if has_secrets else None
    warnings = plaintext.exposure_warnings(request.workloads, before) if before else ()
    return request, [DeployNotice(each) for each in warnings]


def check_reading(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Refuse to change what a Compose file means if it runs by the rules of Tutti 0.2.0.

    The newest revision counts even if its signer's key has lapsed.
    """
    if not request.is_compose or request.reading:
        return request, ()
    newest = fleet.snapshot.newest_revision(request.name)
    if newest and stored_reading.revision_reading(newest.workloads) == stored_reading.LEGACY:
        return request, request.refuse_unless_dry(stored_reading.LEGACY_PROBLEM)
    return request, ()


def record_reading(request: DeployRequest, _fleet: Fleet) -> StepResult:
    """Mark a Compose deployment that the next deploy could take for one of Tutti 0.2.0."""
    if not request.is_compose:
        return request, ()
    return replace(request, workloads=stored_reading.with_current_reading(request.workloads)), ()


def choose_failover_modes(request: DeployRequest, fleet: Fleet) -> StepResult:
    """Give each workload without ``failover`` the mode that is safe for its data."""
    with_data = images.workloads_with_image_data(fleet, request.workloads, request.declared_volumes)
    return failover_modes.with_default_modes(request, with_data), ()


STEPS: tuple[Callable[[DeployRequest, Fleet], StepResult], ...] = (
    check_reading,
    add_backup_fleet_id,
    use_site_values,  # settles which devices are eligible
    keep_released_images,  # later steps depend on the images
    check_unverified_scope,
    fit_compose_defaults,  # settles the placement, and so the devices that later steps consider
    check_running_values,
    drop_large_folders,
    warn_of_exposed_secrets,
    record_reading,  # the mark depends on the final workloads
    job_timeouts.keep_job_timeouts,  # compares the marked workloads with the deployed ones
    choose_failover_modes,  # later, because a deployed revision may have the parser's modes
)
