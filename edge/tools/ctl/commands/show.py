"""`edgectl get` and `ps`: list sites, devices, deployments and replicas."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache
from typing import Any

import click
from msgspec.structs import replace

from edge.api.nodes import NodeRow, ReplicaRow
from edge.documents import Deployment, SiteStop
from edge.errors import RequestError
from edge.tools.ctl.commands.shared import listing
from edge.tools.ctl.commands.shared.listing import ListCommand
from edge.tools.ctl.fleet import device_verification, prefetch
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.fleet.snapshot import DEVICE_DOCUMENT_PREFIXES
from edge.tools.ctl.options import (
    COMPLETE_DEPLOYMENTS,
    SELECTOR_PARAM,
    GlobalOptions,
    global_options,
    site_option,
)
from edge.tools.ctl.output import tables, terminal
from edge.trust.sites import removed_sites
from edge.util.text_utils import join_truncated, truncate
from edge.util.units import format_size
lazy from edge.api.blobs import ImageRow
lazy from edge.api.deployments import DeploymentRow
lazy from edge.status.running_revisions import RunningRevision, find_running
lazy from edge.tools.ctl.commands import maintenance
lazy from edge.tools.ctl.deploy.revisions import overrides
lazy from edge.tools.ctl.fleet import device_rows, inventory, site_listing, sites
lazy from edge.tools.ctl.rollout import old_revisions

NOTE_COLUMN_WIDTH = 48
LABEL_OPTION = click.option(
    "-l",
    "--label",
    "labels",
    type=SELECTOR_PARAM,
    multiple=True,
    help="Filter devices by label, such as role=sensor; repeatable.",
)
LabelSelectors = tuple[Mapping[str, str], ...]


@click.group()
def get() -> None:
    """List sites, devices, deployments, images or the inventory."""


@get.command()
@LABEL_OPTION
@listing.WATCH_OPTION
@global_options
def nodes(opts: GlobalOptions, *, labels: LabelSelectors, is_watched: bool) -> None:
    """List devices.

    Warns about any device that did not join with a trusted join token.
    """
    prefetched = prefetch.take_listing("get nodes", opts.context)
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(prefetched=prefetched)
        fleet.snapshot.trusted_keys()

        def fetch(since: str, wait: float) -> tuple[Sequence[NodeRow] | None, str]:
            rows, etag = fleet.hub.list_nodes_if_changed(since, wait)
            rows = rows and _without_removed_sites(fleet, rows)
            if rows is not None and not since:
                _warn_if_stale(fleet)
                _warn_unverified(fleet, rows)
                _print_maintenance(fleet)
            return (None if rows is None else filter_by_labels(rows, labels)), etag

        view = ListCommand(
            fetch=fetch,
            data=lambda row: tables.pick_fields(row, tables.NODE_FIELDS),
            table=lambda rows: tables.format_nodes(rows, time.time(), is_wide=opts.is_wide),
            key=("name",),
        )
        listing.show(opts, view, is_watched=is_watched)


@get.command("sites")
@click.option("--csv", "is_csv", is_flag=True, help="Print CSV, which `site import` reads.")
@global_options
def list_sites(opts: GlobalOptions, *, is_csv: bool) -> None:
    """List sites with their online devices, running revisions, holds and last backup.

    LAST BACKUP is that of the workload whose backup is oldest. -o wide adds all settings and
    values.
    """
    if is_csv and opts.is_json:
        raise click.UsageError(f"use either --csv or -o {opts.output}")
    with open_fleet(opts.context) as fleet:
        _warn_if_stale(fleet)
        summaries = site_listing.load_summaries(fleet)
        _print_maintenance(fleet)
    if is_csv:
        terminal.write(site_listing.format_csv(summaries))
    elif opts.is_json:
        opts.print_json(summaries)
    else:
        terminal.print_data(site_listing.format_table(summaries, time.time(), is_wide=opts.is_wide))


@get.command()
@global_options
def images(opts: GlobalOptions) -> None:
    """List the images that the hub stores, what uses them, and how full the store is."""
    with open_fleet(opts.context) as fleet:
        store = fleet.hub.get_image_store()
    head = ("IMAGE", "ARCH", "IMAGE ID", "SIZE", "STATUS", "COPIES", "USED BY")
    opts.print_table(store, head, map(_image_cells, store.images))
    if store.limit and not opts.is_json:
        used, free, limit = map(format_size, (store.used, store.free, store.limit))
        terminal.print_message(f"{used} used, room for {free} more (blobs_max is {limit})")


@get.command("inventory")
@site_option
@click.option("--image", metavar="TEXT", help="Only images whose NAME:TAG@DIGEST contains TEXT.")
@click.option("--csv", "is_csv", is_flag=True, help="Print CSV, with a line for each image.")
@global_options
def list_inventory(opts: GlobalOptions, site: str, image: str | None, *, is_csv: bool) -> None:
    """List each device's board, system, kernel, Podman and Tutti versions, and running images.

    Offline devices are listed as of their last report. --image also lists the images that are
    unknown, because they might match.
    """
    if image == "":  # an unset shell variable must not select everything
        raise click.UsageError("--image must not be empty")
    if is_csv and opts.is_json:
        raise click.UsageError(f"use either --csv or -o {opts.output}")
    with open_fleet(opts.context) as fleet:
        _warn_if_stale(fleet)
        rows = [row for row in fleet.hub.list_inventory() if site in {"", row.site}]
        if site and not rows:
            sites.require_site(fleet.snapshot, site)
            terminal.print_message(f"site {site} has no active device within your scope")
    if image:
        rows = list(inventory.select_image(rows, image))
    for warning in inventory.describe_gaps(rows):
        terminal.print_message(f"warning: {warning}")
    if is_csv:
        terminal.write(inventory.format_csv(rows))
    elif opts.is_json:
        opts.print_json(rows)
    else:
        terminal.print_data(inventory.format_table(rows, is_wide=opts.is_wide))


def _image_cells(row: ImageRow) -> tuple[str, ...]:
    status = "missing" if not row.stored else "stored" if row.used_by else "unused"
    users = join_truncated([each.describe() for each in row.used_by[::-1]])
    cells = (row.image, row.architecture, row.image_id[7:19], format_size(row.size), status)
    return tuple(each or "-" for each in (*cells, str(row.copies), users))


@get.command()
@listing.WATCH_OPTION
@global_options
def deployments(opts: GlobalOptions, *, is_watched: bool) -> None:
    """List deployments and their healthy replica counts."""
    with open_fleet(opts.context) as fleet:
        _warn_if_stale(fleet)

        def fetch(since: str, wait: float) -> tuple[Sequence[dict[str, Any]] | None, str]:
            rows, etag = fleet.hub.list_deployments_if_changed(since, wait)
            return (None if rows is None else _deployment_rows(fleet, rows)), etag

        view = ListCommand(
            fetch=fetch,
            data=lambda row: row,
            table=lambda rows: _format_deployments(rows, is_wide=opts.is_wide),
            key=("name",),
        )
        listing.show(opts, view, is_watched=is_watched)


@click.command()
@click.argument("target", metavar="[DEPLOYMENT]", default="", shell_complete=COMPLETE_DEPLOYMENTS)
@site_option
@LABEL_OPTION
@listing.WATCH_OPTION
@global_options
def ps(
    opts: GlobalOptions, target: str, site: str, *, labels: LabelSelectors, is_watched: bool
) -> None:
    """List replicas, of one deployment or of all. DEPLOYMENT/WORKLOAD selects one workload.

    -o wide adds the revision that each replica really runs, with its image tags and its note.
    """
    deployment, _, workload = target.partition("/")
    prefetched = None if deployment else prefetch.take_listing("ps", opts.context)
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(prefetched=prefetched)
        _warn_if_stale(fleet)
        if site:
            sites.require_site(fleet.snapshot, site)

        def fetch(since: str, wait: float) -> tuple[Sequence[ReplicaRow] | None, str]:
            rows, etag = fleet.hub.list_replicas_if_changed(deployment, since, wait)
            if deployment and not rows and not since:
                _warn_unknown(fleet, deployment)
            if (deployment or not rows) and not since and not opts.is_json:
                _print_stopped(fleet, deployment)
            if rows and workload:
                rows = _select_workload(rows, target, is_first=not since)
            if rows and site:
                rows = sites.replicas_at(rows, site)
            if rows and labels:
                nodes = {row.name for row in filter_by_labels(fleet.hub.nodes(), labels)}
                rows = tuple(row for row in rows if row.node in nodes)
            return rows, etag

        columns = _running_columns(fleet) if opts.is_wide else None
        view = ListCommand(
            fetch=fetch,
            data=tables.replica_to_json,
            table=lambda rows: tables.format_replicas(
                rows, time.time(), is_wide=opts.is_wide, more_columns=columns
            ),
            key=("deployment", "replica", "node", "revision"),
        )
        listing.show(opts, view, is_watched=is_watched)


def _running_columns(fleet: Fleet) -> dict[str, Callable[[ReplicaRow], str]]:
    """Return the columns for the revision that a replica runs, with its signed tags and note."""

    @cache
    def fetch(name: str) -> dict[int, Deployment]:
        try:
            signed = old_revisions.fetch_signed_revisions(fleet, name, fleet.hub.revisions(name))
            return {each.version: each for each, _ in signed if isinstance(each, Deployment)}
        except RequestError:  # a key may list replicas without being able to read revisions
            return {}

    def running(row: ReplicaRow) -> RunningRevision:
        return find_running(row, fetch(row.deployment)) or RunningRevision(number=0)

    return {
        "RUNNING": lambda row: str(running(row).number or ""),
        "TAG": lambda row: running(row).tags,
        "NOTE": lambda row: truncate(running(row).note, NOTE_COLUMN_WIDTH),
    }


def filter_by_labels(rows: Sequence[NodeRow], labels: LabelSelectors) -> Sequence[NodeRow]:
    """Return the devices that have all these labels."""
    if not labels:
        return rows
    pairs = [pair for selector in labels for pair in selector.items()]
    return device_rows.filter_by_labels(rows, pairs)


def _without_removed_sites(fleet: Fleet, rows: tuple[NodeRow, ...]) -> tuple[NodeRow, ...]:
    in_use = {each.site for each in rows if each.state != "revoked"}
    if all(each.site in in_use for each in rows):
        return rows
    removed = removed_sites(fleet.snapshot.documents("record/", warn=False)) - in_use
    return tuple(each for each in rows if each.site not in removed)


def _warn_if_stale(fleet: Fleet) -> None:
    if fleet.snapshot.hub_info().lacks_broker:
        terminal.print_message("warning: these states are stale: the hub cannot reach the broker")


def _warn_unverified(fleet: Fleet, rows: Sequence[NodeRow]) -> None:
    """Warn about devices that the hub lists but whose enrolment cannot be verified here.

    Enrolment records are fetched after the device list, so a device that joins meanwhile causes no
    warning.
    """
    if len(rows) > device_verification.SMALL_FLEET_MAX_DEVICES:
        fleet.snapshot.documents("revocation")
    to_verify = device_verification.devices_to_verify(rows, fleet.ledger)
    if to_verify is None:
        fleet.snapshot.documents(*DEVICE_DOCUMENT_PREFIXES)
    else:
        fleet.snapshot.documents(*device_verification.device_document_names(to_verify))
    for row in (each for each in rows if to_verify is None or each.id in to_verify):
        if row.state != "revoked" and row.id not in fleet.ledger.members:
            device = f"{row.name} ({row.id})"
            terminal.print_message(
                f"warning: device {device} did not join with a trusted join token"
            )


def _print_maintenance(fleet: Fleet) -> None:
    """Print the sites that are in maintenance, because their alerts are silenced."""
    windows = fleet.snapshot.documents("maintenance/").quiet(fleet.now())
    for line in maintenance.describe_maintenance_windows(windows):
        terminal.print_message(line)


def _warn_unknown(fleet: Fleet, deployment: str) -> None:
    """Print an error for an unknown deployment, but do not fail: it may be deployed soon."""
    try:
        fleet.hub.status(deployment)
    except RequestError as error:
        terminal.print_message(str(error))


def _select_workload(
    rows: Sequence[ReplicaRow], target: str, *, is_first: bool
) -> tuple[ReplicaRow, ...]:
    """Return the rows of the workload or replica ``target``.

    If there are none, a message is printed, but only for the first table of a watch (``is_first``).
    That is not an error.
    """
    selected = tuple(row for row in rows if target in {row.full_workload_name, row.slot})
    if is_first and not selected:
        known = join_truncated(dict.fromkeys(row.full_workload_name for row in rows))
        terminal.print_message(f"cannot find a replica of {target!r}; there are some of {known}")
    return selected


def _print_stopped(fleet: Fleet, name: str) -> None:
    """Print the stopped workloads of one deployment or of all, with the remedy."""
    ledger = fleet.snapshot.documents(f"deployment/{name}")
    for _, deployment in sorted(ledger.deployments.items()):
        stopped = overrides.stopped_workloads(deployment, ledger.fleet_order(deployment.name))
        if stopped and name in {"", deployment.name}:
            advice = f"run `edgectl start {deployment.name}` to resume"
            subject = ", ".join(f"{deployment.name}/{each}" for each in stopped)
            terminal.print_message(f"stopped: {subject} ({advice})")


def _deployment_rows(fleet: Fleet, rows: Iterable[DeploymentRow]) -> Sequence[dict[str, Any]]:
    """Return the deployments with the hub's health counts; unverified ones without content."""
    fleet.snapshot.refresh()  # with --watch, this runs after each change
    counts = {row.name: row for row in rows}
    listed = {
        name: _deployment_row(each, counts.get(name), fleet.ledger.fleet_order(name))
        for name, each in fleet.snapshot.deployments().items()
    }
    for name, row in counts.items():
        if unverified := fleet.snapshot.unverified_deployment(name):
            empty = replace(unverified, workloads=())
            listed[name] = {**_deployment_row(empty, row), "verified": False}
    return [listed[name] for name in sorted(listed)]


def _deployment_row(
    signed: Deployment, row: DeploymentRow | None, order: SiteStop | None = None
) -> dict[str, Any]:
    images = (image for workload in signed.workloads for image in workload.program_images)
    return {
        "name": signed.name,
        "version": signed.version,
        "issued_at": signed.issued_at,
        "workloads": [workload.name for workload in signed.workloads],
        "healthy": row.healthy if row else 0,
        "replicas": row.expected + row.unplaced if row else 0,
        "closed": row.closed if row else 0,
        "images": sorted({f"{image.reference}:{image.tag}".rstrip(":") for image in images}),
        "stopped": overrides.stopped_workloads(signed, order),
        "verified": True,
    }


def _format_health(row: dict[str, Any]) -> str:
    if row["verified"] and row["stopped"] == row["workloads"]:
        return "stopped"
    if row["closed"] and row["closed"] == row["replicas"]:
        return "closed"
    closed = f", {row['closed']} closed" if row["closed"] else ""
    return f"{row['healthy']}/{row['replicas'] - row['closed']}{closed}"


def _format_deployments(rows: Iterable[dict[str, Any]], *, is_wide: bool) -> str:
    titles = ("NAME", "REVISION", "HEALTHY", "SIGNED", "WORKLOADS")
    lines = (
        (
            row["name"],
            str(row["version"]),
            _format_health(row),
            tables.format_time(row["issued_at"]),
            ", ".join(f"{e} (stopped)" if e in row["stopped"] else e for e in row["workloads"])
            if row["verified"]
            else "(cannot be verified)",
            *([", ".join(row["images"])] if is_wide else ()),
        )
        for row in rows
    )
    return tables.format_table((*titles, *(("IMAGES",) if is_wide else ())), lines)
