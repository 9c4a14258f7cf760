"""`edgectl status`: the state of a fleet on one screen."""

import sys

import click

from edge.tools.ctl import health_rows
from edge.tools.ctl.fleet import overview, prefetch
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import GlobalOptions, global_options
from edge.tools.ctl.output import terminal
from edge.tools.ctl.output.exits import ExitCode

UNLIMITED_COLUMNS = 10_000


@click.command()
@global_options
def status(opts: GlobalOptions) -> int:
    """Show devices, deployments, rollouts and alerts on one screen.

    Problems come first, and long lists are cut short; -o json lists everything. The exit code is 1
    if anything needs attention.
    """
    prefetched = prefetch.take_listing("status", opts.context)
    with open_fleet(opts.context) as fleet:
        fleet.prefetch_hub_responses(prefetched=prefetched)
        rows = health_rows.collect_rows(fleet)
        series = []
        if any(w.alerts for each in rows.ledger.deployments.values() for w in each.workloads):
            series = list(fleet.hub.list_series({"state": "above,below,pending"}))
        summary = overview.summarise(rows, health_rows.fetch_alerts(fleet), series)
    columns = UNLIMITED_COLUMNS if opts.is_wide or not sys.stdout.isatty() else terminal.size()[0]
    opts.print_result(summary, overview.format_overview(summary, columns))
    return ExitCode.OK if summary.ok else ExitCode.FAILURE
