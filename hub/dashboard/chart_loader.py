"""Loads a page's charts from the metrics history, and caches them for up to a minute.

Charts are not live parts, because a slow query must not delay the other updates. The browser
polls for them.
"""

import asyncio
from collections.abc import Sequence

from msgspec.structs import replace

from edge.api.series import SeriesRow
from edge.errors import StoreError
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.units import MINUTE
from hub.api.permissions import may_read_series
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages import filters, metrics
from hub.dashboard.pages.metrics import MetricsSelection
from hub.dashboard.parts.device_charts import draw_device_charts
from hub.dashboard.parts.times import TimeFormatter
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.series import site_history

CACHED_SECTIONS_MAX = 16
LOAD_TIMEOUT = 10.0
"""Seconds after which a page is served without its charts."""


class ChartLoader:
    """Renders metrics sections one at a time, so that viewers cannot crowd out the commits."""

    def __init__(self, writer: StateWriter) -> None:
        self._writer = writer
        self._lock = asyncio.Lock()
        self._sections: dict[tuple[MetricsSelection, float], str] = {}

    async def load(
        self,
        path: str,
        query: str,
        snapshot: DashboardSnapshot,
        operator: str,
        series: Sequence[str],
    ) -> str:
        """Return the HTML of a page's metrics section, with the series that the viewer may see."""
        now = self._writer.clock()
        clock = TimeFormatter(now=now, zone=snapshot.extras.zone)
        ledger = self._writer.state.ledger
        rows = self._writer.series.rows(snapshot.rollouts.fleet, now)
        rows = [e for e in rows if may_read_series(operator, e.source, e.node, ledger)]
        rows = [e for e in rows if links.matches_series(series, e.deployment, e.metric)]
        page_filters = filters.parse_page_filters(query)
        selection = metrics.select_metrics(path, page_filters, rows, ledger, now)
        return await self.load_selection(selection, clock)

    def site_rows(
        self, site: str, snapshot: DashboardSnapshot, series: Sequence[str]
    ) -> list[SeriesRow]:
        """Return the series that a site's share link may see."""
        rows = []
        for row in self._writer.series.rows(snapshot.rollouts.fleet, self._writer.clock()):
            since = self._readable_since(row) if row.site == site else None
            if since is not None and links.matches_series(series, row.deployment, row.metric):
                rows.append(replace(row, since=row.since and max(row.since, since)))
        return rows

    async def read_site_points(
        self, row: SeriesRow, since: int, until: int, limit: int
    ) -> list[SeriesPoint]:
        """Return unmerged points of a series from `site_rows`, in turn with the charts."""
        async with self._lock:
            return await self._read_own_points(row, since, until, 0, limit)

    async def _read_own_points(
        self, row: SeriesRow, since: int, until: int, step: int, limit: int = -1
    ) -> list[SeriesPoint]:
        """Return only points of the row's site, even if the series moves during the query."""
        while (start := self._readable_since(row)) is not None:
            points = await self._writer.series.points(row.id, max(since, start), until, step, limit)
            if self._readable_since(row) == start:
                return points
        return []

    def _readable_since(self, row: SeriesRow) -> int | None:
        stored = self._writer.series.database.series
        key = SeriesKey(row.source, row.sensor, row.metric)
        return site_history.readable_since(stored.get(key), row.site)

    async def load_selection(self, selection: MetricsSelection, clock: TimeFormatter) -> str:
        """Return the HTML of a metrics section."""
        if not selection.rows:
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
            return metrics.render_metrics(selection, (), clock, problem or "the hub is busy")

    async def _render(self, selection: MetricsSelection, clock: TimeFormatter) -> str:
        times = selection.times
        step = times.range.step
        points: dict[int, list[SeriesPoint]] = {}
        for row in selection.rows:
            since = times.since - times.since % max(step, int(row.window))
            if selection.site:
                points[row.id] = await self._read_own_points(row, since, times.until, step)
            else:
                points[row.id] = await self._writer.series.points(row.id, since, times.until, step)
        own = list(draw_device_charts(self._writer.history, selection.node, times, clock.now))

        def draw() -> str:
            charts = [*metrics.draw_series_charts(selection, points, clock), *own]
            return metrics.render_metrics(selection, charts, clock)

        return await asyncio.to_thread(draw) if points else draw()
