"""Runs the dashboard in the hub: supplies its data, and serves it to operators and guests."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime

from msgspec.structs import replace

from edge.errors import StoreError
from edge.trust.sites import select_in_scope
from hub.api.hub_routes import ApiInfo
from hub.api.routes import RATE_LIMIT, Api
from hub.dashboard import certificate, console_links, redaction
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.guest_access import SharedDashboardApp
from hub.dashboard.model import snapshot
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot
from hub.dashboard.pages import RenderedPage
from hub.dashboard.routes import Dashboard
from hub.dashboard.site_routes import SiteRoutes
from hub.fleet.rate_limits import RateLimiter
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.settings import Settings
lazy from hub.dashboard.pages import render_page

RECENT_EVENTS_MAX = 1000
"""Number of newest events that are available to the pages."""


class DashboardService:
    """Serves the dashboard to operators on the API port, and to guests who have a link."""

    def __init__(self, writer: StateWriter, api: Api, info: ApiInfo) -> None:
        """Add the dashboard's routes to the API."""
        self._writer = writer
        self._info = info
        charts = ChartLoader(writer)
        self._dashboard = Dashboard(_render, self._take_snapshot, api.poll, writer.clock, charts)
        self._sites = SiteRoutes(writer, self._dashboard.snapshots, charts)
        api.app.router.routes += self._dashboard.routes(api.guard.require_session, self._may_act)

    async def serve_shared_dashboard(self, settings: Settings, log: Callable[[str], None]) -> None:
        """Serve the dashboard to guests with a dashboard link, if configured, until cancelled."""
        if not settings.dashboard:
            return
        await self._save_series_filters()
        rate_limits = RateLimiter(rate=RATE_LIMIT)
        clock = asyncio.get_running_loop().time
        guests = SharedDashboardApp(self._writer, self._dashboard, rate_limits, clock, self._sites)
        counters = self._writer.backlog.counters
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watch_expiry(settings))
            await certificate.serve_with_tls(guests.app, settings, counters, log, self._set_problem)

    async def _save_series_filters(self) -> None:
        """Save a series filter for each dashboard link that an older release created without one.

        Such a link shows all series or none, depending on whether the metrics database is older
        than the link. Unless that result is saved, recreating the database would change what the
        link shows.
        """
        writer = self._writer
        stored = links.decode_share_links(writer.get_db_metadata(links.SHARE_LINKS_DB_KEY))
        if stored != self._fleet_links():
            with suppress(StoreError):  # the next start tries again
                await writer.update_db_metadata(
                    links.SHARE_LINKS_DB_KEY,
                    lambda _: links.encode_share_links(self._fleet_links()),
                )

    def _fleet_links(self) -> tuple[links.ShareLink, ...]:
        return tuple(each for each in self._writer.share_links if not each.site)

    async def _watch_expiry(self, settings: Settings) -> None:
        while True:
            if validity := certificate.installed_validity(settings.state):
                self._writer.server_certificates["shared dashboard"] = validity
            await asyncio.sleep(certificate.RELOAD_INTERVAL)

    def _may_act(self, key: str, action: str, target: str) -> bool:
        ledger = self._writer.state.ledger
        if action == "view-site":
            return bool(select_in_scope(ledger, key, [target]))
        return console_links.is_in_scope(key, action, target, ledger)

    def _set_problem(self, problem: str) -> None:
        self._writer.dashboard_problem = problem

    async def _take_snapshot(self) -> DashboardSnapshot:
        now = self._writer.clock()
        extras = DashboardExtras(
            version=self._info.version,
            url=self._info.url,
            hubs=self._writer.hubs,
            zone=datetime.fromtimestamp(now, UTC).astimezone().tzinfo or UTC,
            events=await self._writer.database.events(None, RECENT_EVENTS_MAX),
            alerts=self._writer.alerts.active,
            metrics=self._writer.history,
        )
        return snapshot.take_snapshot(self._writer.state, extras, now)


def _render(path: str, query: str, fleet: DashboardSnapshot, now: float) -> RenderedPage | None:
    if not (redaction.GUEST_QUERY_SUFFIX in query or redaction.OTHER_SCOPE_QUERY_SUFFIX in query):
        fleet = replace(fleet, shows_values=True)
    if query.endswith(redaction.REDACTED_QUERY_SUFFIX):
        fleet = redaction.redact_readings(fleet)
    return render_page(path, query, fleet, now)
