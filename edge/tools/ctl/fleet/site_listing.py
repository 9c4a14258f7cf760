"""Loads the summaries of sites, and formats them as a table or as CSV."""

from collections.abc import Collection, Sequence

from edge.health.site_summaries import SiteSummary, summarise_sites
from edge.status.site_settings import SETTING_KEYS, STATUS_PREFIX, VALUE_PREFIX
from edge.tools.ctl.fleet.fleet import Fleet
from edge.tools.ctl.output import tables
from edge.trust.sites import select_in_scope
from edge.util import csv_text

STATUS_COLUMNS = ("state", "devices", "revisions", "holds", "last_backup")


def load_summaries(fleet: Fleet, names: Collection[str] | None = None) -> list[SiteSummary]:
    """Return these sites, by default all, without those outside the operator's scope."""
    snapshot = fleet.snapshot
    existing = snapshot.sites()
    ledger = snapshot.documents("site/", "network/", "deployment/")
    visible = select_in_scope(ledger, fleet.operator_public_key, names or existing)
    return summarise_sites(ledger, visible, snapshot.nodes(), snapshot.replicas())


def format_last_backup(site: SiteSummary, now: float) -> str:
    if site.last_backup_at is None:
        return ""
    return f"{tables.format_age(site.last_backup_at, now)} ago" if site.last_backup_at else "never"


def format_table(sites: Sequence[SiteSummary], now: float, *, is_wide: bool) -> str:
    titles = ("NAME", "STATE", "DEVICES", "REVISIONS", "HOLDS", "LAST BACKUP", "TIME ZONE")
    more = ("OPENS", "LASTS", "ADDRESS", "DNS", "FAILURE TIMEOUT", "VALUES") if is_wide else ()
    lines = []
    for site in sites:
        cells = (
            site.name,
            site.state,
            f"{site.online}/{len(site.devices)}",
            site.format_revisions(),
            site.format_holds(),
            format_last_backup(site, now),
            *(site.settings.get(key, "") for key in SETTING_KEYS),
            tables.format_labels(site.values),
        )
        lines.append(cells[: len(titles) + len(more)])
    return tables.format_table((*titles, *more), lines)


def format_csv(sites: Sequence[SiteSummary]) -> str:
    """Return a sheet that `edgectl site import` reads."""
    keys = sorted({key for each in sites for key in each.values})
    header = ["site", *SETTING_KEYS, *(VALUE_PREFIX + key for key in keys)]
    header += (STATUS_PREFIX + name for name in STATUS_COLUMNS)
    lines = (
        [
            site.name,
            *(site.settings.get(key, "") for key in SETTING_KEYS),
            *(site.values.get(key, "") for key in keys),
            site.state,
            ", ".join(site.devices),
            site.format_revisions(),
            site.format_holds(),
            _format_backup_time(site.last_backup_at),
        ]
        for site in sites
    )
    return csv_text.format_csv((header, *lines))


def _format_backup_time(at: float | None) -> str:
    if at is None:
        return ""
    return f"{tables.format_time(at).replace(' ', 'T')}Z" if at else "never"
