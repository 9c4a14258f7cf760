"""`/metrics`: fleet metrics for Prometheus, authenticated by a bearer token.

A large fleet is rendered in batches, so that other requests are not blocked.
"""

import asyncio
from collections.abc import Callable
from http import HTTPStatus

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge.api.access import RevokedIntegrations
from edge.errors import RequestError
from hub.api import requests, rows
from hub.api.openapi import Raw, Route
from hub.api.permissions import Access
from hub.fleet import replication
from hub.intake.writer import StateWriter
from hub.integrations import metrics, tokens
from hub.integrations.exposition import CONTENT_TYPE, MetricsPage
from hub.store.credentials import REVOKED_TOKENS_DB_KEY

DEVICES_PER_RENDER_BATCH = 50
"""How many devices' metrics are rendered (about 5 ms) before yielding to the event loop."""
SERIES_PER_RENDER_BATCH = 250


class MetricsRoutes(Struct):
    """Serves the Prometheus `/metrics` endpoint, and rate-limits requests with an invalid token."""

    _writer: StateWriter
    _version: str
    _admit: Callable[[Request], object]

    @Route(
        "GET /metrics",
        Access.METRICS_TOKEN,
        "Fleet metrics for Prometheus",
        Raw("metrics in Prometheus' text format", "text/plain", {"type": "string"}),
        errors=(401,),
    )
    async def scrape(self, request: Request) -> Response:
        token = requests.bearer_token(request)
        ledger = self._writer.state.ledger
        revoked = self._writer.get_db_metadata(REVOKED_TOKENS_DB_KEY)
        if token is None or not tokens.find_integration_by_token(token, ledger, revoked):
            self._admit(request)
            problem = "missing or invalid metrics token: see `edgectl integrations`"
            raise RequestError(HTTPStatus.UNAUTHORIZED, "no-token", problem)
        exposition = await self._exposition()
        return Response("".join(exposition.render()), headers={"Content-Type": CONTENT_TYPE})

    @Route(
        "GET /v1/integrations/revoked",
        Access.VIEW,
        "Integrations whose metrics token has been revoked",
        RevokedIntegrations,
    )
    async def list_revoked(self, _request: Request) -> Response:
        ledger = self._writer.state.ledger
        revoked = self._writer.get_db_metadata(REVOKED_TOKENS_DB_KEY)
        names = tokens.revoked_integration_names(ledger, revoked)
        return requests.as_json(RevokedIntegrations(names=names))

    async def _exposition(self) -> MetricsPage:
        exposition = MetricsPage()
        now = self._writer.clock()
        view = self._writer.state.view(now)
        metrics.add_hub_metrics(exposition, self._version, self._writer.backlog.counters)
        metrics.add_deployment_metrics(exposition, rows.deployment_rows(view))
        upgrade = self._writer.state.plan_upgrade(view.statuses, now)
        metrics.add_upgrade_metrics(exposition, upgrade.progress)
        units = replication.replicated_units(
            view.targets.deployments,
            view.statuses.values(),
            view.placement.places,
            now,
            view.targets.previous,
        )
        closed = {name for name, link in view.connectivity.items() if link.closure}
        metrics.add_replication_metrics(exposition, units, closed)
        for count, (name, device) in enumerate(view.statuses.items()):
            if not device.is_revoked:
                expiries = (each.not_after for each in view.issued.get(name, ()))
                latest = self._writer.history.latest(name)
                row = rows.node_row(view, device)
                metrics.add_device_metrics(exposition, row, latest, max(expiries, default=0.0))
                metrics.add_job_metrics(exposition, row, device.replicas)
            if count % DEVICES_PER_RENDER_BATCH == 0:
                await asyncio.sleep(0)
        for count, series in enumerate(self._writer.series.rows(view, now)):
            metrics.add_series_metrics(exposition, series)
            if count % SERIES_PER_RENDER_BATCH == 0:
                await asyncio.sleep(0)
        return exposition
