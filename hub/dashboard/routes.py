"""The dashboard's HTTP routes: pages, live update streams and static files.

`hub.dashboard.pages` renders the content, and the caller supplies the access check: a
session for operators, or a link for others. The dashboard is read-only, so all routes
are GET.
"""

import asyncio
import hashlib
import math
import mimetypes
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from edge.api.links import ALL_SERIES
from edge.errors import RequestError
from edge.web import pages as web
from hub.api import polling, requests
from hub.api.guard import Endpoint
from hub.api.polling import LongPoller
from hub.dashboard import console_links
from hub.dashboard.chart_loader import ChartLoader
from hub.dashboard.console_links import ActionCheck
from hub.dashboard.live import HtmlByElementId, LiveUpdates
from hub.dashboard.pages import RenderedPage
from hub.dashboard.redaction import (
    GUEST_QUERY_SUFFIX,
    OTHER_SCOPE_QUERY_SUFFIX,
    REDACTED_QUERY_SUFFIX,
)
from hub.intake.work_queue import ChangeNotifier
from hub.keys.links import CHARTS_PATH, CSV_SUFFIX, TOTALS_CSV_SUFFIX

HTML_MEDIA_TYPE = "text/html"
SSE_MEDIA_TYPE = "text/event-stream"
STATIC_FOLDER = Path(__file__).parent / "static"
PAGE_HEADERS = {**web.SECURITY_HEADERS, **web.NO_CACHE_HEADERS}
QUERY_MAX_CHARS = 1024
"""Maximum length of a dashboard URL's query string; longer than the search field allows."""
CACHED_PAGES_MAX = 16
"""Maximum number of rendered pages in the cache. Opening one page can add three entries."""
METRICS_PLACEHOLDER = "<!-- metrics -->"
"""Marks the place of the metrics section in a template."""
NO_PROXY_BUFFERING_HEADERS = {"X-Accel-Buffering": "no"}
"""Stops a reverse proxy from buffering the event stream."""

type AuthDecorator = Callable[[Endpoint], Endpoint]
"""Adds an access check that sets ``request.state.is_authorised`` and ``operator``."""


type PageRenderer = Callable[[str, str, Any, float], RenderedPage | None]
"""A function that renders a page from its path, query string, fleet snapshot and the time."""


class SnapshotCache[SnapshotT]:
    """Caches the fleet snapshot, and limits rebuilding it to 10 % of the hub's time."""

    def __init__(self, changes: ChangeNotifier, build: Callable[[], Awaitable[SnapshotT]]) -> None:
        self._changes = changes
        self._take_snapshot = build
        self._lock = asyncio.Lock()
        self._changed: asyncio.Event | None = None
        self._snapshot: SnapshotT | None = None
        self._made_at = self._next_at = -math.inf

    async def get(self) -> SnapshotT:
        """Return the cached fleet snapshot, rebuilding it first if that is due."""
        clock = asyncio.get_running_loop().time
        async with self._lock:
            if self._snapshot is None or self._is_due(clock()):
                self._changed = self._changes.next_change_event()
                self._made_at = clock()
                self._snapshot = await self._take_snapshot()
                pause = (clock() - self._made_at) * polling.PAUSE_TO_RENDER_TIME_RATIO
                self._next_at = clock() + min(pause, polling.SLEEP_MAX_SECONDS)
            return self._snapshot

    def _is_due(self, now: float) -> bool:
        has_changed = self._changed is None or self._changed.is_set()
        is_old = now >= self._made_at + polling.LONG_POLL_REFRESH_INTERVAL
        return now >= self._next_at and (has_changed or is_old)


@dataclass(frozen=True, slots=True, kw_only=True)
class StaticFile:
    """A stylesheet, script or image, with its ETag."""

    body: bytes
    media_type: str
    tag: str


class Dashboard:
    """The dashboard's endpoints; each page is rendered once for all viewers."""

    def __init__(
        self,
        render: PageRenderer,
        build: Callable[[], Awaitable[Any]],
        poll: LongPoller,
        clock: Callable[[], float],
        charts: ChartLoader | None = None,
    ) -> None:
        self._charts = charts
        self._render = render
        self.snapshots = SnapshotCache(poll.changes, build)
        self._clock = clock
        self._live = LiveUpdates(poll, self._parts)
        static = (path for path in STATIC_FOLDER.iterdir() if path.is_file())
        self._files = {path.name: _read_static(path) for path in static}
        """Static files by name. They are read once, so that no request touches the disk."""
        self._pages: dict[tuple[str, str], RenderedPage | None] = {}
        self._pages_snapshot: Any = None
        """The snapshot from which the cached pages were rendered."""

    def routes(self, guard: AuthDecorator, may_act: ActionCheck | None = None) -> list[Route]:
        """Return the dashboard's routes, with each page wrapped in the access check ``guard``.

        Without ``may_act``, the pages have no console buttons.
        """
        page = guard(partial(self.page, may_act=may_act))
        live = guard(partial(self.stream_live_updates, may_act=may_act))
        return [
            Route("/", page),
            Route(CHARTS_PATH + CSV_SUFFIX, guard(self.download_csv)),
            Route(CHARTS_PATH + TOTALS_CSV_SUFFIX, guard(self.download_csv)),
            *(Route(f"/{section}", page) for section in web.DASHBOARD_SECTIONS),
            *(Route(f"/{section}/{{name}}", page) for section in web.DASHBOARD_SECTIONS),
            Route(f"{web.LIVE_PREFIX}/{{path:path}}", live),
            Route(f"{web.STATIC_PREFIX}/{{name}}", self.serve_static_file),
        ]

    async def page(self, request: Request, may_act: ActionCheck | None = None) -> Response:
        """Respond with the rendered dashboard page for the request's URL."""
        path, query = _path_and_query(request, may_act)
        page = await self._cached_page(path, query)
        if page is None:
            raise _not_found(path)
        html = _filter_buttons(page.page, request, may_act)
        if self._charts and METRICS_PLACEHOLDER in html:
            snapshot = self._pages_snapshot
            rows = self._charts.fleet_rows(
                snapshot, request.state.operator, _series_filter(request)
            )
            section = await self._charts.load(path, query, snapshot, rows)
            html = html.replace(METRICS_PLACEHOLDER, section)
        return Response(html, page.status, media_type=HTML_MEDIA_TYPE, headers=PAGE_HEADERS)

    async def download_csv(self, request: Request) -> Response:
        """Send the readings of the series that the query selects, or the counters' totals."""
        path, query = _path_and_query(request)
        if self._charts is None:
            raise _not_found(path)
        snapshot = await self.snapshots.get()
        rows = self._charts.fleet_rows(snapshot, request.state.operator, _series_filter(request))
        if path.endswith(CSV_SUFFIX):
            return csv_response(self._charts.export_points(CHARTS_PATH, query, rows), "readings")
        return csv_response(self._charts.export_totals(CHARTS_PATH, query, rows), "totals")

    async def stream_live_updates(
        self, request: Request, may_act: ActionCheck | None = None
    ) -> Response:
        """Stream a page's updates for as long as the browser is connected."""
        path, query = _path_and_query(request, may_act)
        path = path.removeprefix(web.LIVE_PREFIX)
        if self._live.is_full:
            problem = "too many dashboard tabs are open; close some"
            raise RequestError(HTTPStatus.SERVICE_UNAVAILABLE, "busy", problem)
        page = await self._cached_page(path, query)
        if page is None or page.status != HTTPStatus.OK:
            raise _not_found(path)
        events = self._live.subscribe(path, query, request.state.is_authorised)
        events = _filter_event_buttons(events, request, may_act)
        headers = PAGE_HEADERS | NO_PROXY_BUFFERING_HEADERS
        return StreamingResponse(events, media_type=SSE_MEDIA_TYPE, headers=headers)

    async def serve_static_file(self, request: Request) -> Response:
        """Serve a static file. It holds no secrets, so it needs no login."""
        static = self._files.get(request.path_params["name"])
        if static is None:
            raise _not_found(request.scope["path"])
        headers = {**web.SECURITY_HEADERS, "Cache-Control": "no-cache", "ETag": static.tag}
        if request.headers.get("if-none-match") == static.tag:
            return Response(status_code=HTTPStatus.NOT_MODIFIED, headers=headers)
        return Response(static.body, media_type=static.media_type, headers=headers)

    async def _cached_page(self, path: str, query: str) -> RenderedPage | None:
        snapshot = await self.snapshots.get()
        key = (path, query)
        if snapshot is not self._pages_snapshot or len(self._pages) >= CACHED_PAGES_MAX:
            self._pages = {}
            self._pages_snapshot = snapshot
        if key not in self._pages:
            self._pages[key] = self._render(path, query, snapshot, self._clock())
        return self._pages[key]

    async def _parts(self, path: str, query: str) -> HtmlByElementId:
        page = await self._cached_page(path, query)
        return page.parts if page and page.status == HTTPStatus.OK else {}


def _filter_buttons(html: str, request: Request, may_act: ActionCheck | None) -> str:
    if web.CONSOLE_HEADER not in request.headers:  # an older edgectl has no console
        return console_links.remove_unusable(html, "", None)
    return console_links.remove_unusable(html, request.state.operator, may_act)


async def _filter_event_buttons(
    events: AsyncGenerator[bytes], request: Request, may_act: ActionCheck | None
) -> AsyncGenerator[bytes]:
    async with aclosing(events):
        async for event in events:
            yield _filter_buttons(event.decode(), request, may_act).encode()


def csv_response(lines: AsyncIterator[str], name: str) -> Response:
    headers = {**PAGE_HEADERS, "Content-Disposition": f'attachment; filename="{name}.csv"'}
    return StreamingResponse(lines, media_type="text/csv", headers=headers)


def read_query(request: Request) -> str:
    """Return a request's query; reject a cross-site request or a long query."""
    query: str = request.scope["query_string"].decode("latin-1")
    if web.is_cross_site(request.headers):
        problem = "cross-site request refused; open the address directly"
        raise RequestError(HTTPStatus.FORBIDDEN, "other-site", problem)
    if len(query) > QUERY_MAX_CHARS:
        problem = f"the URL's query string has more than {QUERY_MAX_CHARS} characters"
        raise RequestError(HTTPStatus.BAD_REQUEST, "too-large", problem)
    return query


def _path_and_query(request: Request, may_act: ActionCheck | None = None) -> tuple[str, str]:
    """Return a request's path and query; reject cross-site and invalid requests."""
    # Not `request.url`, which a crafted Host header could alter.
    path = request.scope["path"]
    query = read_query(request)
    if not web.is_dashboard_path(path):
        raise _not_found(path)
    if getattr(request.state, "is_guest", False):
        query += GUEST_QUERY_SUFFIX
    elif (
        may_act
        and (site := path.partition("/sites/")[2])
        and not may_act(request.state.operator, "view-site", site)
    ):
        query += OTHER_SCOPE_QUERY_SUFFIX
    if "*" not in _series_filter(request):
        query += REDACTED_QUERY_SUFFIX
    return path, query


def _series_filter(request: Request) -> Sequence[str]:
    """Return the patterns of the series that a dashboard link may show; all for an operator."""
    return getattr(request.state, "series", ALL_SERIES)


def _not_found(path: str) -> RequestError:
    return requests.not_found(f"there is no page {path[:128]!r}")


def _read_static(path: Path) -> StaticFile:
    body = path.read_bytes()
    kind, _ = mimetypes.guess_type(path.name)
    digest = hashlib.sha256(body).hexdigest()
    return StaticFile(body=body, media_type=kind or "text/plain", tag=f'"{digest}"')
