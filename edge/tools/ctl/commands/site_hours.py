"""`edgectl site hours`: shows and sets the opening hours of sites."""

from collections.abc import Iterator, Mapping

import click

from edge import names
from edge.documents import SiteRecord
from edge.model import Hours
from edge.rollout import opening_hours
from edge.tools.ctl.apply import site_changes
from edge.tools.ctl.fleet.fleet import open_fleet
from edge.tools.ctl.options import GlobalOptions, global_options
from edge.tools.ctl.output.exits import not_found
from edge.util.text_utils import join_truncated, names_by_reason


@click.command("hours")
@click.argument("pattern", metavar="SITE")
@click.option("--opens", metavar="CRON", help='When it opens, such as "0 7 * * mon-sat".')
@click.option("--lasts", metavar="DURATION", help="How long it stays open, such as 13h.")
@click.option("--zone", "timezone", metavar="ZONE", help="Also set the site's time zone.")
@click.option("--off", is_flag=True, help="Remove the hours, so that it is always open.")
@global_options
def manage_hours(opts: GlobalOptions, /, *, pattern: str, off: bool, **given: str | None) -> None:
    """Show or set the opening hours of SITE, which may be a pattern such as 'clinic-*'.

    A site that is switched off outside these hours is closed, and raises no alert. If it is still
    off 15 minutes after its opening, the alerts fire. The hours are in the site's time zone.
    """
    settings = {key: text for key, text in given.items() if text is not None}
    if off and settings:
        raise click.UsageError("--off cannot be combined with --opens, --lasts or --zone")
    if not all(text.strip() for text in settings.values()):
        raise click.UsageError("an option is empty; to remove the opening hours, use --off")
    if off:
        settings = {"opens": "", "lasts": ""}
    with open_fleet(opts.context) as fleet:
        sites = sorted(e for e in fleet.snapshot.sites() if names.matches_site([pattern], e))
        if not sites:
            raise not_found(f"cannot find site {pattern!r}; see `edgectl get sites`")
        if settings:
            site_changes.submit(fleet, site_changes.plan(fleet, dict.fromkeys(sites, settings)))
        records = fleet.snapshot.documents("record/").newest(SiteRecord)
        hours = {site: records[site].hours if site in records else None for site in sites}
        now = fleet.now()
    result = [_to_json(site, each, now) for site, each in hours.items()]
    opts.print_result(result, "\n".join(_format_lines(hours, now)))


def _to_json(site: str, hours: Hours | None, now: float) -> dict[str, object]:
    closure = opening_hours.find_closure(hours, now)
    return {
        "site": site,
        "hours": hours and {"opens": hours.opens, "lasts": hours.lasts, "zone": hours.zone},
        "opens_at": closure and closure.opens_at,
    }


def _format_lines(hours: Mapping[str, Hours | None], now: float) -> Iterator[str]:
    texts = ((site, _describe(each, now)) for site, each in hours.items())
    for text, sites in names_by_reason(texts).items():
        yield f"site {join_truncated(sites)}: {text}"


def _describe(hours: Hours | None, now: float) -> str:
    if hours is None:
        return "always open"
    closure = opening_hours.find_closure(hours, now)
    state = f"closed until {closure.until}" if closure else "open now"
    return f"{opening_hours.format_hours(hours)}; {state}"
