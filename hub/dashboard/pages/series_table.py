"""The Metrics page's table of current values, and the link to it on a deployment's page."""

import math
from collections.abc import Callable, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.series import SeriesRow
from edge.telemetry.metric_units import is_counter, unit_of
from edge.trust import Ledger
from hub.dashboard.model.badges import Badge
from hub.dashboard.pages.filters import PAGE_SIZE, PageFilters
from hub.dashboard.pages.rendering import render
from hub.dashboard.parts import series
from hub.dashboard.parts.charts import format_exact_value, format_value
from hub.dashboard.parts.times import TimeFormatter
from hub.keys.links import CHARTS_PATH

TABLE_PATH = "/series"
COLUMNS = ("site", "sensor", "metric", "value", "state", "updated")


class TableRow(Struct, frozen=True, kw_only=True):
    """A series with its newest value."""

    site: str
    sensor: str
    source: str
    """Set if the other names do not identify the series."""
    metric: str
    value: str
    is_stale: bool
    badge: Badge
    state: str
    age: str
    site_link: str
    chart_link: str


class TableColumn(Struct, frozen=True, kw_only=True):
    """A column heading of the series table, with its sort link."""

    name: str
    order: str
    """The value of ``aria-sort``, or "" if the table is sorted by another column."""
    link: str


class SeriesCounts(Struct, frozen=True, kw_only=True):
    """The numbers of series, their sites, and the alerting and stale series in a selection."""

    series: int
    sites: int
    alerting: int
    stale: int

    @property
    def text(self) -> str:
        return f"{self.series:,} series at {self.sites:,} site{'' if self.sites == 1 else 's'}"


class SeriesTable(Struct, frozen=True, kw_only=True):
    """One page of the Metrics page's table of series."""

    filters: PageFilters
    columns: Sequence[TableColumn]
    rows: Sequence[TableRow]
    counts: SeriesCounts
    """Of all matches, on any page."""
    has_series: bool

    @property
    def charts_link(self) -> str:
        return CHARTS_PATH + replace(self.filters.on_first_page(), sort="").query_string()


def build_table(
    rows: Sequence[SeriesRow],
    filters: PageFilters,
    clock: TimeFormatter,
    newest_value: Callable[[SeriesRow], float | None],
) -> SeriesTable:
    """Build one page of the table of series. ``newest_value`` also returns stale values."""
    matches = series.sort_by_column(filters.select_series(rows), filters.sort)
    filters = replace(filters, page=max(1, min(filters.page, math.ceil(len(matches) / PAGE_SIZE))))
    shown = filters.page_slice(matches)
    sources = series.source_labels(shown, matches)
    return SeriesTable(
        filters=filters,
        columns=[_build_column(each, filters) for each in COLUMNS],
        rows=[_build_row(each, sources[each.id], newest_value(each), clock) for each in shown],
        counts=count_series(matches),
        has_series=bool(rows),
    )


def count_series(rows: Sequence[SeriesRow]) -> SeriesCounts:
    return SeriesCounts(
        series=len(rows),
        sites=len({each.site for each in rows}),
        alerting=sum(map(series.is_alerting, rows)),
        stale=sum(map(series.is_stale, rows)),
    )


def render_table(table: SeriesTable) -> str:
    values = {"page": table, "filters": table.filters, "path": TABLE_PATH}
    return render("series_table.html", values).page


def render_deployment_summary(name: str, rows: Sequence[SeriesRow], ledger: Ledger) -> str:
    """Render the section of a deployment's page that links to its series."""
    filters = PageFilters(exact=(("deployment", name),))
    counts = count_series(filters.select_series(rows))
    deployment = ledger.deployments.get(name)
    workloads = deployment.workloads if deployment else ()
    is_shown = bool(counts.series) or any(each.telemetry or each.collect for each in workloads)
    values = {"page": counts, "filters": filters, "is_shown": is_shown}
    return render("series_summary.html", values).page


def _build_column(name: str, filters: PageFilters) -> TableColumn:
    ascending = "" if name == "state" else name
    order = {ascending: "ascending", f"-{name}": "descending"}.get(filters.sort, "")
    wanted = f"-{name}" if order == "ascending" else ascending
    link = TABLE_PATH + replace(filters, sort=wanted).query_string()
    return TableColumn(name=name, order=order, link=link)


def _build_row(row: SeriesRow, source: str, value: float | None, clock: TimeFormatter) -> TableRow:
    exact = {
        "deployment": row.deployment,
        "site": row.site,
        "node": row.node if source else "",
        "metric": row.metric,
        "sensor": row.sensor,
    }
    wanted = tuple((field, text) for field, text in exact.items() if text)
    format_number = format_exact_value if is_counter(row.metric) else format_value
    return TableRow(
        site=row.site,
        sensor=row.sensor,
        source=source,
        metric=row.metric,
        value=format_number(value, unit_of(row.metric)),
        is_stale=series.is_stale(row),
        badge=series.STATE_BADGES[row.state],
        state=_describe_state(row, clock),
        age=clock.age(row.at + row.window),
        site_link=CHARTS_PATH + PageFilters(exact=(("site", row.site),)).query_string(),
        chart_link=CHARTS_PATH + PageFilters(exact=wanted).query_string(),
    )


def _describe_state(row: SeriesRow, clock: TimeFormatter) -> str:
    if row.state == "pending":
        return f"{series.describe_excursion(row)}, no alert yet"
    if row.state in {"above", "below"}:
        text = f"{series.describe_excursion(row)} for {clock.age(row.since)}"
        return f"{text}, stale" if series.is_stale(row) else text
    return row.state
