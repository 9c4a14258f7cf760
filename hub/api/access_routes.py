"""Links to the dashboard over HTTPS: only unscoped operators make and revoke them."""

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
from edge.trust.devices import VIEWER_PREFIX
from hub.api import requests
from hub.api.requests import BAD_REQUEST, NOT_FOUND
from hub.fleet.rates import Hold, Shares
from hub.intake.submitted import FORBIDDEN
from hub.intake.writer import Desk
from hub.keys import links, readers, viewers
from hub.keys.links import GuestLink

WISH_MAX = 4096  # bytes
CONFLICT = 409
SECRET_BYTES = 10
"""80 bits: nobody guesses them, and somebody may have to type them on a television."""
ENTER = "/enter/"
"""What the path of a link begins with."""

Endpoint = Callable[[Request], Awaitable[Response]]


class LinkRoutes:
    """``url`` is where browsers reach the hub, "" where they do not."""

    def __init__(self, desk: Desk, url: str) -> None:
        """Read nothing yet."""
        self._desk = desk
        self._url = url

    def routes(self, guarded: Callable[[Endpoint], Endpoint]) -> list[Route]:
        """Return what operators may ask."""
        return [
            Route("/v1/links", guarded(self.make), methods=["POST"]),
            Route("/v1/links", guarded(self.list), methods=["GET"]),
            Route("/v1/links/{name}", guarded(self.revoke), methods=["DELETE"]),
        ]

    async def list(self, _request: Request) -> Response:
        """Return the links that are good."""
        found = links.rows(self._good(), self._desk.state.ledger)
        return requests.as_json(Links(links=found))

    async def make(self, request: Request) -> Response:
        """Make a link; its address is told this once."""
        operator = require_unscoped(request, self._desk.state.ledger, "make a link")
        if not self._url:
            problem = "this hub shows no pages to phones and walls: set `dashboard`"
            raise RequestError(
                BAD_REQUEST, "no-dashboard", f"{problem} in its hub.toml"
            )
        wish = await _wish(request)
        secret = base64.b32encode(secrets.token_bytes(SECRET_BYTES)).decode().lower()
        now = self._desk.clock()
        link = GuestLink(
            name=wish.name,
            digest=links.digest(secret),
            shows=wish.shows,
            key=request.state.operator,
            made_at=now,
            ends_at=now + wish.lasts,
        )
        await self._desk.keep(links.KEPT, lambda _: self._with(link))
        text = f"a link shows {link.shows}: who has it may look"
        self._desk.tell("link", link.name, text, operator=operator)
        made = LinkMade(url=f"{self._url}{ENTER}{secret}", ends_at=link.ends_at)
        return requests.as_json(made)

    async def revoke(self, request: Request) -> Response:
        """End a link; who looks by it sees no more."""
        operator = require_unscoped(request, self._desk.state.ledger, "revoke a link")
        name = request.path_params["name"]
        await self._desk.keep(links.KEPT, lambda _: self._without(name))
        self._desk.changes.notify()
        self._desk.tell("link", name, "the link was revoked", operator=operator)
        return await self.list(request)

    def _good(self) -> tuple[GuestLink, ...]:
        kept = links.parse(self._desk.kept(links.KEPT))
        return links.good(kept, self._desk.state.ledger, self._desk.clock())

    def _with(self, link: GuestLink) -> str:
        found = self._good()
        if any(each.name == link.name for each in found):
            problem = f"there is a link {link.name!r} already; revoke it, or use --name"
            raise RequestError(CONFLICT, "conflict", problem)
        if len(found) >= links.LINKS_MAX:
            problem = f"there are {len(found)} links already; revoke some"
            raise RequestError(BAD_REQUEST, "too-many", problem)
        return links.written((*found, link))

    def _without(self, name: str) -> str:
        found = self._good()
        rest = [each for each in found if each.name != name]
        if len(rest) == len(found):
            raise RequestError(
                NOT_FOUND, "not-found", f"there is no link {name[:63]!r}"
            )
        return links.written(rest)


def require_unscoped(request: Request, ledger: Ledger, action: str) -> str:
    """Return the name of the request's operator; refuse one that has a scope."""
    key = request.state.operator
    if key not in readers.unscoped_keys(ledger):
        problem = f"only an operator without a scope may {action}: it covers every site"
        raise RequestError(FORBIDDEN, "out-of-scope", problem)
    return readers.operator_name(ledger, key)


async def _wish(request: Request) -> LinkWish:
    none = Hold(Shares(all_max=0, each_max=0), "")  # it is too small to count
    body = await requests.body(request, WISH_MAX, none)
    try:
        return msgspec.json.decode(body, type=LinkWish)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise RequestError(BAD_REQUEST, "malformed", str(error)) from error


class CertificateRoutes(Struct):
    """Certificates are issued elsewhere, in answer to a signed request."""

    desk: Desk

    async def list(self, _request: Request) -> Response:
        """Return the certificates that have not expired."""
        async with self.desk.settled() as state:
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

        await desk.keep(viewers.REVOKED, add_revoked)
        desk.agenda.to_admit.set()
        desk.tell("access", name, "revoked the MQTT certificate", operator=operator)
        return await self.list(request)
