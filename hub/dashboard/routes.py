"""The dashboard over HTTP: pages, their live parts, styles and scripts.

What a page says is `hub.dashboard.pages`' business, who may see it the caller's: the
API lets operators in by their session, others come by a link. Nobody changes anything
here, so there is nothing but GET.
"""

import asyncio
import hashlib
import math
import mimetypes
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import Route

from edge.errors import RequestError
from edge.web import pages as web
from hub.api.polling import LOOK_EVERY, REST, REST_MAX, Poll
from hub.api.requests import BAD_REQUEST, NOT_FOUND, NOT_MODIFIED, OK, UNAVAILABLE
from hub.api.routes import Endpoint
from hub.dashboard.live import Live, Parts
from hub.dashboard.pages import Shown
from hub.intake.wakeups import Changes

HTML, EVENTS = "text/html", "text/event-stream"
STATIC = Path(__file__).parent / "static"
FORBIDDEN = 403
QUERY_MAX = 1024
"""Characters of filters; the search field of a page takes fewer."""
PAGES_MAX = 16
"""Pages that are remembered while the fleet is as it was: opening one takes three."""
UNBUFFERED = {"X-Accel-Buffering": "no"}
"""Keeps a proxy from collecting what should be there at once."""

Guard = Callable[[Endpoint], Endpoint]
"""Lets nobody else in; ``request.state.is_welcome`` says whether that still holds."""


Show = Callable[[str, str, Any, float], Shown | None]
"""Makes the page at a path, with a query, of what is known, at a time."""
Known = TypeVar("Known")


class Latest(Generic[Known]):
    """What is known of the fleet; as new as can be for a tenth of the time."""

    def __init__(self, changes: Changes, fold: Callable[[], Awaitable[Known]]) -> None:
        """``fold`` looks at everything the hub knows."""
        self._changes = changes
        self._fold = fold
        self._turn = asyncio.Lock()
        self._changed: asyncio.Event | None = None
        self._known: Known | None = None
        self._made_at = self._next_at = -math.inf

    async def now(self) -> Known:
        """Return the fleet as it is, or was a moment ago."""
        clock = asyncio.get_running_loop().time
        async with self._turn:
            if self._known is None or self._is_due(clock()):
                self._changed, self._made_at = self._changes.latest(), clock()
                self._known = await self._fold()
                pause = (clock() - self._made_at) * REST
                self._next_at = clock() + min(pause, REST_MAX)
            return self._known

    def _is_due(self, now: float) -> bool:
        has_changed = self._changed is None or self._changed.is_set()
        return now >= self._next_at and (
            has_changed or now >= self._made_at + LOOK_EVERY
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class File:
    """A style, a script or a picture."""

    body: bytes
    media_type: str
    tag: str


class Dashboard:
    """All that a browser may ask for; made once for all who look."""

    def __init__(
        self,
        show: Show,
        fold: Callable[[], Awaitable[object]],
        poll: Poll,
        clock: Callable[[], float],
    ) -> None:
        """``fold`` looks at all the hub knows, ``show`` makes pages of that."""
        self._show = show
        self._known = Latest(poll.changes, fold)
        self._clock = clock
        self._live = Live(poll, self._parts)
        self._files = _files(STATIC)
        self._pages: dict[tuple[str, str], Shown | None] = {}
        self._pages_of: object = None
        """What was known when they were made."""

    def routes(self, guard: Guard) -> list[Route]:
        """Return where everything is; ``guard`` says who may see it."""
        page, live = guard(self.page), guard(self.live)
        return [
            Route("/", page),
            *(Route(f"/{room}", page) for room in web.ROOMS),
            *(Route(f"/{room}/{{name}}", page) for room in web.ROOMS),
            Route(f"{web.LIVE}/{{path:path}}", live),
            Route(f"{web.STATIC}/{{name}}", self.file),
        ]

    async def page(self, request: Request) -> Response:
        """Return a page."""
        path, query = _asked(request)
        shown = await self._shown(path, query)
        if shown is None:
            raise _nothing(path)
        return Response(shown.page, shown.status, media_type=HTML, headers=_HEADERS)

    async def live(self, request: Request) -> Response:
        """Return what changes on a page, for as long as somebody looks."""
        path, query = _asked(request)
        path = path.removeprefix(web.LIVE)
        if self._live.is_full:
            problem = "too many browsers look at the fleet; close some"
            raise RequestError(UNAVAILABLE, "busy", problem)
        shown = await self._shown(path, query)
        if shown is None or shown.status != OK:
            raise _nothing(path)
        events = self._live.follow(path, query, request.state.is_welcome)
        headers = {**_HEADERS, **UNBUFFERED}
        return StreamingResponse(events, media_type=EVENTS, headers=headers)

    async def file(self, request: Request) -> Response:
        """Return a style, a script or a picture: no secrets, so for everybody."""
        found = self._files.get(request.path_params["name"])
        if found is None:
            raise _nothing(request.scope["path"])
        headers = {**web.HEADERS, "Cache-Control": "no-cache", "ETag": found.tag}
        if request.headers.get("if-none-match") == found.tag:
            return Response(status_code=NOT_MODIFIED, headers=headers)
        return Response(found.body, media_type=found.media_type, headers=headers)

    async def _shown(self, path: str, query: str) -> Shown | None:
        known, asked = await self._known.now(), (path, query)
        if known is not self._pages_of or len(self._pages) >= PAGES_MAX:
            self._pages, self._pages_of = {}, known
        if asked not in self._pages:
            self._pages[asked] = self._show(path, query, known, self._clock())
        return self._pages[asked]

    async def _parts(self, path: str, query: str) -> Parts:
        shown = await self._shown(path, query)
        return shown.parts if shown and shown.status == OK else {}


_HEADERS = {**web.HEADERS, **web.FRESH}


def _asked(request: Request) -> tuple[str, str]:
    """Return path and query of a request; refuse what no page has."""
    # Not `request.url`, which an odd Host would bend.
    path = request.scope["path"]
    query = request.scope["query_string"].decode("latin-1")
    if web.is_foreign(request.headers):
        problem = "another site's page asked for it; open the address itself"
        raise RequestError(FORBIDDEN, "other-site", problem)
    if not web.is_address(path):
        raise _nothing(path)
    if len(query) > QUERY_MAX:
        problem = f"the filters have more than {QUERY_MAX} characters"
        raise RequestError(BAD_REQUEST, "too-large", problem)
    return path, query


def _nothing(path: str) -> RequestError:
    return RequestError(NOT_FOUND, "not-found", f"there is no page {path[:128]!r}")


def _files(folder: Path) -> Mapping[str, File]:
    """Return the files of a folder by name, read once: no request reaches the disk."""
    return {path.name: _file(path) for path in folder.iterdir() if path.is_file()}


def _file(path: Path) -> File:
    body = path.read_bytes()
    kind, _ = mimetypes.guess_type(path.name)
    digest = hashlib.sha256(body).hexdigest()
    return File(body=body, media_type=kind or "text/plain", tag=f'"{digest}"')
