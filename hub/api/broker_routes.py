"""API routes for the MQTT broker: certificate revocation list (CRL) and tests."""

from collections.abc import Callable

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.errors import RequestError
from hub.api import requests
from hub.intake.writer import StateWriter
from hub.keys import authority

PEM = "application/x-pem-file"
CONFLICT = 409
DAY = 24 * 3600.0


class BrokerRoutes(Struct):
    """The broker routes. ``admit`` raises if a client exceeds its rate limit."""

    desk: StateWriter
    admit: Callable[[Request], object]
    cached_crl: tuple[object, bytes] = (None, b"")
    """The cache key and content of the last CRL."""

    async def crl(self, request: Request) -> Response:
        """Return the CRL (public). It is regenerated daily and on every change."""
        self.admit(request)
        async with self.desk.committed_state() as state:
            now = self.desk.clock()
            serials = state.revoked_serials(now)
        if (key := (serials, now // DAY)) != self.cached_crl[0]:
            ca = self.desk.identity.ca
            self.cached_crl = key, authority.crl(ca, serials, now, number=int(now))
        return Response(self.cached_crl[1], media_type=PEM)

    async def checks(self, _request: Request) -> Response:
        """Test the broker and return the results."""
        if not self.desk.queue.can_check_broker:
            problem = "cannot test the broker: it has not started; see the hub's log"
            raise RequestError(CONFLICT, "no-broker", problem)
        return requests.as_json(await self.desk.queue.check_broker())
