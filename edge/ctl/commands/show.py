"""`edgectl get` and `ps`: what there is, in a line each."""

import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

import click

from edge.api.deployments import DeploymentRow
from edge.api.nodes import NodeRow, ReplicaRow
from edge.ctl import listing
from edge.ctl.commands import maintenance
from edge.ctl.fleet import early, strangers
from edge.ctl.fleet.fleet import DEVICES, Fleet, open_fleet
from edge.ctl.listing import Listing
from edge.ctl.options import DEPLOYMENTS, SELECTOR, Chosen, shared
from edge.ctl.output import tables, terminal
from edge.documents import Deployment
from edge.errors import RequestError

LABELS = click.option(
    "-l",
    "--label",
    "labels",
    type=SELECTOR,
    multiple=True,
    help="Only devices with it, such as role=sensor; repeatable.",
)
Selectors = tuple[Mapping[str, str], ...]


@click.group()
def get() -> None:
    """List devices and deployments."""


@get.command()
@LABELS
@listing.WATCH
@shared
def nodes(chosen: Chosen, *, labels: Selectors, is_watched: bool) -> None:
    """List the devices, by name; says which of them nobody vouches for."""
    begun = early.begin_nodes(chosen.context)
    early.begin_nodes.cache_clear()  # a lab asks again and again in one process
    with open_fleet(chosen.context) as opened:
        opened.ask_ahead(begun=begun)
        opened.sync_trust()

        def ask(known: str, wait: float) -> tuple[Sequence[NodeRow] | None, str]:
            rows, etag = opened.hub.nodes_since(known, wait)
            if rows is not None and not known:
                _name_strangers(opened, rows)
                _name_quiet(opened)
            return (None if rows is None else labelled(rows, labels)), etag

        shown = Listing(
            ask=ask,
            data=lambda row: tables.picked(row, tables.NODE_FIELDS),
            table=lambda rows: tables.nodes(rows, time.time(), is_wide=chosen.is_wide),
            key=("name",),
        )
        listing.show(chosen, shown, is_watched=is_watched)


@get.command()
@listing.WATCH
@shared
def deployments(chosen: Chosen, *, is_watched: bool) -> None:
    """List what operators signed, by name, and how many replicas are healthy."""
    with open_fleet(chosen.context) as opened:

        def ask(known: str, wait: float) -> tuple[Sequence[dict[str, Any]] | None, str]:
            rows, etag = opened.hub.deployments_since(known, wait)
            return (None if rows is None else _signed(opened, rows)), etag

        shown = Listing(
            ask=ask,
            data=lambda row: row,
            table=lambda rows: _deployments(rows, is_wide=chosen.is_wide),
            key=("name",),
        )
        listing.show(chosen, shown, is_watched=is_watched)


@click.command()
@click.argument("deployment", default="", shell_complete=DEPLOYMENTS)
@LABELS
@listing.WATCH
@shared
def ps(chosen: Chosen, deployment: str, *, labels: Selectors, is_watched: bool) -> None:
    """List replicas, of one deployment or of all."""
    with open_fleet(chosen.context) as opened:

        def ask(known: str, wait: float) -> tuple[Sequence[ReplicaRow] | None, str]:
            rows, etag = opened.hub.replicas_since(deployment, known, wait)
            if deployment and not rows and not known:
                _name_unknown(opened, deployment)
            if rows and labels:
                nodes = {row.name for row in labelled(opened.hub.nodes(), labels)}
                rows = tuple(row for row in rows if row.node in nodes)
            return rows, etag

        shown = Listing(
            ask=ask,
            data=tables.replica,
            table=lambda rows: tables.replicas(
                rows, time.time(), is_wide=chosen.is_wide
            ),
            key=("deployment", "replica", "node", "revision"),
        )
        listing.show(chosen, shown, is_watched=is_watched)


def labelled(rows: Sequence[NodeRow], labels: Selectors) -> Sequence[NodeRow]:
    """Return the devices that have all these labels."""
    if not labels:
        return rows
    from edge.ctl.fleet import device_rows

    wanted = [pair for selector in labels for pair in selector.items()]
    return device_rows.labelled(rows, wanted)


def _name_strangers(opened: Fleet, rows: Sequence[NodeRow]) -> None:
    """Say whom only the hub takes for a member.

    The documents are asked for after the rows: who joins just now is in both.
    """
    if len(rows) > strangers.FEW:
        opened.fetch("revocation")
    doubted = strangers.doubted(rows, opened.ledger)
    opened.fetch(*(DEVICES if doubted is None else strangers.streams(doubted)))
    opened.warn()
    for row in (each for each in rows if doubted is None or each.id in doubted):
        if row.state != "revoked" and row.id not in opened.ledger.members:
            who = f"{row.name} ({row.id})"
            terminal.tell(f"edgectl: no token of this fleet leads to {who}")


def _name_quiet(opened: Fleet) -> None:
    """Say where somebody works: devices come and go there, and nobody is told."""
    opened.fetch("maintenance/")
    for each in maintenance.sentences(opened.ledger.quiet(opened.now())):
        terminal.tell(each)


def _name_unknown(opened: Fleet, deployment: str) -> None:
    """Say that there is no such deployment; a script may wait for it all the same."""
    try:
        opened.hub.status(deployment)
    except RequestError as error:
        terminal.tell(str(error))


def _signed(opened: Fleet, rows: Iterable[DeploymentRow]) -> Sequence[dict[str, Any]]:
    """Return what operators signed, with the hub's word on how it does."""
    opened.sync_trust()
    opened.fetch("deployment/")
    opened.warn()
    counts = {row.name: row for row in rows}
    found = sorted(opened.ledger.deployments.values(), key=lambda each: each.name)
    return [_line(each, counts.get(each.name)) for each in found]


def _line(signed: Deployment, row: DeploymentRow | None) -> dict[str, Any]:
    images = {
        f"{image.reference}:{image.tag}".rstrip(":")
        for each in signed.workloads
        for image in each.images
    }
    return {
        "name": signed.name,
        "version": signed.version,
        "issued_at": signed.issued_at,
        "workloads": [workload.name for workload in signed.workloads],
        "healthy": row.healthy if row else 0,
        "replicas": row.expected + row.unplaced if row else 0,
        "images": sorted(images),
    }


def _deployments(rows: Iterable[dict[str, Any]], *, is_wide: bool) -> str:
    titles = ("NAME", "VERSION", "HEALTHY", "SIGNED", "WORKLOADS")
    lines = (
        (
            row["name"],
            str(row["version"]),
            f"{row['healthy']}/{row['replicas']}",
            tables.moment(row["issued_at"]),
            ", ".join(row["workloads"]),
            *([", ".join(row["images"])] if is_wide else ()),
        )
        for row in rows
    )
    return tables.table((*titles, *(("IMAGES",) if is_wide else ())), lines)
