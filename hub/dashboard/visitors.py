"""Phones and walls: browsers that come by a link, at an address made for them.

There is nothing here but pages. A link's secret is the cookie, so the hub has to keep
nothing more of who looks, and a revoked link ends every screen that came by it.
"""

import html
from collections.abc import Callable

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from edge.errors import RequestError
from edge.web import pages
from hub.api.access_routes import ENTER
from hub.api.requests import BAD_REQUEST, DEFECT, UNAUTHORISED
from hub.api.routes import Endpoint
from hub.dashboard.routes import FORBIDDEN, HTML, Dashboard
from hub.fleet import rates
from hub.fleet.rates import Buckets
from hub.intake.writer import Desk
from hub.keys import links
from hub.keys.links import GuestLink

COOKIE = "__Host-tutti"
"""Browsers take a cookie of such a name from this very host alone, and over TLS."""
TOO_MANY = 429
TITLES = {
    UNAUTHORISED: "This needs a link",
    FORBIDDEN: "This is not for you",
    TOO_MANY: "Too many attempts",
}
NEEDS_LINK = "an operator makes one with `edgectl dashboard --wall`"


class Visitors:
    """The application for browsers."""

    def __init__(
        self,
        desk: Desk,
        dashboard: Dashboard,
        flood: Buckets,
        monotonic: Callable[[], float],
    ) -> None:
        """``flood`` is how often one address may show what is no link."""
        self._desk = desk
        self._flood = flood
        self._monotonic = monotonic
        self.app = Starlette(
            routes=[
                Route(f"{ENTER}{{secret}}", self.enter),
                *dashboard.routes(self.guarded),
            ],
            exception_handlers={
                HTTPException: _refused,
                RequestError: _refused,
                Exception: _failed,
            },
        )
        # It would lead from `/wall/` to whatever host a stranger's request names.
        self.app.router.redirect_slashes = False

    async def enter(self, request: Request) -> Response:
        """Let a browser in by its link, for as long as that is good."""
        secret = request.path_params["secret"]
        link = self._link(request, secret)
        lasts = int(link.ends_at - self._desk.clock())
        kept = f"{COOKIE}={secret}; Path=/; Max-Age={lasts}"
        headers = {
            **pages.HEADERS,
            **pages.FRESH,
            "Set-Cookie": f"{kept}; Secure; HttpOnly; SameSite=Lax",
        }
        body = pages.entrance(links.home(link))
        return Response(body, media_type=HTML, headers=headers)

    def guarded(self, endpoint: Endpoint) -> Endpoint:
        """Return an endpoint that answers who came by a link that shows the page."""

        async def guarded(request: Request) -> Response:
            secret = pages.cookie(request.headers.get("cookie", ""), COOKIE)
            link = self._link(request, secret)
            if not links.may_see(link, request.scope["path"]):
                problem = f"this link shows {links.home(link)} alone"
                raise RequestError(FORBIDDEN, "not-shown", problem)
            request.state.is_welcome = lambda: self._find(secret) is not None
            return await endpoint(request)

        return guarded

    def _link(self, request: Request, secret: str) -> GuestLink:
        """Return the link of a secret; who shows none too often is not heard."""
        found = self._find(secret) if secret else None
        if found is not None:
            return found
        address = rates.sender(request.client.host if request.client else "")
        if not self._flood.take(address, self._monotonic()):
            problem = "too many links were tried that are none; wait a moment"
            raise RequestError(TOO_MANY, "too-many", problem)
        ended = "the link ended, was revoked, or is none" if secret else "there is none"
        raise RequestError(UNAUTHORISED, "no-link", f"{ended}; {NEEDS_LINK}")

    def _find(self, secret: str) -> GuestLink | None:
        kept = links.parse(self._desk.kept(links.KEPT))
        now, ledger = self._desk.clock(), self._desk.state.ledger
        return links.find(links.good(kept, ledger, now), secret)


async def _refused(_request: Request, error: Exception) -> Response:
    status = BAD_REQUEST
    if isinstance(error, RequestError):
        status = error.status
    elif isinstance(error, HTTPException):
        status = error.status_code
    title = TITLES.get(status, "There is nothing here")
    return _page(status, title, f"Cannot show this page: {error}.")


async def _failed(_request: Request, error: Exception) -> Response:
    problem = f"The hub failed ({type(error).__name__}); its log says how."
    return _page(DEFECT, "This went wrong", f"{problem} The devices play on.")


def _page(status: int, title: str, problem: str) -> Response:
    body = pages.refusal(title, html.escape(problem))
    headers = {**pages.HEADERS, **pages.FRESH}
    return Response(body, status, media_type=HTML, headers=headers)
