"""The routes of a site's dashboard link: its page, and its readings and totals as CSV."""

from collections.abc import AsyncIterator, Sequence

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from edge.api.alerts import Alerts
from edge.api.series import SeriesRow
from edge.telemetry import export
from hub.dashboard import redaction
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.model.snapshot import DashboardSnapshot
from hub.dashboard.pages import metrics, site_link
from hub.dashboard.parts.chart_axes import TimeAxis
from hub.dashboard.parts.series import sort_by_name
from hub.dashboard.parts.times import TimeFormatter
from hub.dashboard.routes import (
    HTML_MEDIA_TYPE,
    METRICS_PLACEHOLDER,
    PAGE_HEADERS,
    AuthDecorator,
    SnapshotCache,
    csv_response,
    read_query,
)
from hub.intake.writer import StateWriter
from hub.keys import links

CSV_POINTS_PER_QUERY = 5000
"""Keeps each query short, because commits wait for it."""


class SiteRoutes(Struct, frozen=True):
    """Serves a site's dashboard link. The access check has already matched the link to the site."""

    writer: StateWriter
    snapshots: SnapshotCache[DashboardSnapshot]
    charts: ChartLoader

    def routes(self, guard: AuthDecorator) -> list[Route]:
        page = links.site_page_path("{site}")
        return [
            Route(page, guard(self.page)),
            Route(page + links.CSV_SUFFIX, guard(self.csv)),
            Route(page + links.TOTALS_CSV_SUFFIX, guard(self.totals_csv)),
        ]

    async def page(self, request: Request) -> Response:
        site = request.path_params["site"]
        query = read_query(request)
        snapshot = await self.snapshots.get()
        clock = TimeFormatter(now=self.writer.clock(), zone=snapshot.extras.zone)
        clock = metrics.in_zone(clock, self.writer.series.zone(site))
        alerts = self.writer.site_alerts.get(site)
        if alerts and "*" not in request.state.series:
            active = tuple(map(redaction.redact_alert, alerts.alerts))
            alerts = Alerts(alerts=active, ended=tuple(map(redaction.redact_alert, alerts.ended)))
        html = site_link.render_page(site_link.build_page(snapshot, site, alerts, clock), clock)
        rows = self.charts.site_rows(site, snapshot, request.state.series)
        section = await self.charts.load(links.site_page_path(site), query, snapshot, rows)
        html = html.replace(METRICS_PLACEHOLDER, section)
        return Response(html, media_type=HTML_MEDIA_TYPE, headers=PAGE_HEADERS)

    async def csv(self, request: Request) -> Response:
        """Send the points of all series that the page's search matches, in its time range."""
        site = request.path_params["site"]
        query = read_query(request)
        rows = self.charts.site_rows(site, await self.snapshots.get(), request.state.series)
        selection = self.charts.select(links.site_page_path(site), query, rows)
        matches = sort_by_name(selection.filters.select_series(rows))
        return csv_response(self._format_points(matches, selection.times), site)

    async def totals_csv(self, request: Request) -> Response:
        site = request.path_params["site"]
        query = read_query(request)
        rows = self.charts.site_rows(site, await self.snapshots.get(), request.state.series)
        lines = self.charts.export_totals(links.site_page_path(site), query, rows)
        return csv_response(lines, f"{site}-totals")

    async def _format_points(
        self, rows: Sequence[SeriesRow], times: TimeAxis
    ) -> AsyncIterator[str]:
        """Yield the series' points as CSV. A database error aborts the download visibly."""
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
