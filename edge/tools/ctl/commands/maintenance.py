"""`edgectl maintenance`: silences a site's alerts during planned work."""

from collections.abc import Mapping

import click

from edge.documents import Maintenance
from edge.tools.ctl.fleet.fleet import Fleet, open_fleet
from edge.tools.ctl.options import LIFETIME_PARAM, NAME_PARAM, GlobalOptions, global_options
from edge.tools.ctl.output import tables
lazy from edge.tools.ctl.fleet import sites


@click.command()
@click.argument("site_name", metavar="[SITE", type=NAME_PARAM, required=False)
@click.argument("duration", metavar="2h]", type=LIFETIME_PARAM, required=False)
@click.option("--end", "is_ended", is_flag=True, help="End the maintenance now.")
@global_options
def maintenance(
    opts: GlobalOptions, site_name: str | None, duration: float | None, *, is_ended: bool
) -> None:
    """Silence new alerts at SITE for a while; without SITE, list silenced sites.

    When the time is up, any problems that remain raise their alerts.
    """
    if site_name is not None and (duration is None) is not is_ended:
        raise click.UsageError("give a duration, such as 2h, or --end")
    if site_name is None and is_ended:
        raise click.UsageError("--end needs a site")
    with open_fleet(opts.context) as fleet:
        ledger = fleet.snapshot.documents("maintenance/")
        if site_name is not None:
            _sign(fleet, site_name, duration or 0.0)
        windows = ledger.quiet(fleet.now())
    rows = [{"site": site, "until": until} for site, until in windows.items()]
    text = "\n".join(describe_maintenance_windows(windows))
    opts.print_result(rows, text or "no site is in maintenance")


def describe_maintenance_windows(windows: Mapping[str, float]) -> tuple[str, ...]:
    """Return a message for each site that is in maintenance."""
    return tuple(
        f"site {site}: maintenance until {tables.format_time(until)} UTC, alerts silenced"
        for site, until in sorted(windows.items())
    )


def _sign(fleet: Fleet, site: str, duration: float) -> None:
    sites.require_site(fleet.snapshot, site)
    now = fleet.now()
    document = Maintenance(
        fleet=fleet.context.fleet,
        site=site,
        version=fleet.store.next_document_version(f"maintenance/{site}"),
        until=now + duration,
        issued_at=now,
        scope=fleet.local_operator.scope.name,
    )
    fleet.submit(document)
