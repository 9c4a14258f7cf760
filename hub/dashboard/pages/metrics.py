"""The metrics section of deployment, site and device pages and of the wall display."""

import math
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.api.series import SeriesRow
from edge.telemetry.series import SeriesPoint
from edge.trust import Ledger
from edge.units import MINUTE
from hub.dashboard.model.devices import natural_sort_key
from hub.dashboard.pages.filters import PageFilters
from hub.dashboard.pages.rendering import render
from hub.dashboard.parts.chart_axes import RANGES, TimeAxis
from hub.dashboard.parts.charts import Chart, ChartSeries, draw_chart, format_value
from hub.dashboard.parts.times import TimeFormatter
from hub.keys import links

SERIES_PER_PAGE = 8
"""As many as there are line colours."""
SUGGESTIONS_MAX = 32
ALERTING_STATES = ("above", "below", "missing")
ROW_FIELDS = {"deployments": "deployment", "sites": "site", "nodes": "node", "site": "site"}
"""A page's URL section → the field of a series that must equal the page's name."""


class MetricsSelection(Struct, frozen=True, kw_only=True):
    """The series and the period that a URL selects."""

    path: str
    filters: PageFilters
    times: TimeAxis
    rows: tuple[SeriesRow, ...]
    matches: int
    total: int
    metrics: tuple[str, ...]
    """Suggestions for the search field."""
    node: str
    """The device whose own metrics are shown too."""
    expects_readings: bool
    site: str
    """Set for a site's share link, which sees only the points that were recorded there."""

    @property
    def csv_link(self) -> str:
        return f"{self.path}{links.CSV_SUFFIX}{self.filters.query_string()}"

    @property
    def skipped(self) -> int:
        return (self.filters.series_page - 1) * SERIES_PER_PAGE

    def link(self, **changes: object) -> str:
        """Return the section's URL with some filters changed."""
        query = replace(self.filters, **changes).query_string(self.filters.page)
        return f"{self.path}{query}#metrics"


def select_metrics(
    path: str, filters: PageFilters, rows: Sequence[SeriesRow], ledger: Ledger, now: float
) -> MetricsSelection:
    """Select one page of series, alerting ones first. The wall display has room for one chart."""
    section, _, name = path.removeprefix("/").partition("/")
    if name:
        rows = [each for each in rows if getattr(each, ROW_FIELDS[section]) == name]
    matches = search_series(rows, filters)
    page = max(1, min(filters.series_page, math.ceil(len(matches) / SERIES_PER_PAGE)))
    shown = matches[(page - 1) * SERIES_PER_PAGE :]
    if not name:
        shown = [each for each in shown if _chart_key(each) == _chart_key(shown[0])]
    newest = int((now // MINUTE + 1) * MINUTE)
    until = filters.until if filters.until < now - MINUTE else 0
    deployment = ledger.deployments.get(name) if section == "deployments" else None
    workloads = deployment.workloads if deployment else ()
    return MetricsSelection(
        path=path,
        filters=replace(filters, series_page=page, until=until),
        times=TimeAxis(RANGES[filters.range], until or newest),
        rows=tuple(shown[:SERIES_PER_PAGE]),
        matches=len(matches),
        total=len(rows),
        metrics=tuple(sorted({each.metric for each in rows})[:SUGGESTIONS_MAX]),
        node=name if section == "nodes" else "",
        expects_readings=any(each.telemetry or each.collect for each in workloads),
        site=name if section == "site" else "",
    )


def search_series(rows: Sequence[SeriesRow], filters: PageFilters) -> list[SeriesRow]:
    """Return the series that match the search field, alerting ones first."""
    terms = filters.series.lower().split()
    return sorted((each for each in rows if _matches(each, terms)), key=_sort_key)


def draw_series_charts(
    selection: MetricsSelection, points: Mapping[int, Sequence[SeriesPoint]], clock: TimeFormatter
) -> Iterator[Chart]:
    """Yield a chart for each metric of the selected series."""
    groups: dict[tuple[str, str], list[ChartSeries]] = {}
    for row in selection.rows:
        source = row.source.partition("/")[2]
        series = ChartSeries(
            name=row.sensor or source,
            source=source if row.sensor else "",
            points=points[row.id],
            gap=row.stale_after,
            value=None if row.state == "missing" else row.value,
            limits=row.limits,
            state=_describe_state(row, clock),
            is_alerting=row.state in ALERTING_STATES,
        )
        groups.setdefault(_chart_key(row), []).append(series)
    for (metric, deployment), group in groups.items():
        yield draw_chart(metric, deployment, group, selection.times)


def render_metrics(
    selection: MetricsSelection, charts: Sequence[Chart], clock: TimeFormatter, problem: str = ""
) -> str:
    """Render the section. ``problem`` explains why charts are missing."""
    values = {"page": selection, "charts": charts, "clock": clock, "problem": problem}
    return render("metrics.html", {**values, "ranges": RANGES}).page


def _matches(row: SeriesRow, terms: Sequence[str]) -> bool:
    return all(e in f"{row.source} {row.site} {row.sensor} {row.metric}".lower() for e in terms)


def _chart_key(row: SeriesRow) -> tuple[str, str]:
    return row.metric, row.deployment


def _sort_key(row: SeriesRow) -> tuple[object, ...]:
    name = natural_sort_key(f"{row.source} {row.sensor}")
    return (
        row.state not in ALERTING_STATES,
        row.limit is None,
        not row.limits,
        _chart_key(row),
        name,
    )


def _describe_state(row: SeriesRow, clock: TimeFormatter) -> str:
    states = []
    if row.state in {"above", "below"}:
        states.append(f"{row.state} {format_value(row.limit)} since {clock.minute_time(row.since)}")
    if row.value is None or row.state == "missing":
        states.append(f"no reading since {clock.minute_time(row.at)}")
    return ", ".join(states)
