"""`edgectl scale`, `stop` and `start`: sign an order that applies beside the revision.

`edge.tools.ctl.actions.stops` prepares it and waits for the devices.
"""

import click
from click.core import ParameterSource
from msgspec.structs import replace

from edge.api.deployments import Status
from edge.documents.operator_signed import ALL_SITES
from edge.names import REPLICAS_MAX
from edge.tools.ctl.actions import stops
from edge.tools.ctl.actions.stops import PreparedStop
from edge.tools.ctl.commands.shared import scaling, stop_revisions
from edge.tools.ctl.commands.shared.stop_revisions import StopRequest
from edge.tools.ctl.deploy.planning import site_exceptions
from edge.tools.ctl.deploy.revisions import overrides
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import (
    DURATION_PARAM,
    GlobalOptions,
    allow_unplaced_option,
    deployment_argument,
    global_options,
    leave_data_option,
    site_option,
    yes_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.waiting.operation import DEFAULT_TIMEOUT
from edge.tools.ctl.waiting.site_stops import covered_replicas

TIMEOUT_OPTION = click.option(
    "--timeout",
    type=DURATION_PARAM,
    default=DEFAULT_TIMEOUT,
    help="How long to wait (default: 120s).",
)


@click.command()
@deployment_argument
@click.argument("count", metavar="N", type=click.IntRange(0, REPLICAS_MAX))
@TIMEOUT_OPTION
@yes_option
@allow_unplaced_option
@leave_data_option
@global_options
def scale(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    count: int,
    *,
    timeout: float,
    yes: bool,
    allow_unplaced: bool,
    leaves_data: bool,
) -> None:
    """Run N replicas of NAME until the next deploy.

    NAME is a workload (shop/web), or a deployment that has only one. With every = "site", N is the
    number at each site. Scaling to 0 is the same as `edgectl stop`.
    Exit codes are those of `edgectl deploy`.
    """
    request = StopRequest(
        target=name,
        is_stop=count == 0,
        timeout=_explicit(timeout),
        is_yes=yes,
        allow_unplaced=allow_unplaced or count == 0,
        leaves_data=leaves_data,
    )
    with open_fleet(opts.context) as fleet:
        if count == 0:
            scaling.check_target(fleet, name)
            status = _stop(fleet, request, ALL_SITES)
        else:
            status = _scale(fleet, request, count)
        _print_status(opts, fleet, status, ALL_SITES)


@click.command()
@deployment_argument
@site_option
@TIMEOUT_OPTION
@yes_option
@global_options
def stop(opts: GlobalOptions, name: str, site: str, *, timeout: float, yes: bool) -> None:
    """Stop NAME until `edgectl start` or the next deploy.

    NAME is a deployment (shop) or a workload (shop/web). Its containers are removed; its volumes
    and secrets are kept, and a rollback does not start it. Exits with 7 if an offline device may
    still run one of its replicas.

    With --site, no other site is touched, and the stop lasts until `edgectl start --site`.
    """
    request = StopRequest(target=name, is_stop=True, timeout=_explicit(timeout), is_yes=yes)
    with open_fleet(opts.context) as fleet:
        status = _stop(fleet, request, site)
        _print_status(opts, fleet, status, site)


@click.command()
@deployment_argument
@site_option
@TIMEOUT_OPTION
@yes_option
@allow_unplaced_option
@leave_data_option
@global_options
def start(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    name: str,
    site: str,
    *,
    timeout: float,
    yes: bool,
    allow_unplaced: bool,
    leaves_data: bool,
) -> None:
    """Start NAME again, as it was before `edgectl stop`.

    NAME is a deployment (shop) or a workload (shop/web). Exit codes are those of `edgectl deploy`.
    A site that was stopped with --site starts only with --site.
    """
    if site and leaves_data:
        raise click.UsageError("--leave-data has no effect on one site, so use it without --site")
    request = StopRequest(
        target=name,
        is_stop=False,
        timeout=_explicit(timeout),
        is_yes=yes,
        allow_unplaced=allow_unplaced,
        leaves_data=leaves_data,
    )
    with open_fleet(opts.context) as fleet:
        status = _start(fleet, request, site)
        _print_status(opts, fleet, status, site)


def _explicit(timeout: float) -> float | None:
    """Return ``--timeout`` if it was given, or None so that it adapts to the start periods."""
    source = click.get_current_context().get_parameter_source("timeout")
    return None if source is ParameterSource.DEFAULT else timeout


def _stop(fleet: Fleet, request: StopRequest, site: str) -> Status:
    prepared = stops.prepare(fleet, request.target, site, is_stop=True)
    if site == ALL_SITES and (outdated := stops.find_outdated(fleet, prepared.deployment)):
        if "/" in request.target and len(prepared.workloads) > 1:
            cause = f"its rename is unfinished, and Tutti on {outdated} is too old for that"
            request.refuse(f"{cause}; stop it at each site with --site")
        return stop_revisions.sign_revision(fleet, request)  # UNTIL 0.8.0: for release 0.6.0
    _confirm(prepared, "Stop", is_yes=request.is_yes)
    status = stops.submit(fleet, prepared, request.timeout, allow_unplaced=True)
    if site == ALL_SITES:
        terminal.print_message(f"`edgectl start {request.target}` starts it again")
    return status


def _start(fleet: Fleet, request: StopRequest, site: str) -> Status:
    prepared = stops.prepare(fleet, request.target, site, is_stop=False)
    if site == ALL_SITES:
        stops.check_has_replicas(fleet, prepared, request.target)
        for note in site_exceptions.describe_exceptions(prepared.deployment, prepared.other_stops):
            terminal.print_message(f"note: {note}")
    _confirm(prepared, "Start", is_yes=request.is_yes)
    return _submit_start(fleet, prepared, request)


def _scale(fleet: Fleet, request: StopRequest, count: int) -> Status:
    change = scaling.ScaleRequest(
        target=request.target,
        count=count,
        allow_unplaced=request.allow_unplaced,
        leaves_data=request.leaves_data,
    )
    prepared = scaling.prepare(fleet, change)
    _confirm(prepared, "Scale", is_yes=request.is_yes)
    return _submit_start(fleet, prepared, request)


def _submit_start(fleet: Fleet, prepared: PreparedStop, request: StopRequest) -> Status:
    """Sign an order that starts workloads, and a revision if a stored one has stopped them."""
    stored = prepared.workloads.intersection(overrides.stopped_workloads(prepared.deployment))
    if not stored or prepared.document.site != ALL_SITES:
        return stops.submit(fleet, prepared, request.timeout, allow_unplaced=request.allow_unplaced)
    if prepared.is_new:  # first, so that the revision starts no more replicas than it should
        fleet.submit(*prepared.prerequisites, prepared.document)
    status = stop_revisions.sign_revision(fleet, request)
    if not prepared.is_new:
        return status
    signed = replace(
        prepared, stored=prepared.document, is_lapsed=False, prerequisites=(), newest=status.version
    )
    return stops.submit(fleet, signed, request.timeout, allow_unplaced=request.allow_unplaced)


def _confirm(prepared: PreparedStop, verb: str, *, is_yes: bool) -> None:
    """Print the side effects; on a terminal, ask if there are any."""
    if prepared.count and not prepared.is_new:
        return
    for warning in prepared.warnings:
        terminal.print_message(f"warning: {warning}")
    if prepared.warnings and prepared.is_new:
        terminal.confirm_or_abort(f"{verb} it anyway?", is_yes=is_yes)


def _print_status(opts: GlobalOptions, fleet: Fleet, status: Status, site: str) -> None:
    """Print the JSON result. It has no replicas of a workload that is stopped at all sites."""
    order = fleet.ledger.fleet_order(status.name)
    rows = [
        tables.replica_to_json(row)
        for row in covered_replicas(status.replicas, site)
        if not (order and order.stops(row.slot, row.revision or row.wanted))
    ]
    opts.print_json({"name": status.name, "version": status.version, "replicas": rows})
