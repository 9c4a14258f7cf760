"""The routes of a site's dashboard link: its page, and its readings and totals as CSV."""

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from edge.api.alerts import Alerts
from hub.dashboard import redaction
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.model.snapshot import DashboardSnapshot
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
lazy from hub.dashboard.pages import metrics, site_link
lazy from hub.dashboard.parts.times import TimeFormatter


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
        lines = self.charts.export_points(links.site_page_path(site), query, rows)
        return csv_response(lines, site)

    async def totals_csv(self, request: Request) -> Response:
        site = request.path_params["site"]
        query = read_query(request)
        rows = self.charts.site_rows(site, await self.snapshots.get(), request.state.series)
        lines = self.charts.export_totals(links.site_page_path(site), query, rows)
        return csv_response(lines, f"{site}-totals")
