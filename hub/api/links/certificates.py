"""Routes that list and revoke read-only MQTT certificates."""

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.access import Certificates
from edge.errors import RequestError
from edge.trust.devices import VIEWER_PREFIX
from hub.api import requests
from hub.api.links.routes import require_unscoped
from hub.api.requests import NOT_FOUND
from hub.intake.writer import Desk
from hub.keys import viewers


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
