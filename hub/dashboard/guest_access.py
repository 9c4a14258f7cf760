"""Guest access to the dashboard by link, for phones, wall displays and single sites.

This application serves only pages, on its own address. The link's secret is the cookie,
so the hub keeps no viewer sessions, and revoking a link ends every screen that uses it.
"""

import html
from collections.abc import Callable
from http import HTTPStatus

from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from edge.errors import RequestError
from edge.web import pages
from hub.api import requests
from hub.api.access_routes import SHARE_LINK_PATH_PREFIX
from hub.api.guard import Endpoint
from hub.dashboard.routes import HTML_MEDIA_TYPE, PAGE_HEADERS, Dashboard
from hub.dashboard.site_routes import SiteRoutes
from hub.fleet.rate_limits import RateLimiter
from hub.intake.writer import StateWriter
from hub.keys import links
from hub.keys.links import ShareLink

GUEST_COOKIE_NAME = "__Host-tutti"
"""The cookie that holds a dashboard link's secret. ``__Host-`` limits it to this host and HTTPS."""
ERROR_PAGE_TITLES: dict[int, str] = {
    HTTPStatus.UNAUTHORIZED: "A dashboard link is required",
    HTTPStatus.FORBIDDEN: "Access denied",
    HTTPStatus.TOO_MANY_REQUESTS: "Too many attempts",
}
NEW_LINK_HINT = "ask the operator of this system for a new link"
"""It names no command: the reader may be a customer, who must get a link for one site only."""


class SharedDashboardApp:
    """The ASGI application that serves the dashboard to holders of a dashboard link."""

    def __init__(
        self,
        writer: StateWriter,
        dashboard: Dashboard,
        rate_limits: RateLimiter,
        monotonic: Callable[[], float],
        sites: SiteRoutes | None = None,
    ) -> None:
        """Set up the routes. ``rate_limits`` throttles clients that use invalid dashboard links."""
        self._writer = writer
        self._rate_limits = rate_limits
        self._monotonic = monotonic
        login = Route(f"{SHARE_LINK_PATH_PREFIX}{{secret}}", self.log_in_with_share_link)
        site_routes = sites.routes(self.require_share_link) if sites else []
        self.app = Starlette(
            routes=[login, *site_routes, *dashboard.routes(self.require_share_link)],
            exception_handlers={
                HTTPException: _refused,
                RequestError: _refused,
                Exception: _failed,
            },
        )
        # It would redirect `/wall/` to whatever Host header the request has.
        self.app.router.redirect_slashes = False

    async def log_in_with_share_link(self, request: Request) -> Response:
        """Store a dashboard link's secret in a browser cookie that lasts until the link expires."""
        secret = request.path_params["secret"]
        link = self._link(request, secret)
        max_age = int(link.ends_at - self._writer.clock())
        cookie = f"{_cookie_name(link.site)}={secret}; Path=/; Max-Age={max_age}"
        headers = {**PAGE_HEADERS, "Set-Cookie": f"{cookie}; Secure; HttpOnly; SameSite=Lax"}
        body = pages.redirect_page(links.share_link_home_path(link))
        return Response(body, media_type=HTML_MEDIA_TYPE, headers=headers)

    def require_share_link(self, endpoint: Endpoint) -> Endpoint:
        """Wrap an endpoint so that it requires a dashboard link that grants access to the page."""

        async def guarded(request: Request) -> Response:
            name = _cookie_name(request.path_params.get("site", ""))
            cookies = request.headers.get("cookie", "")
            secret = pages.cookie_value(cookies, name)
            is_home = request.scope["path"] == "/"
            if is_home and not self._find(secret) and (site := self._site_of_cookies(cookies)):
                page = links.site_page_path(site)
                return RedirectResponse(page, HTTPStatus.SEE_OTHER, PAGE_HEADERS)
            link = self._link(request, secret)
            if not links.share_link_allows_path(link, request.scope["path"]):
                home = links.share_link_home_path(link)
                problem = f"this dashboard link only gives access to {home}"
                raise RequestError(HTTPStatus.FORBIDDEN, "not-shown", problem)
            request.state.operator = link.key
            request.state.is_guest = True
            request.state.series = link.series or ()
            request.state.is_authorised = lambda: self._find(secret) is not None
            return await endpoint(request)

        return guarded

    def _link(self, request: Request, secret: str) -> ShareLink:
        """Return the dashboard link with this secret; rate-limit clients with invalid ones."""
        link = self._find(secret) if secret else None
        if link is not None:
            return link
        if not self._rate_limits.take(requests.client_rate_limit_key(request), self._monotonic()):
            problem = "too many invalid dashboard links were tried; wait a moment"
            raise RequestError(HTTPStatus.TOO_MANY_REQUESTS, "too-many", problem)
        reason = (
            "the link is expired, revoked or invalid" if secret else "no dashboard link was given"
        )
        raise RequestError(HTTPStatus.UNAUTHORIZED, "no-link", f"{reason}; {NEW_LINK_HINT}")

    def _find(self, secret: str) -> ShareLink | None:
        return links.find_share_link(self._valid_links(), secret)

    def _site_of_cookies(self, header: str) -> str:
        """Return the first site for which a browser has a valid link, or ""."""
        pairs = (each.strip().partition("=") for each in header.split(";"))
        held = {(name, links.hash_share_link_secret(secret)) for name, _, secret in pairs}
        sites = (e.site for e in self._valid_links() if (_cookie_name(e.site), e.digest) in held)
        return min(sites, default="")

    def _valid_links(self) -> tuple[ShareLink, ...]:
        writer = self._writer
        return links.valid_share_links(writer.share_links, writer.state.ledger, writer.clock())


def _cookie_name(site: str) -> str:
    """Return a dashboard link's cookie name. It differs by site, so a browser can hold several."""
    return f"{GUEST_COOKIE_NAME}-{site}" if site else GUEST_COOKIE_NAME


async def _refused(_request: Request, error: Exception) -> Response:
    status: int = HTTPStatus.BAD_REQUEST
    if isinstance(error, RequestError):
        status = error.status
    elif isinstance(error, HTTPException):
        status = error.status_code
    title = ERROR_PAGE_TITLES.get(status, "Page not found")
    return _page(status, title, f"Cannot show this page: {error}.")


async def _failed(_request: Request, error: Exception) -> Response:
    problem = f"Internal error ({type(error).__name__}); see the hub's log. Devices keep running."
    return _page(HTTPStatus.INTERNAL_SERVER_ERROR, "Something went wrong", problem)


def _page(status: int, title: str, problem: str) -> Response:
    body = pages.error_page(title, html.escape(problem))
    return Response(body, status, media_type=HTML_MEDIA_TYPE, headers=PAGE_HEADERS)
