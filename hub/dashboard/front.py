"""Connects the dashboard to a running hub: its data source and its two listeners."""

import asyncio
from collections.abc import Callable
from datetime import UTC, datetime

from hub.api.routes import FLOOD, Api, Word
from hub.dashboard import certificate
from hub.dashboard.pages import show
from hub.dashboard.routes import Dashboard
from hub.dashboard.seen import picture
from hub.dashboard.seen.picture import Backdrop, Picture
from hub.dashboard.visitors import Visitors
from hub.fleet.rates import Buckets
from hub.intake.writer import Desk
from hub.settings import Settings

EVENTS_SEEN = 1000
"""Number of newest events that are available to the pages."""


class Front:
    """Serves the dashboard to operators on the API port, and to link holders."""

    def __init__(self, desk: Desk, api: Api, info: Word) -> None:
        """Add the dashboard's routes to the API."""
        self._desk = desk
        self._info = info
        self._dashboard = Dashboard(show, self._take_snapshot, api.poll, desk.clock)
        api.app.router.routes += self._dashboard.routes(api.guarded)

    async def receive(self, settings: Settings, log: Callable[[str], None]) -> None:
        """Serve the shared dashboard, if it is configured, until cancelled."""
        if not settings.dashboard:
            return
        rate_limits, clock = Buckets(rate=FLOOD), asyncio.get_running_loop().time
        visitors = Visitors(self._desk, self._dashboard, rate_limits, clock)
        counters = self._desk.backlog.counters
        await certificate.serve(visitors.app, settings, counters, log)

    async def _take_snapshot(self) -> Picture:
        now = self._desk.clock()
        extras = Backdrop(
            version=self._info.version,
            url=self._info.url,
            hubs=self._desk.hubs,
            zone=datetime.fromtimestamp(now, UTC).astimezone().tzinfo or UTC,
            events=await self._desk.archive.events(None, EVENTS_SEEN),
            alerts=self._desk.alerts.alerts,
            measurements=self._desk.history,
        )
        return picture.fold(self._desk.state, extras, now)
