"""API routes for read-only access: dashboard links and MQTT certificates.

Only operators without a scope may create or revoke them.
"""

import base64
import secrets
from collections.abc import Awaitable, Callable

import msgspec
from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from edge.api.access import Certificates
from edge.api.links import LinkMade, Links, LinkWish
from edge.errors import RequestError
from edge.trust import Ledger
from edge.trust.device_rules import VIEWER_PREFIX
from hub.api import requests
from hub.api.requests import BAD_REQUEST, NOT_FOUND
from hub.fleet.rate_limits import Quota, Reservation
from hub.intake.bundles import FORBIDDEN
from hub.intake.writer import StateWriter
from hub.keys import links, readers, viewers
from hub.keys.links import GuestLink

LINK_REQUEST_MAX = 4096  # bytes
CONFLICT = 409
SECRET_BYTES = 10
"""80 bits: too many to guess, yet few enough to type on a television."""
LINK_PATH_PREFIX = "/enter/"

Endpoint = Callable[[Request], Awaitable[Response]]


class LinkRoutes:
    """Routes that create, list and revoke read-only dashboard links."""

    def __init__(self, desk: StateWriter, url: str) -> None:
        """``url`` is the dashboard's public URL, or "" if it is disabled."""
        self._desk = desk
        self._url = url

    def routes(self, guarded: Callable[[Endpoint], Endpoint]) -> list[Route]:
        """Return the routes, each wrapped in the session check ``guarded``."""
        return [
            Route("/v1/links", guarded(self.create), methods=["POST"]),
            Route("/v1/links", guarded(self.list), methods=["GET"]),
            Route("/v1/links/{name}", guarded(self.revoke), methods=["DELETE"]),
        ]

    async def list(self, _request: Request) -> Response:
        """List the valid links."""
        rows = links.rows(self._valid_links(), self._desk.state.ledger)
        return requests.as_json(Links(links=rows))

    async def create(self, request: Request) -> Response:
        """Create a link. Its URL is returned only this once."""
        operator = require_unscoped(request, self._desk.state.ledger, "make a link")
        if not self._url:
            problem = "the hub's shared dashboard is disabled: set `dashboard`"
            raise RequestError(BAD_REQUEST, "no-dashboard", f"{problem} in its hub.toml")
        spec = await _read_link_request(request)
        secret = base64.b32encode(secrets.token_bytes(SECRET_BYTES)).decode().lower()
        now = self._desk.clock()
        link = GuestLink(
            name=spec.name,
            digest=links.digest(secret),
            shows=spec.shows,
            key=request.state.operator,
            made_at=now,
            ends_at=now + spec.lasts,
        )
        await self._desk.update_meta(links.LINKS_KEY, lambda _: self._encode_with(link))
        text = f"created a read-only dashboard link that shows {link.shows}"
        self._desk.emit_event("link", link.name, text, operator=operator)
        created = LinkMade(url=f"{self._url}{LINK_PATH_PREFIX}{secret}", ends_at=link.ends_at)
        return requests.as_json(created)

    async def revoke(self, request: Request) -> Response:
        """Revoke a link; browsers that use it lose access."""
        operator = require_unscoped(request, self._desk.state.ledger, "revoke a link")
        name = request.path_params["name"]
        await self._desk.update_meta(links.LINKS_KEY, lambda _: self._encode_without(name))
        self._desk.changes.notify()
        self._desk.emit_event("link", name, "the link was revoked", operator=operator)
        return await self.list(request)

    def _valid_links(self) -> tuple[GuestLink, ...]:
        stored = links.parse(self._desk.get_meta(links.LINKS_KEY))
        return links.valid_links(stored, self._desk.state.ledger, self._desk.clock())

    def _encode_with(self, link: GuestLink) -> str:
        valid = self._valid_links()
        if any(each.name == link.name for each in valid):
            problem = f"link {link.name!r} already exists; revoke it or use --name"
            raise RequestError(CONFLICT, "conflict", problem)
        if len(valid) >= links.LINKS_MAX:
            problem = f"there are {len(valid)} links already; revoke some"
            raise RequestError(BAD_REQUEST, "too-many", problem)
        return links.encode((*valid, link))

    def _encode_without(self, name: str) -> str:
        valid = self._valid_links()
        remaining = [each for each in valid if each.name != name]
        if len(remaining) == len(valid):
            raise RequestError(NOT_FOUND, "not-found", f"there is no link {name[:63]!r}")
        return links.encode(remaining)


def require_unscoped(request: Request, ledger: Ledger, action: str) -> str:
    """Return the name of the request's operator; refuse one that has a scope."""
    key = request.state.operator
    if key not in readers.unscoped_keys(ledger):
        problem = f"only an operator without a scope may {action}: it covers every site"
        raise RequestError(FORBIDDEN, "out-of-scope", problem)
    return readers.operator_name(ledger, key)


async def _read_link_request(request: Request) -> LinkWish:
    no_quota = Reservation(Quota(total_max=0, sender_max=0), "")  # too small to need a memory quota
    body = await requests.read_body(request, LINK_REQUEST_MAX, no_quota)
    try:
        return msgspec.json.decode(body, type=LinkWish)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise RequestError(BAD_REQUEST, "malformed", str(error)) from error


class CertificateRoutes(Struct):
    """Routes that list and revoke read-only MQTT certificates.

    Certificates are issued elsewhere, in response to a signed request.
    """

    desk: StateWriter

    async def list(self, _request: Request) -> Response:
        """Return the certificates that have not expired."""
        async with self.desk.committed_state() as state:
            rows = state.viewers.rows(state.issued, state.ledger, self.desk.clock())
        return requests.as_json(Certificates(certificates=rows))

    async def revoke(self, request: Request) -> Response:
        """Revoke every certificate of a name; doing so twice is not an error."""
        desk, name = self.desk, request.path_params["name"]
        operator = require_unscoped(request, desk.state.ledger, "revoke a certificate")

        def add_revoked(stored: str) -> str:
            issued = desk.state.issued.get(VIEWER_PREFIX + name)
            if not issued:
                problem = f"there is no MQTT certificate {name[:63]!r}"
                advice = "see `edgectl mqtt list`"
                raise RequestError(NOT_FOUND, "not-found", f"{problem}; {advice}")
            return viewers.add_revoked(stored, issued)

        await desk.update_meta(viewers.REVOKED, add_revoked)
        desk.queue.access_due.set()
        desk.emit_event("access", name, "revoked the MQTT certificate", operator=operator)
        return await self.list(request)
