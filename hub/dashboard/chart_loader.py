"""Loads a page's application metrics, and caches its charts for up to a minute.

They are not pushed with the page's live updates, because they depend on the viewer, and because a
slow query must not delay those updates. The browser polls for them.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import cache, partial
from http import HTTPStatus

from msgspec.structs import replace

from edge.api.series import SeriesRow, TotalRow
from edge.errors import RequestError, StoreError
from edge.events.details import UPDATE_EVENT
from edge.events.query import EventFilter
from edge.status.running_revisions import find_note
from edge.telemetry import export
from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.util.csv_text import format_csv
from edge.util.units import MINUTE
from hub.api.permissions import may_read_series
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.redaction import GUEST_QUERY_SUFFIX
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.readings import reachability, site_history
from hub.readings.records import StoredSeries
from hub.store.database import STORED_EVENTS_MAX
lazy from hub.dashboard.pages import filters, metrics, series_table
lazy from hub.dashboard.pages.metrics import MetricsSelection
lazy from hub.dashboard.parts.device_charts import draw_device_charts
lazy from hub.dashboard.parts.series import sort_by_name
lazy from hub.dashboard.parts.times import TimeFormatter
lazy from hub.dashboard.parts.update_marks import UpdateLog

CACHED_SECTIONS_MAX = 16
CSV_POINTS_MAX = 500_000
"""`edgectl dashboard` holds a whole download in memory."""
CSV_POINTS_PER_QUERY = 5000
"""Keeps each query short, because commits wait for it."""
UNREACHABLE_STATES = frozenset({"closed", "dead", "offline", "relayed"})
"""A device in one of these states cannot send its readings."""
LOAD_TIMEOUT = 10.0
"""Seconds after which a page is served without its charts."""


class ChartLoader:
    """Renders metrics sections one at a time, so that viewers cannot crowd out the commits."""

    def __init__(self, writer: StateWriter) -> None:
        self._writer = writer
        self._lock = asyncio.Lock()
        self._sections: dict[tuple[MetricsSelection, float], str] = {}

    def fleet_rows(
        self, snapshot: DashboardSnapshot, operator: str, patterns: Sequence[str]
    ) -> list[SeriesRow]:
        """Return the series that an operator may see, limited to a link's ``patterns``."""
        may_read = cache(partial(may_read_series, operator, ledger=self._writer.state.ledger))
        is_shared = cache(partial(links.matches_series, patterns))
        rows = self._rows(snapshot)
        return [e for e in rows if may_read(e.source, e.node) and is_shared(e.deployment, e.metric)]

    def site_rows(
        self, site: str, snapshot: DashboardSnapshot, series: Sequence[str]
    ) -> list[SeriesRow]:
        """Return the series that a site's dashboard link may see."""
        rows = []
        for row in self._rows(snapshot):
            since = self._readable_since(row) if row.site == site else None
            if since is not None and links.matches_series(series, row.deployment, row.metric):
                rows.append(replace(row, since=row.since and max(row.since, since)))
        return rows

    def _rows(self, snapshot: DashboardSnapshot) -> list[SeriesRow]:
        """Return all series. One whose readings cannot reach the hub has no current value."""
        rows = self._writer.series.rows(snapshot.rollouts.fleet, self._writer.clock())
        lost = {e.name for e in snapshot.devices.values() if e.state in UNREACHABLE_STATES}
        has_broker = not (snapshot.lacks_broker or snapshot.recovering)
        return reachability.mark_unreachable(rows, lost, has_broker=has_broker)

    def select(self, path: str, query: str, rows: Sequence[SeriesRow]) -> MetricsSelection:
        page_filters = filters.parse_page_filters(query)
        zone_of = self._writer.series.zone
        return metrics.select_metrics(path, page_filters, rows, zone_of, self._writer.clock())

    async def load(
        self, path: str, query: str, snapshot: DashboardSnapshot, rows: Sequence[SeriesRow]
    ) -> str:
        """Return the HTML of a page's metrics section, given the series that the viewer may see."""
        clock = TimeFormatter(now=self._writer.clock(), zone=snapshot.extras.zone)
        if path == series_table.TABLE_PATH:
            page_filters = filters.parse_page_filters(query)
            table = series_table.build_table(rows, page_filters, clock, self._newest_value)
            return series_table.render_table(table)
        if path.startswith("/deployments/"):
            name = path.removeprefix("/deployments/")
            return series_table.render_deployment_summary(name, rows, self._writer.state.ledger)
        selection = self.select(path, query, rows)
        is_operator = GUEST_QUERY_SUFFIX not in query and not selection.site
        selection = replace(selection, shows_notes=is_operator)
        return await self._load_charts(selection, metrics.in_zone(clock, selection.zone))

    def export_points(self, path: str, query: str, rows: Sequence[SeriesRow]) -> AsyncIterator[str]:
        """Return, as CSV, the points of all series that a query selects."""
        selection = self.select(path, query, rows)
        matches = sort_by_name(selection.filters.select_series(rows))
        seconds = min(selection.times.range.length, self._writer.series.retention)
        if not selection.site and sum(seconds / each.window for each in matches) > CSV_POINTS_MAX:
            problem = (
                f"the file could have more than {CSV_POINTS_MAX} rows; "
                "choose fewer series or a shorter range, or use `edgectl metrics export`"
            )
            raise RequestError(HTTPStatus.BAD_REQUEST, "too-large", problem)
        return self._format_points(matches, selection)

    async def _format_points(
        self, rows: Sequence[SeriesRow], selection: MetricsSelection
    ) -> AsyncIterator[str]:
        """Yield the series' points as CSV. A database error aborts the download visibly."""
        until = selection.times.until
        limit = CSV_POINTS_PER_QUERY
        yield format_csv([export.CSV_COLUMNS])
        for row in rows:
            read = partial(self._writer.series.points, row.id, until=until, limit=limit)
            since = selection.times.since
            while since < until:
                async with self._lock:
                    points = await (
                        self._read_own(row, since, read) if selection.site else read(since)
                    )
                yield format_csv(export.point_record(row, e).values() for e in points)
                since = until if len(points) < limit else points[-1].at + 1

    def export_totals(self, path: str, query: str, rows: Sequence[SeriesRow]) -> AsyncIterator[str]:
        """Return, as CSV, the hourly or daily totals of all counters that a query selects."""
        selection = self.select(path, query, rows)
        counters = selection.filters.select_series(e for e in rows if is_counter(e.metric))
        if not selection.fits_csv(len(counters)):
            problem = (
                f"the file would have more than {metrics.CSV_TOTALS_MAX} rows; "
                "choose fewer series or a shorter range"
            )
            raise RequestError(HTTPStatus.BAD_REQUEST, "too-large", problem)
        return self._format_totals(sort_by_name(counters), selection)

    async def _format_totals(
        self, rows: Sequence[SeriesRow], selection: MetricsSelection
    ) -> AsyncIterator[str]:
        """Yield counters' totals as CSV. A database error aborts the download visibly."""
        yield format_csv([export.TOTAL_COLUMNS])
        for row in rows:
            async with self._lock:
                totals = await self._read_totals(row, selection)
            yield format_csv(export.total_record(row, each).values() for each in totals)

    async def _read_totals(self, row: SeriesRow, selection: MetricsSelection) -> list[TotalRow]:
        times = selection.bar_times
        since = max(times.since, 1)  # 0 would start at the first reading
        read = partial(self._writer.series.totals, row.id, selection.per, until=times.until)
        return await (self._read_own(row, since, read) if selection.site else read(since))

    async def _read_points(self, row: SeriesRow, selection: MetricsSelection) -> list[SeriesPoint]:
        times = selection.times
        step = times.range.step
        since = times.since - times.since % max(step, int(row.window))
        read = partial(self._writer.series.points, row.id, until=times.until, step=step)
        return await (self._read_own(row, since, read) if selection.site else read(since))

    async def _read_own[ItemT](
        self, row: SeriesRow, since: int, read: Callable[[int], Awaitable[list[ItemT]]]
    ) -> list[ItemT]:
        """Query a series without returning data that it recorded at a former site.

        ``read`` runs the query from a start time. It is passed ``since``, or the time at which the
        series came to its present site if that is later. The query is repeated if that time changes
        meanwhile.
        """
        while (start := self._readable_since(row)) is not None:
            items = await read(max(since, start))
            if self._readable_since(row) == start:
                return items
        return []

    def _stored(self, row: SeriesRow) -> StoredSeries | None:
        return self._writer.series.database.series.get(
            SeriesKey(row.source, row.sensor, row.metric)
        )

    def _readable_since(self, row: SeriesRow) -> int | None:
        return site_history.readable_since(self._stored(row), row.site)

    def _newest_value(self, row: SeriesRow) -> float | None:
        if row.value is not None:
            return row.value
        stored = self._stored(row)
        return stored.newest.last if stored and stored.newest.at == row.at else None

    async def _load_charts(self, selection: MetricsSelection, clock: TimeFormatter) -> str:
        if not selection.charts:
            return await self._render(selection, clock)
        key = (selection, clock.now // MINUTE)
        if key in self._sections:
            return self._sections[key]
        try:
            async with asyncio.timeout(LOAD_TIMEOUT), self._lock:
                if key not in self._sections:
                    self._sections[key] = await self._render(selection, clock)
                if len(self._sections) > CACHED_SECTIONS_MAX:
                    del self._sections[next(iter(self._sections))]
                return self._sections[key]
        except (TimeoutError, StoreError) as error:
            problem = "they are unavailable" if selection.site else str(error)
            return metrics.render_metrics(selection, (), (), clock, problem or "the hub is busy")

    async def _read_updates(self, selection: MetricsSelection) -> UpdateLog:
        if not (selection.charts or selection.node):
            return UpdateLog()
        sites = {row.site for chart in selection.charts for row in chart.rows}
        sought = EventFilter(
            kind=UPDATE_EVENT,
            site=min(sites) if len(sites) == 1 else "",
            node="" if sites else selection.node,
            since=min(selection.times.since, selection.bar_times.since),
        )
        events = await self._writer.database.events(None, STORED_EVENTS_MAX, sought)
        if not selection.shows_notes:
            return UpdateLog(events=events)
        history = self._writer.state.cache.history
        numbers = {(each.deployment, each.version) for each in events}
        notes = {(name, n): find_note(history.deployments(name), n) for name, n in numbers}
        return UpdateLog(events=events, notes=notes)

    async def _render(self, selection: MetricsSelection, clock: TimeFormatter) -> str:
        points: dict[int, list[SeriesPoint]] = {}
        totals: dict[int, list[TotalRow]] = {}
        for chart in selection.charts:
            # Queued together, a chart's queries wait for one long write instead of eight.
            ids = [each.id for each in chart.rows]
            if is_counter(chart.metric):
                bars = await asyncio.gather(*(self._read_totals(e, selection) for e in chart.rows))
                totals.update(zip(ids, bars, strict=True))
            else:
                lines = await asyncio.gather(*(self._read_points(e, selection) for e in chart.rows))
                points.update(zip(ids, lines, strict=True))
        updates = await self._read_updates(selection)
        on_device = replace(updates, events=[e for e in updates.events if e.node == selection.node])
        marks = on_device.draw(selection.times, clock)
        history = self._writer.history
        charts = draw_device_charts(history, selection.node, selection.times, clock.now)
        own = [replace(each, marks=marks) for each in charts]

        def draw() -> str:
            figures = list(metrics.draw_figures(selection, points, totals, clock, updates))
            return metrics.render_metrics(selection, figures, own, clock)

        return await asyncio.to_thread(draw) if selection.charts else draw()
