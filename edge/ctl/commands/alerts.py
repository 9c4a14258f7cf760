"""`edgectl alerts`: what is wrong now, since when, and what to do about it."""

import time
from collections.abc import Iterable, Sequence

import click

from edge.api.alerts import AlertRow
from edge.ctl import listing
from edge.ctl.fleet.fleet import open_fleet
from edge.ctl.listing import Listing
from edge.ctl.options import Chosen, shared
from edge.ctl.output import tables, terminal

FIELDS = (
    "id",
    "kind",
    "text",
    "advice",
    "began_at",
    "ended_at",
    "subjects",
    "count",
    "sites",
)


@click.command()
@click.option("--all", "-a", "is_all", is_flag=True, help="Those that ended, too.")
@listing.WATCH
@shared
def alerts(chosen: Chosen, *, is_all: bool, is_watched: bool) -> None:
    """Show what is wrong now, since when, and what to do about it."""
    with open_fleet(chosen.context) as opened:

        def ask(known: str, wait: float) -> tuple[Sequence[AlertRow] | None, str]:
            found, etag = opened.hub.alerts_since(known, wait)
            if found is None:
                return None, etag
            rows = (*reversed(found.ended), *found.alerts) if is_all else found.alerts
            if not rows and not known:
                terminal.tell("nothing is wrong that the hub can see")
            return rows, etag

        shown = Listing(
            ask=ask,
            data=lambda row: tables.picked(row, FIELDS),
            table=lambda rows: table(rows, time.time()),
            key=("id",),
        )
        listing.show(chosen, shown, is_watched=is_watched)


def table(rows: Iterable[AlertRow], now: float) -> str:
    """Return alerts for people: how long ago they began, and for how long they were."""
    lines = (
        (
            row.kind,
            tables.age(row.began_at, now),
            f"after {tables.age(row.began_at, row.ended_at)}" if row.ended_at else "",
            row.text,
            row.advice,
        )
        for row in rows
    )
    return tables.table(("ALERT", "BEGAN", "ENDED", "WHAT IS SO", "WHAT TO DO"), lines)
