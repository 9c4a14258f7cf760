"""API routes for read-only access: dashboard links and MQTT certificates.

Only operators with fleet-wide permissions (no scope) may create or revoke them.
"""

import base64
import secrets
from functools import partial
from http import HTTPStatus

from msgspec import Struct, structs
from starlette.requests import Request
from starlette.responses import Response

from edge.api.access import Certificates
from edge.api.links import LinkMade, Links, LinkSeries, LinkWish
from edge.errors import RequestError
from edge.trust import Ledger
from edge.trust.device_rules import READ_ONLY_CLIENT_PREFIX
from edge.trust.sites import existing_sites
from hub.api import requests
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.fleet.rate_limits import QuotaReservation, ResourceQuota
from hub.intake.writer import StateWriter
from hub.keys import links, readers, viewers
from hub.keys.links import ShareLink

LINK_REQUEST_MAX_BYTES = 4096  # bytes
LINK_SECRET_BYTES = 10
"""Length of a dashboard link's secret: 80 bits, unguessable but short enough to type on a TV."""
SHARE_LINK_PATH_PREFIX = "/enter/"


class DashboardLinkRoutes(Struct):
    """Routes that create, list, change and revoke read-only dashboard links."""

    _writer: StateWriter
    _url: str
    """The dashboard's public URL, or "" if it is disabled."""

    @Route("GET /v1/links", Access.VIEW, "Read-only dashboard links", Links)
    async def list(self, _request: Request) -> Response:
        rows = links.share_link_rows(self._retained_links(), self._writer.state.ledger)
        now = self._writer.clock()
        return requests.as_json(Links(links=tuple(row for row in rows if row.ends_at > now)))

    @Route(
        "POST /v1/links",
        Access.OPERATOR,
        "Create a dashboard link",
        LinkMade,
        body=LinkWish,
        errors=(400, 409, 413),
    )
    async def create(self, request: Request) -> Response:
        """Create a dashboard link. Its URL is returned only in this response."""
        return await self._create(request, site="")

    @Route(
        "POST /v1/sites/{name}/links",
        Access.OPERATOR,
        "Create a dashboard link that shows only one site",
        LinkMade,
        body=LinkWish,
        errors=(400, 409, 413),
    )
    async def create_for_site(self, request: Request) -> Response:
        """Create a dashboard link that shows only one site.

        This is a separate route, because an older hub would ignore a field and show the whole
        fleet.
        """
        return await self._create(request, site=request.path_params["name"])

    async def _create(self, request: Request, *, site: str) -> Response:
        ledger = self._writer.state.ledger
        operator = require_fleet_wide_operator(request, ledger, "make a link")
        if site and site not in existing_sites(ledger):
            problem = f"site {site[:63]!r} does not exist; see `edgectl get sites`"
            raise RequestError(HTTPStatus.BAD_REQUEST, "no-site", problem)
        if not self._url:
            problem = "the hub's shared dashboard is disabled: set `dashboard` in hub.toml"
            raise RequestError(HTTPStatus.BAD_REQUEST, "no-dashboard", problem)
        spec = requests.decode_body(await _read_link_request(request), LinkWish)
        secret = base64.b32encode(secrets.token_bytes(LINK_SECRET_BYTES)).decode().lower()
        now = self._writer.clock()
        link = ShareLink(
            name=spec.name,
            digest=links.hash_share_link_secret(secret),
            shows="all" if site else spec.shows,
            key=request.state.operator,
            made_at=now,
            ends_at=now + spec.lasts,
            series=spec.series,
            site=site,
        )
        await self._writer.update_db_metadata(link.db_key, lambda _: self._add(link))
        shown = f"site {site}" if site else link.shows
        text = f"created a read-only dashboard link that shows {shown}"
        self._writer.emit_event("link", link.name, text, operator=operator)
        url = f"{self._url}{SHARE_LINK_PATH_PREFIX}{secret}"
        return requests.as_json(LinkMade(url=url, ends_at=link.ends_at, series=spec.series))

    @Route("DELETE /v1/links/{name}", Access.OPERATOR, "Revoke a dashboard link", Links)
    async def revoke(self, request: Request) -> Response:
        """Revoke a dashboard link; browsers that use it lose access."""
        operator = require_fleet_wide_operator(request, self._writer.state.ledger, "revoke a link")
        name = request.path_params["name"]
        for key in self._db_keys(name):
            await self._writer.update_db_metadata(key, partial(self._drop, key, name))
        self._writer.changes.notify()
        self._writer.emit_event("link", name, "the dashboard link was revoked", operator=operator)
        return await self.list(request)

    @Route(
        "PUT /v1/links/{name}/series",
        Access.OPERATOR,
        "Change the application metrics that a dashboard link shows",
        Links,
        body=LinkSeries,
        errors=(400, 413),
    )
    async def set_series(self, request: Request) -> Response:
        """Change which series a dashboard link shows. It keeps its URL and its expiry."""
        operator = require_fleet_wide_operator(request, self._writer.state.ledger, "change a link")
        name = request.path_params["name"]
        series = requests.decode_body(await _read_link_request(request), LinkSeries).series
        for key in self._db_keys(name):
            await self._writer.update_db_metadata(key, partial(self._refilter, key, name, series))
        self._writer.changes.notify()
        text = f"the dashboard link now shows the series {', '.join(series) or 'none'}"
        self._writer.emit_event("link", name, text, operator=operator)
        return await self.list(request)

    def _db_keys(self, name: str) -> tuple[str, ...]:
        """Return the database keys that store the link ``name``; raise a 404 error if none do.

        Fleet-wide links and site links are stored in two lists. A name can be in both, because an
        older hub release knows only the first list and may have reused the name.
        """
        keys = {each.db_key for each in self._retained_links() if each.name == name}
        if not keys:
            raise requests.not_found(f"there is no dashboard link {name[:63]!r}")
        return tuple(sorted(keys))

    def _refilter(self, db_key: str, name: str, series: tuple[str, ...], _stored: str) -> str:
        """Return the JSON to store under ``db_key``, with the link ``name`` limited to ``series``.

        ``series`` has the patterns of the series that the link may show. The previous database
        value, ``_stored``, is not needed.
        """
        listed = (each for each in self._retained_links() if each.db_key == db_key)
        changed = [structs.replace(e, series=series) if e.name == name else e for e in listed]
        return links.encode_share_links(changed)

    def _retained_links(self) -> tuple[ShareLink, ...]:
        writer = self._writer
        return links.retained_share_links(writer.share_links, writer.state.ledger, writer.clock())

    def _add(self, link: ShareLink) -> str:
        """Return the encoded links with this one, which replaces an expired link of its name."""
        kept = [
            e for e in self._retained_links() if e.name != link.name or e.ends_at > link.made_at
        ]
        if any(each.name == link.name for each in kept):
            problem = f"link {link.name!r} already exists; revoke it or use --name"
            raise RequestError(HTTPStatus.CONFLICT, "conflict", problem)
        kept = [each for each in kept if each.db_key == link.db_key]
        limit = links.SITE_LINKS_MAX if link.site else links.SHARE_LINKS_MAX
        expired = [each for each in kept if each.ends_at <= link.made_at]
        if expired and len(kept) >= limit:
            kept.remove(min(expired, key=lambda each: each.ends_at))
        if len(kept) >= limit:
            problem = f"there are {len(kept)} dashboard links already; revoke some"
            raise RequestError(HTTPStatus.BAD_REQUEST, "too-many", problem)
        return links.encode_share_links((*kept, link))

    def _drop(self, db_key: str, name: str, _stored: str) -> str:
        """Return one encoded list of dashboard links, without the named link."""
        listed = (each for each in self._retained_links() if each.db_key == db_key)
        return links.encode_share_links([each for each in listed if each.name != name])


def require_fleet_wide_operator(request: Request, ledger: Ledger, action: str) -> str:
    """Return the requesting operator's name; raise 403 if they lack fleet-wide permissions."""
    key = request.state.operator
    if key not in readers.fleet_wide_operator_keys(ledger):
        problem = f"cannot {action}: only an operator with fleet-wide permissions may do that"
        raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
    return readers.operator_name(ledger, key)


async def _read_link_request(request: Request) -> bytes:
    # The body is too small to need a memory quota.
    no_quota = QuotaReservation(ResourceQuota(total_max=0, sender_max=0), "")
    return await requests.read_body(request, LINK_REQUEST_MAX_BYTES, no_quota)


class CertificateRoutes(Struct):
    """Routes that list and revoke read-only MQTT certificates.

    Certificates are issued elsewhere, in response to a signed request.
    """

    writer: StateWriter

    @Route("GET /v1/certificates", Access.VIEW, "Read-only MQTT certificates", Certificates)
    async def list(self, _request: Request) -> Response:
        async with self.writer.committed_state() as state:
            now = self.writer.clock()
            rows = state.viewers.rows(state.issued, state.ledger, now)
            expired = state.viewers.expired_rows(state.issued, state.ledger, now)
        return requests.as_json(Certificates(certificates=rows, expired=expired))

    @Route(
        "DELETE /v1/certificates/{name}",
        Access.OPERATOR,
        "Revoke all read-only MQTT certificates with this name",
        Certificates,
    )
    async def revoke(self, request: Request) -> Response:
        """Revoke all read-only MQTT certificates that have the given name; idempotent."""
        writer = self.writer
        name = request.path_params["name"]
        operator = require_fleet_wide_operator(request, writer.state.ledger, "revoke a certificate")

        def add_revoked(stored: str) -> str:
            issued = writer.state.issued.get(READ_ONLY_CLIENT_PREFIX + name)
            if not issued:
                problem = f"there is no MQTT certificate {name[:63]!r}"
                raise requests.not_found(f"{problem}; see `edgectl mqtt list`")
            return viewers.add_revoked_keys(stored, issued)

        await writer.update_db_metadata(viewers.REVOKED_META_KEY, add_revoked)
        writer.queue.access_due.set()
        writer.emit_event("access", name, "revoked the MQTT certificate", operator=operator)
        return await self.list(request)
