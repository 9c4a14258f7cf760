"""The charts of the Metrics page, of site and device pages, and of the wall display."""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.api.series import DEFAULT_ZONE, Period, SeriesRow, TotalRow
from edge.rollout.windows import load_zone
from edge.telemetry.metric_units import is_counter, unit_of
from edge.telemetry.series import SeriesPoint
from edge.util.units import DAY, HOUR, MINUTE
from hub.dashboard.pages.filters import SERIES_STATE_LABELS, PageFilters
from hub.dashboard.pages.rendering import render
from hub.dashboard.pages.series_table import TABLE_PATH
from hub.dashboard.parts import series
from hub.dashboard.parts.bar_charts import BarPlot, draw_bars
from hub.dashboard.parts.chart_axes import COUNTER_RANGE, DEFAULT_RANGE, RANGES, TimeAxis
from hub.dashboard.parts.charts import Chart, ChartSeries, draw_chart
from hub.dashboard.parts.times import TimeFormatter
from hub.dashboard.parts.update_marks import UpdateLog
from hub.keys import links
from hub.keys.links import CHARTS_PATH
from hub.readings import time_zones

SERIES_PER_CHART = 8
"""As many as there are line colours."""
CHARTS_PER_PAGE_MAX = 12
SERIES_PER_PAGE_MAX = 32
"""Limits a page's queries and size. Further charts go to the next page."""
CSV_TOTALS_MAX = 100_000
"""Enough for 400 days of 250 counters."""
SUGGESTIONS_MAX = 32
AGE_SHOWN_FROM = 2 * MINUTE
ROW_FIELDS = {"sites": "site", "nodes": "node", "site": "site"}
"""A page's URL section → the field of a series that must equal the page's name."""


class ChartSelection(Struct, frozen=True, kw_only=True):
    """The series that one chart shows: one page of those of a metric."""

    deployment: str
    metric: str
    rows: tuple[SeriesRow, ...]
    sources: tuple[str, ...]
    """For each row; see `series.source_labels`."""
    zones: tuple[str, ...]
    """For each row, its site's time zone."""
    page: int
    matches: int

    @property
    def key(self) -> str:
        return f"{self.deployment}/{self.metric}"

    @property
    def skipped(self) -> int:
        return (self.page - 1) * SERIES_PER_CHART


class MetricsSelection(Struct, frozen=True, kw_only=True):
    """The charts and the period that a URL selects."""

    path: str
    filters: PageFilters
    times: TimeAxis
    charts: tuple[ChartSelection, ...]
    skipped_charts: int
    chart_count: int
    total: int
    """The number of series before the filters."""
    has_counters: bool
    metrics: tuple[str, ...]
    """Suggestions for the search field."""
    zone: str
    """The time zone that all matching series share, or "" for the hub's."""
    node: str
    """The device whose own metrics are shown too."""
    site: str
    """Set for a site's dashboard link, which sees only the points that were recorded there."""
    shows_notes: bool = False
    """Whether the viewer is an operator, who may see the notes of revisions."""

    @property
    def per(self) -> Period:
        return "day" if self.times.range.length > DAY else "hour"

    @property
    def bar_times(self) -> TimeAxis:
        """Return the time axis of the counters' bar charts, which spans at least a day."""
        if self.per == "hour":
            return TimeAxis(replace(RANGES[DEFAULT_RANGE], step=int(HOUR)), self.times.until)
        return TimeAxis(replace(self.times.range, step=int(DAY)), self.times.until)

    @property
    def ranges(self) -> Sequence[str]:
        is_useful = self.has_counters or self.filters.range == COUNTER_RANGE
        return [each for each in RANGES if each != COUNTER_RANGE or is_useful]

    @property
    def csv_link(self) -> str:
        if self.site:
            return f"{self.path}{links.CSV_SUFFIX}{self.filters.query_string()}"
        exact = dict((*self.filters.exact, *_page_scope(self.path)))
        query = replace(self.filters, exact=tuple(exact.items())).query_string()
        return f"{CHARTS_PATH}{links.CSV_SUFFIX}{query}"

    def fits_csv(self, counters: int) -> bool:
        span = self.bar_times.range
        return counters * span.length / span.step <= CSV_TOTALS_MAX

    def totals_link(self, chart: ChartSelection) -> str:
        path = self.path if self.site else CHARTS_PATH
        return f"{path}{links.TOTALS_CSV_SUFFIX}{self._chart_filters(chart).query_string()}"

    def table_link(self, chart: ChartSelection) -> str:
        return TABLE_PATH + self._chart_filters(chart).query_string()

    def link(self, **changes: object) -> str:
        """Return the section's URL with some filters changed."""
        query = replace(self.filters, **changes).query_string(self.filters.page)
        return f"{self.path}{query}{'' if self.path == CHARTS_PATH else '#metrics'}"

    def series_link(self, chart: ChartSelection, page: int, number: int) -> str:
        """Return the URL that shows page ``page`` of a chart's series.

        ``number`` is the chart's position on the web page; the URL scrolls to it.
        """
        link = self.link(chart=chart.key, series_page=page)
        return f"{link.partition('#')[0]}#chart-{number}"

    def _chart_filters(self, chart: ChartSelection) -> PageFilters:
        exact = dict((*self.filters.exact, *_page_scope(self.path)))
        exact |= {"deployment": chart.deployment, "metric": chart.metric}
        return replace(self.filters.on_first_page(), exact=tuple(exact.items()))


class Figure(Struct, frozen=True, kw_only=True):
    """A metric's chart: lines, or bars for a counter."""

    selection: ChartSelection
    unit: str
    lines: Chart | None = None
    bars: Sequence[BarPlot] = ()


def select_metrics(
    path: str,
    filters: PageFilters,
    rows: Sequence[SeriesRow],
    zone_of: Callable[[str], str],
    now: float,
) -> MetricsSelection:
    """Choose which charts the web page at ``path`` shows, and which series each chart draws.

    There is one chart for each metric in ``rows`` that passes the filters. Both the charts and the
    series within a chart are paginated, and those with alerts come first. ``zone_of`` returns a
    site's time zone.
    """
    scope = dict(_page_scope(path))
    rows = series.filter_series(rows, scope.items())
    matches = filters.select_series(rows)
    groups = _group_by_metric(matches)
    pages = _split_into_pages(groups, 1 if path == "/wall" else CHARTS_PER_PAGE_MAX)
    page = max(1, min(filters.chart_page, len(pages)))
    zones = {zone_of(site) for site in {each.site for each in matches}}
    until = filters.until if filters.until < now - MINUTE else 0
    return MetricsSelection(
        path=path,
        filters=replace(filters, chart_page=page, until=until),
        times=TimeAxis(RANGES[filters.range], until or int((now // MINUTE + 1) * MINUTE)),
        charts=tuple(_select_chart(each, filters, zone_of) for each in pages[page - 1]),
        skipped_charts=sum(map(len, pages[: page - 1])),
        chart_count=len(groups),
        total=len(rows),
        has_counters=any(is_counter(each[0].metric) for each in groups),
        metrics=tuple(sorted({each.metric for each in rows})[:SUGGESTIONS_MAX]),
        zone=zones.pop() if len(zones) == 1 and DEFAULT_ZONE not in zones else "",
        node=scope.get("node", ""),
        site=scope["site"] if path.startswith(links.site_page_path("")) else "",
    )


def in_zone(clock: TimeFormatter, zone: str) -> TimeFormatter:
    """Return a time formatter for a site's time zone, or for the hub's if the site has none."""
    loaded = load_zone(zone) if zone not in {"", DEFAULT_ZONE} else None
    return replace(clock, zone=loaded or clock.zone)


def draw_figures(
    selection: MetricsSelection,
    points: Mapping[int, Sequence[SeriesPoint]],
    totals: Mapping[int, Sequence[TotalRow]],
    clock: TimeFormatter,
    updates: UpdateLog,
) -> Iterator[Figure]:
    """Yield the selected charts, given the totals of counters and the points of other series."""
    for chart in selection.charts:
        unit = unit_of(chart.metric)
        if not is_counter(chart.metric):
            pairs = zip(chart.rows, chart.sources, strict=True)
            drawn = [_chart_series(row, source, points[row.id], clock) for row, source in pairs]
            lines = draw_chart(chart.metric, chart.deployment, drawn, selection.times)
            own = updates.select({each.site for each in chart.rows}, chart.deployment)
            lines = replace(lines, marks=own.draw(selection.times, clock))
            yield Figure(selection=chart, unit=unit, lines=lines)
            continue
        bars = []
        highest = max((e.value or 0.0 for row in chart.rows for e in totals[row.id]), default=0.0)
        for row, zone, source in zip(chart.rows, chart.zones, chart.sources, strict=True):
            calendar = time_zones.load_calendar(selection.per, zone)
            local = replace(clock, zone=calendar.zone)
            counter = _chart_series(row, source, (), local)
            plot = draw_bars(
                counter, totals[row.id], calendar, selection.bar_times, clock.now, highest=highest
            )
            own = updates.select({row.site}, chart.deployment)
            bars.append(replace(plot, marks=own.draw(plot.times, local)))
        yield Figure(selection=chart, unit=unit, bars=bars)


def render_metrics(
    selection: MetricsSelection,
    figures: Sequence[Figure],
    device_charts: Sequence[Chart],
    clock: TimeFormatter,
    problem: str = "",
) -> str:
    """Render the section. ``problem`` explains why charts are missing."""
    values = {
        "page": selection,
        "figures": figures,
        "charts": device_charts,
        "clock": clock,
        "offsets": msgspec.json.encode(list(selection.times.utc_offsets(clock))).decode(),
        "kinds": SERIES_STATE_LABELS,
        "problem": problem,
    }
    return render("metrics.html", values).page


def _page_scope(path: str) -> tuple[tuple[str, str], ...]:
    section, _, name = path.removeprefix("/").partition("/")
    return ((ROW_FIELDS[section], name),) if name else ()


def _group_by_metric(rows: Sequence[SeriesRow]) -> list[list[SeriesRow]]:
    groups: dict[tuple[str, str], list[SeriesRow]] = {}
    for row in sorted(series.sort_by_name(rows), key=_urgency):
        groups.setdefault((row.metric, row.deployment), []).append(row)
    return [groups[key] for key in sorted(groups, key=lambda key: (_urgency(groups[key][0]), key))]


def _urgency(row: SeriesRow) -> tuple[bool, ...]:
    return not series.is_alerting(row), row.limit is None, not row.limits


def _split_into_pages(
    groups: Sequence[list[SeriesRow]], charts_max: int
) -> list[list[list[SeriesRow]]]:
    pages: list[list[list[SeriesRow]]] = [[]]
    drawn = 0
    for group in groups:
        size = min(len(group), SERIES_PER_CHART)
        if len(pages[-1]) == charts_max or drawn + size > SERIES_PER_PAGE_MAX:
            pages.append([])
            drawn = 0
        pages[-1].append(group)
        drawn += size
    return pages


def _select_chart(
    group: Sequence[SeriesRow], filters: PageFilters, zone_of: Callable[[str], str]
) -> ChartSelection:
    first = group[0]
    is_paged = filters.chart in {"", f"{first.deployment}/{first.metric}"}
    page = min(filters.series_page if is_paged else 1, math.ceil(len(group) / SERIES_PER_CHART))
    rows = tuple(group[(page - 1) * SERIES_PER_CHART : page * SERIES_PER_CHART])
    sources = series.source_labels(rows, group)
    return ChartSelection(
        deployment=first.deployment,
        metric=first.metric,
        rows=rows,
        sources=tuple(sources[each.id].partition("/")[2] for each in rows),
        zones=tuple(zone_of(each.site) for each in rows),
        page=page,
        matches=len(group),
    )


def _chart_series(
    row: SeriesRow, source: str, points: Sequence[SeriesPoint], clock: TimeFormatter
) -> ChartSeries:
    states = []
    if row.state in {"above", "below"}:
        states.append(f"{series.describe_excursion(row)} since {clock.minute_time(row.since)}")
    if row.state == "pending":
        states.append(f"{series.describe_excursion(row)}, no alert yet")
    read_at = row.at + row.window
    has_age = not series.is_stale(row) and clock.now - read_at >= AGE_SHOWN_FROM
    if series.is_stale(row):
        states.append(f"no reading since {clock.minute_time(row.at)}")
    return ChartSeries(
        site=row.site,
        name=row.sensor,
        source=source,
        unit=unit_of(row.metric),
        points=points,
        gap=row.stale_after,
        value=series.current_value(row),
        limits=row.limits,
        state=", ".join(states),
        badge=series.STATE_BADGES[row.state],
        age=clock.age(read_at) if has_age else "",
    )
