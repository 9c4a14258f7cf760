"""Guest access to the dashboard by link, for phones and wall displays.

This application serves only pages, on its own address. The link's secret is the cookie,
so the hub keeps no viewer sessions, and revoking a link ends every screen that uses it.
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
"""Browsers accept a ``__Host-`` cookie only from this exact host, and over TLS."""
TOO_MANY = 429
TITLES = {
    UNAUTHORISED: "A dashboard link is required",
    FORBIDDEN: "Access denied",
    TOO_MANY: "Too many attempts",
}
NEEDS_LINK = "an operator can create one with `edgectl dashboard --wall`"


class Visitors:
    """The ASGI application for browsers that come with a dashboard link."""

    def __init__(
        self,
        desk: Desk,
        dashboard: Dashboard,
        rate_limits: Buckets,
        monotonic: Callable[[], float],
    ) -> None:
        """The rate limit applies to invalid links, per client address."""
        self._desk = desk
        self._rate_limits = rate_limits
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
        # It would redirect `/wall/` to whatever Host header the request has.
        self.app.router.redirect_slashes = False

    async def enter(self, request: Request) -> Response:
        """Set the link's secret as a cookie that lasts until the link expires."""
        secret = request.path_params["secret"]
        link = self._link(request, secret)
        max_age = int(link.ends_at - self._desk.clock())
        cookie = f"{COOKIE}={secret}; Path=/; Max-Age={max_age}"
        headers = {
            **pages.HEADERS,
            **pages.FRESH,
            "Set-Cookie": f"{cookie}; Secure; HttpOnly; SameSite=Lax",
        }
        body = pages.entrance(links.home(link))
        return Response(body, media_type=HTML, headers=headers)

    def guarded(self, endpoint: Endpoint) -> Endpoint:
        """Wrap an endpoint so that it requires a link that covers the page."""

        async def guarded(request: Request) -> Response:
            secret = pages.cookie(request.headers.get("cookie", ""), COOKIE)
            link = self._link(request, secret)
            if not links.may_see(link, request.scope["path"]):
                problem = f"this link only gives access to {links.home(link)}"
                raise RequestError(FORBIDDEN, "not-shown", problem)
            request.state.is_welcome = lambda: self._find(secret) is not None
            return await endpoint(request)

        return guarded

    def _link(self, request: Request, secret: str) -> GuestLink:
        """Return a secret's link; rate-limit clients that send invalid ones."""
        link = self._find(secret) if secret else None
        if link is not None:
            return link
        address = rates.sender(request.client.host if request.client else "")
        if not self._rate_limits.take(address, self._monotonic()):
            problem = "too many invalid links were tried; wait a moment"
            raise RequestError(TOO_MANY, "too-many", problem)
        reason = (
            "the link is expired, revoked or invalid" if secret else "no link given"
        )
        raise RequestError(UNAUTHORISED, "no-link", f"{reason}; {NEEDS_LINK}")

    def _find(self, secret: str) -> GuestLink | None:
        stored = links.parse(self._desk.kept(links.KEPT))
        now, ledger = self._desk.clock(), self._desk.state.ledger
        return links.find(links.good(stored, ledger, now), secret)


async def _refused(_request: Request, error: Exception) -> Response:
    status = BAD_REQUEST
    if isinstance(error, RequestError):
        status = error.status
    elif isinstance(error, HTTPException):
        status = error.status_code
    title = TITLES.get(status, "Page not found")
    return _page(status, title, f"Cannot show this page: {error}.")


async def _failed(_request: Request, error: Exception) -> Response:
    problem = f"Internal error ({type(error).__name__}); see the hub's log."
    return _page(DEFECT, "Something went wrong", f"{problem} Devices keep running.")


def _page(status: int, title: str, problem: str) -> Response:
    body = pages.refusal(title, html.escape(problem))
    headers = {**pages.HEADERS, **pages.FRESH}
    return Response(body, status, media_type=HTML, headers=headers)
