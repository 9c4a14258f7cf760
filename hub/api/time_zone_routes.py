"""The API routes of the sites' time zones."""

from http import HTTPStatus

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.series import SiteTimeZone, TimeZones
from edge.errors import RequestError
from edge.trust import authority
from edge.trust.sites import existing_sites, removed_sites, signed_zone
from hub.api import requests
from hub.api.openapi import Route
from hub.api.permissions import Access
from hub.fleet.rate_limits import QuotaReservation, ResourceQuota
from hub.intake.writer import StateWriter
from hub.readings import time_zones

REQUEST_MAX_BYTES = 1024


class TimeZoneRoutes(Struct, frozen=True):
    """Lists and sets the time zones in which the hub counts hours and days."""

    writer: StateWriter

    @Route("GET /v1/time-zones", Access.VIEW, "The time zone of each site", TimeZones)
    async def list_zones(self, _request: Request) -> Response:
        stored = time_zones.decode_zones(self.writer.get_db_metadata(time_zones.TIME_ZONES_DB_KEY))
        ledger = self.writer.state.ledger
        sites = sorted(existing_sites(ledger) | (stored.keys() - removed_sites(ledger)))
        return requests.as_json(TimeZones(sites={e: self.writer.series.zone(e) for e in sites}))

    @Route(
        "PUT /v1/sites/{name}/time-zone",
        Access.OPERATOR,
        "Set the time zone of a site's hourly and daily totals",
        SiteTimeZone,
        body=SiteTimeZone,
        errors=(400, 404, 409, 413),
    )
    async def set_zone(self, request: Request) -> Response:
        site = request.path_params["name"]
        ledger = self.writer.state.ledger
        operator = ledger.operators[request.state.operator]
        if not authority.scope_covers_device(operator.scope, site, {}):
            problem = f"site {site[:63]!r} is outside your scope; ask a fleet-wide operator"
            raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
        if site not in existing_sites(ledger):
            problem = f"site {site[:63]!r} does not exist; see `edgectl get sites`"
            raise requests.not_found(problem)
        if signed := signed_zone(ledger, site):
            problem = f"site {site} has the signed time zone {signed}"
            advice = "an operator without a scope can change it with this release's edgectl"
            raise RequestError(HTTPStatus.CONFLICT, "conflict", f"{problem}; {advice}")
        no_quota = QuotaReservation(ResourceQuota(total_max=0, sender_max=0), "")
        body = await requests.read_body(request, REQUEST_MAX_BYTES, no_quota)
        wanted = requests.decode_body(body, SiteTimeZone)
        if not time_zones.is_usable(wanted.zone):
            advice = "write one such as Europe/Berlin, or update the hub's tzdata"
            problem = f"the hub has no time zone {wanted.zone[:64]!r}; {advice}"
            raise requests.malformed_request_error(problem)
        before = self.writer.series.zone(site)
        if wanted.zone != before:
            await self.writer.update_db_metadata(
                time_zones.TIME_ZONES_DB_KEY,
                lambda text: time_zones.set_zone(text, site, wanted.zone),
            )
            text = f"changed the time zone of site {site} from {before} to {wanted.zone}"
            self.writer.emit_event("time-zone", site, text, operator=operator.name)
        return requests.as_json(wanted)
