"""The dashboard of a running hub: what its pages are made from, and who gets them."""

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
"""The newest events that pages may tell of."""


class Front:
    """Shows the fleet to operators beside the API, and to visitors at their address."""

    def __init__(self, desk: Desk, api: Api, word: Word) -> None:
        """Add the pages to what the API answers."""
        self._desk = desk
        self._word = word
        self._dashboard = Dashboard(show, self._fold, api.poll, desk.clock)
        api.app.router.routes += self._dashboard.routes(api.guarded)

    async def receive(self, settings: Settings, say: Callable[[str], None]) -> None:
        """Serve phones and walls, if they have an address here, until cancelled."""
        if not settings.dashboard:
            return
        flood, clock = Buckets(rate=FLOOD), asyncio.get_running_loop().time
        visitors = Visitors(self._desk, self._dashboard, flood, clock)
        counters = self._desk.backlog.counters
        await certificate.serve(visitors.app, settings, counters, say)

    async def _fold(self) -> Picture:
        now = self._desk.clock()
        backdrop = Backdrop(
            version=self._word.version,
            url=self._word.url,
            hubs=self._desk.hubs,
            zone=datetime.fromtimestamp(now, UTC).astimezone().tzinfo or UTC,
            events=await self._desk.archive.events(None, EVENTS_SEEN),
            alerts=self._desk.alerts.alerts,
            measurements=self._desk.history,
        )
        return picture.fold(self._desk.state, backdrop, now)
