"""`edgectl alerts`: lists alerts with their age and suggested action."""

import time
from collections.abc import Iterable, Sequence

import click

from edge.api.alerts import ALERT_SUBJECTS_MAX, AlertRow
from edge.tools.ctl.commands.shared import listing
from edge.tools.ctl.commands.shared.listing import ListCommand
from edge.tools.ctl.fleet import sites
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import GlobalOptions, global_options, site_option
from edge.tools.ctl.output import tables, terminal

ALERT_JSON_FIELDS = (
    "id",
    "kind",
    "text",
    "advice",
    "began_at",
    "ended_at",
    "subjects",
    "count",
    "sites",
    "is_advisory",
    "duplicate_of",
)


@click.command()
@click.option("--all", "-a", "is_all", is_flag=True, help="Include resolved alerts.")
@site_option
@listing.WATCH_OPTION
@global_options
def alerts(opts: GlobalOptions, site: str, *, is_all: bool, is_watched: bool) -> None:
    """List active alerts, with their age and a suggested action."""
    with open_fleet(opts.context) as fleet:
        if site:
            sites.require_site(fleet.snapshot, site)

        def fetch(last_etag: str, wait: float) -> tuple[Sequence[AlertRow] | None, str]:
            reply, etag = fleet.hub.list_alerts_if_changed(last_etag, wait)
            if reply is None:
                return None, etag
            rows = (*reversed(reply.ended), *reply.active) if is_all else reply.active
            if site:
                rows = tuple(each for each in rows if _may_concern(each, site))
            if not rows and not last_etag:
                terminal.print_message("No active alerts.")
            return rows, etag

        view = ListCommand(
            fetch=fetch,
            data=lambda row: tables.pick_fields(row, ALERT_JSON_FIELDS),
            table=lambda rows: format_alerts(rows, time.time()) if rows or is_watched else "",
            key=("id",),
        )
        listing.show(opts, view, is_watched=is_watched)


def _may_concern(alert: AlertRow, site: str) -> bool:
    """Return whether an alert may concern a site: it names it, or its site list is truncated."""
    return site in alert.sites or len(alert.sites) >= ALERT_SUBJECTS_MAX


def format_alerts(rows: Iterable[AlertRow], now: float) -> str:
    """Format alerts as a table, with when they started and how long they lasted."""
    lines = (
        (
            row.kind,
            tables.format_age(row.began_at, now),
            f"after {tables.format_age(row.began_at, row.ended_at)}" if row.ended_at else "",
            row.text,
            row.advice,
        )
        for row in rows
        if not row.duplicate_of
    )
    return tables.format_table(("ALERT", "AGE", "RESOLVED", "SUMMARY", "ACTION"), lines)
