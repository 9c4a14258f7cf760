"""`/metrics`: the fleet for Prometheus, to whom an operator gave a token.

A large fleet is written down in parts, and everybody else has a turn between them.
"""

import asyncio
from collections.abc import Callable

from starlette.requests import Request
from starlette.responses import Response

from edge.api.access import RevokedIntegrations
from edge.errors import RequestError
from hub.api import requests, rows
from hub.api.requests import UNAUTHORISED
from hub.intake.writer import Desk
from hub.integrations import metrics, tokens
from hub.integrations.exposition import CONTENT_TYPE, Exposition
from hub.store.credentials import REVOKED_TOKENS

AT_ONCE = 50
"""Devices until somebody else has a turn: about 5 ms."""


class Metrics:
    """The endpoint; ``admit`` raises for an address that was refused too often."""

    def __init__(
        self, desk: Desk, version: str, admit: Callable[[Request], object]
    ) -> None:
        """Read nothing yet."""
        self._desk = desk
        self._version = version
        self._admit = admit

    async def answer(self, request: Request) -> Response:
        """Return the metrics to whoever shows a token."""
        scheme, _, token = request.headers.get("authorization", "").partition(" ")
        ledger, revoked = self._desk.state.ledger, self._desk.kept(REVOKED_TOKENS)
        reader = tokens.reader(token.strip(), ledger, revoked)
        if scheme.lower() != "bearer" or not reader:
            self._admit(request)
            problem = "no integration has this token: see `edgectl integrations`"
            raise RequestError(UNAUTHORISED, "no-token", problem)
        found = await self._exposition()
        return Response("".join(found.text()), headers={"Content-Type": CONTENT_TYPE})

    async def revoked(self, _request: Request) -> Response:
        """Return the enabled integrations whose token is refused."""
        ledger, revoked = self._desk.state.ledger, self._desk.kept(REVOKED_TOKENS)
        names = tokens.revoked_names(ledger, revoked)
        return requests.as_json(RevokedIntegrations(names=names))

    async def _exposition(self) -> Exposition:
        found, view = Exposition(), self._desk.state.view(self._desk.clock())
        metrics.hub(found, self._version, self._desk.backlog.counters)
        metrics.deployments(found, rows.deployments(view))
        for count, (name, standing) in enumerate(view.standings.items()):
            if not standing.is_revoked:
                ends = (each.not_after for each in view.issued.get(name, ()))
                latest = self._desk.history.latest(name)
                row = rows.node(view, standing)
                metrics.node(found, row, latest, max(ends, default=0.0))
                if standing.heard:
                    metrics.jobs(found, row, standing.heard.report.replicas)
            if count % AT_ONCE == 0:
                await asyncio.sleep(0)
        return found
