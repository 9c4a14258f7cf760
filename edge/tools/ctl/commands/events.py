"""`edgectl events`: lists the events of the hub and the devices."""

import time
from collections.abc import Iterator

import click

from edge.api.hub import Event
from edge.events.query import EventFilter, sort_chronologically
from edge.tools.ctl.commands.show import LABEL_OPTION, LabelSelectors
from edge.tools.ctl.fleet import device_rows, sites
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import AGE_PARAM, GlobalOptions, global_options, site_option
from edge.tools.ctl.output import tables, terminal
from edge.tools.ctl.waiting import loop


@click.command()
@click.option("--follow", "-f", is_flag=True, help="Stream new events until Ctrl-C.")
@click.option("--after", default="", metavar="ID", help="Only events after this event id.")
@click.option("--since", type=AGE_PARAM, help="Start at this age or time: 2h, 2027-01-31T14:00Z.")
@site_option
@LABEL_OPTION
@global_options
def events(  # noqa: PLR0913 - one parameter for each option
    opts: GlobalOptions,
    after: str,
    since: float | None,
    site: str,
    labels: LabelSelectors,
    *,
    follow: bool,
) -> None:
    """List the events of the hub and the devices, oldest first.

    With -o json, each event is printed on its own line.
    """
    with open_fleet(opts.context) as fleet:
        if site and (problem := sites.unknown_site_problem(fleet.snapshot, site)):
            terminal.print_message(f"warning: {problem}")  # a former site still has its history
        site = site or next((each["site"] for each in labels if "site" in each), "")
        query = EventFilter(site=site, since=time.time() - since if since else 0.0)
        nodes = _nodes(fleet, labels)
        if since and not after:
            after = "0"  # start at the oldest, or only the newest thousand are returned
        for batch in _batches(fleet, after, query, follow=follow):
            for event in sort_chronologically(batch):
                if nodes is not None and not nodes & {event.node, event.peer}:
                    continue
                line = tables.format_event(event, is_wide=opts.is_wide)
                terminal.print_data(opts.format_stream_item(event) if opts.is_json else line)


def _batches(
    fleet: Fleet, after: str, query: EventFilter, *, follow: bool
) -> Iterator[list[Event]]:
    """Yield all past events as one batch; with ``follow``, then yield new ones as they come."""
    backlog: list[Event] = []
    while batch := fleet.hub.events(after, about=_filters(query)).events:
        backlog += batch
        after = str(batch[-1].id)
    yield [each for each in backlog if query.matches(each)]

    def fetch() -> tuple[Event, ...]:
        # Without a cursor, the hub returns the newest events at once, even if there are none.
        wait = loop.LONG_POLL_SECONDS if after else 0.0
        return fleet.hub.events(after, wait, _filters(query)).events

    poller = loop.periodic(fetch)
    while follow:
        started = time.monotonic()
        if new := poller.poll():
            after = str(new[-1].id)
            yield [each for each in new if query.matches(each)]
        else:
            poller.pause(loop.POLL_INTERVAL - (time.monotonic() - started))


def _filters(query: EventFilter) -> dict[str, str]:
    since = str(int(query.since)) if query.since else ""
    params = {"site": query.site, "since": since}
    return {key: value for key, value in params.items() if value}


def _nodes(fleet: Fleet, labels: LabelSelectors) -> frozenset[str] | None:
    """Return the devices with these labels, or None if there is no label other than ``site``."""
    pairs = [pair for each in labels for pair in each.items()]
    if all(key == "site" for key, _ in pairs):
        return None
    rows = device_rows.filter_by_labels(fleet.snapshot.nodes(), pairs)
    return frozenset(row.name for row in rows)
