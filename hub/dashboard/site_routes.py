"""The two routes of a site's share link: its page, and its readings as CSV."""

from collections.abc import AsyncIterator, Sequence

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from edge.api.alerts import Alerts
from edge.api.series import SeriesRow
from edge.telemetry import export
from hub.dashboard import redaction
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages import filters, metrics, site_link
from hub.dashboard.pages.metrics import MetricsSelection
from hub.dashboard.parts.chart_axes import TimeAxis
from hub.dashboard.parts.times import TimeFormatter
from hub.dashboard.routes import (
    HTML_MEDIA_TYPE,
    METRICS_PLACEHOLDER,
    PAGE_HEADERS,
    AuthDecorator,
    SnapshotCache,
    read_query,
)
from hub.intake.writer import StateWriter
from hub.keys import links

CSV_POINTS_PER_QUERY = 5000
"""Keeps each query short, because commits wait for it."""


class SiteRoutes(Struct, frozen=True):
    """Serves a site. The access check has compared the site in the path with the link's."""

    writer: StateWriter
    snapshots: SnapshotCache[DashboardSnapshot]
    charts: ChartLoader

    def routes(self, guard: AuthDecorator) -> list[Route]:
        page = links.site_page_path("{site}")
        return [Route(page, guard(self.page)), Route(page + links.CSV_SUFFIX, guard(self.csv))]

    async def page(self, request: Request) -> Response:
        site = request.path_params["site"]
        snapshot = await self.snapshots.get()
        _, selection = self._select_series(request, snapshot)
        clock = TimeFormatter(now=self.writer.clock(), zone=snapshot.extras.zone)
        alerts = self.writer.site_alerts.get(site)
        if alerts and "*" not in request.state.series:
            active = tuple(map(redaction.redact_alert, alerts.alerts))
            alerts = Alerts(alerts=active, ended=tuple(map(redaction.redact_alert, alerts.ended)))
        html = site_link.render_page(site_link.build_page(snapshot, site, alerts, clock.now), clock)
        html = html.replace(METRICS_PLACEHOLDER, await self.charts.load_selection(selection, clock))
        return Response(html, media_type=HTML_MEDIA_TYPE, headers=PAGE_HEADERS)

    async def csv(self, request: Request) -> Response:
        """Send the points of all series that the page's search matches, in its time range."""
        site = request.path_params["site"]
        rows, selection = self._select_series(request, await self.snapshots.get())
        matches = metrics.search_series(rows, selection.filters)
        lines = self._format_points(matches, selection.times)
        headers = {**PAGE_HEADERS, "Content-Disposition": f'attachment; filename="{site}.csv"'}
        return StreamingResponse(lines, media_type="text/csv", headers=headers)

    def _select_series(
        self, request: Request, snapshot: DashboardSnapshot
    ) -> tuple[list[SeriesRow], MetricsSelection]:
        """Return all series that the link may see, and the page of them that the URL selects."""
        site = request.path_params["site"]
        page_filters = filters.parse_page_filters(read_query(request))
        rows = self.charts.site_rows(site, snapshot, request.state.series)
        path = links.site_page_path(site)
        ledger = self.writer.state.ledger
        return rows, metrics.select_metrics(path, page_filters, rows, ledger, self.writer.clock())

    async def _format_points(
        self, rows: Sequence[SeriesRow], times: TimeAxis
    ) -> AsyncIterator[str]:
        """A database error breaks the connection, so that no partial file looks complete."""
        yield export.format_csv([export.CSV_COLUMNS])
        for row in rows:
            since = times.since
            while since < times.until:
                points = await self.charts.read_site_points(
                    row, since, times.until, CSV_POINTS_PER_QUERY
                )
                yield export.format_csv(export.point_record(row, e).values() for e in points)
                is_complete = len(points) < CSV_POINTS_PER_QUERY
                since = times.until if is_complete else points[-1].at + 1
