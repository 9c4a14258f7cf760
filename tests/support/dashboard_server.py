"""The dashboard's real routes on loopback, for a hub state that the test chooses."""

import asyncio
import socket
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import uvicorn
from msgspec.structs import replace
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Host

from edge.api.alerts import Alerts
from edge.util.rate_limit import RateLimit
from edge.web.pages import CONSOLE_HEADER
from hub.api.guard import Endpoint
from hub.api.polling import LongPoller
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.guest_access import SharedDashboardApp
from hub.dashboard.model.snapshot import DashboardExtras, DashboardSnapshot, take_snapshot
from hub.dashboard.pages import render_page
from hub.dashboard.routes import Dashboard
from hub.dashboard.site_routes import SiteRoutes
from hub.fleet.rate_limits import RateLimiter
from hub.store.state import HubState
from tests.support import browser, offline_hub
from tests.support.browser import DashboardSession

START_TIMEOUT = 60.0
GUEST_HOST = "localhost"
"""The name at which a dashboard link is needed. Chromium keeps its secure cookies without TLS."""


@dataclass
class FixtureDashboard:
    """Serves the pages of an operator with a console, and those of the sites' links."""

    session: DashboardSession = field(init=False)
    _snapshot: DashboardSnapshot = field(init=False)
    _writer: Any = None
    _dashboard: Any = None
    _server: Any = None
    _loop: Any = None

    def show(self, state: HubState, now: float, **extras: Any) -> None:
        """Serve another state, also to the pages that are open."""
        snapshot = take_snapshot(state, DashboardExtras(**extras), now)
        self._snapshot = replace(snapshot, shows_values=True)
        self._writer.clock.now = now
        self._writer.site_alerts = {each.site: Alerts() for each in snapshot.devices.values()}
        asyncio.run_coroutine_threadsafe(self._refresh(), self._loop).result()

    def open(self, path: str, size: dict[str, int] = browser.DESK, **options: Any) -> Any:
        return self.session.look(path, size, extra_http_headers={CONSOLE_HEADER: "1"}, **options)

    def follow_link(self, secret: str) -> Any:
        """Return a new browser's page after it has followed a dashboard link."""
        page = self.session.browser.new_context().new_page()
        page.goto(f"{self.session.address.replace('127.0.0.1', GUEST_HOST)}/enter/{secret}")
        return page

    def change_writer(self, change: Callable[[Any], Coroutine[Any, Any, None]]) -> None:
        """Run a coroutine function with the hub's writer, such as to store readings."""
        asyncio.run_coroutine_threadsafe(change(self._writer), self._loop).result()

    async def _refresh(self) -> None:
        self._writer.changes.notify()
        while await self._dashboard.snapshots.get() is not self._snapshot:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    async def _take_snapshot(self) -> DashboardSnapshot:
        return self._snapshot

    async def serve(self, folder: Path, listening: socket.socket, ready: threading.Event) -> None:
        offline_hub.init_hub(folder)
        async with offline_hub.open_writer(folder) as writer:
            await offline_hub.adopt_and_enrol(writer)
            poll = LongPoller(changes=writer.changes)
            charts = ChartLoader(writer)
            dashboard = Dashboard(render_page, self._take_snapshot, poll, writer.clock, charts)
            sites = SiteRoutes(writer, dashboard.snapshots, charts)
            limiter = RateLimiter(rate=RateLimit(burst=100, per_second=0))
            guests = SharedDashboardApp(writer, dashboard, limiter, lambda: 0.0, sites)
            routes = [
                Host(GUEST_HOST, guests.app),
                *sites.routes(_admit),
                *dashboard.routes(_admit, lambda *_: True),
            ]
            config = uvicorn.Config(Starlette(routes=routes), log_config=None, lifespan="off")
            self._writer = writer
            self._dashboard = dashboard
            self._server = uvicorn.Server(config)
            self._loop = asyncio.get_running_loop()
            ready.set()
            await self._server.serve([listening])
            writer.series.close()

    def stop(self) -> None:
        self._server.should_exit = self._server.force_exit = True


def _admit(endpoint: Endpoint) -> Endpoint:
    async def admitted(request: Request) -> Response:
        request.state.operator = ""
        request.state.series = ("*",)
        request.state.is_authorised = lambda: True
        return await endpoint(request)

    return admitted


@contextmanager
def fixture_dashboard(folder: Path) -> Iterator[FixtureDashboard]:
    """Start the server and one browser."""
    served = FixtureDashboard()
    ready = threading.Event()
    with socket.create_server(("127.0.0.1", 0)) as listening:
        address = f"http://127.0.0.1:{listening.getsockname()[1]}"
        serving = served.serve(folder, listening, ready)
        thread = threading.Thread(target=asyncio.run, args=(serving,), daemon=True)
        thread.start()
        assert ready.wait(START_TIMEOUT)
        try:
            with browser.started(folder, ()) as chromium:
                served.session = DashboardSession(chromium, address, None)
                yield served
        finally:
            served.stop()
            thread.join()
