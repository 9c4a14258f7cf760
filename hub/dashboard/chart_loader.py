"""Loads a page's charts from the metrics history, and caches them for up to a minute.

Charts are not live parts, because a slow query must not delay the other updates. The browser
polls for them.
"""

import asyncio
from collections.abc import Sequence

from edge.errors import StoreError
from edge.telemetry.series import SeriesPoint
from edge.units import MINUTE
from hub.api.permissions import may_read_series
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages import filters, metrics
from hub.dashboard.pages.metrics import MetricsSelection
from hub.dashboard.parts.device_charts import draw_device_charts
from hub.dashboard.parts.times import TimeFormatter
from hub.intake.writer import StateWriter
from hub.keys import links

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
        if not selection.rows:
            return await self._render(selection, clock)
        key = (selection, now // MINUTE)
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
            return metrics.render_metrics(selection, (), clock, str(error) or "the hub is busy")

    async def _render(self, selection: MetricsSelection, clock: TimeFormatter) -> str:
        times = selection.times
        step = times.range.step
        points: dict[int, list[SeriesPoint]] = {}
        for row in selection.rows:
            since = times.since - times.since % max(step, int(row.window))
            points[row.id] = await self._writer.series.points(row.id, since, times.until, step)
        own = list(draw_device_charts(self._writer.history, selection.node, times, clock.now))

        def draw() -> str:
            charts = [*metrics.draw_series_charts(selection, points, clock), *own]
            return metrics.render_metrics(selection, charts, clock)

        return await asyncio.to_thread(draw) if points else draw()
