"""Assembles the hub's API from its route groups, which are in the ``*_routes`` modules.

Each handler declares its path, access and description with `@Route`, and docs/internals/protocol.md
explains them. `hub.api.guard` enforces the access. Every body is size-limited before it is read,
and every error has a reason code.
"""

from typing import Any

from msgspec import Struct
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from edge import envelope
from edge.errors import RequestError, StoreError
from edge.util.rate_limit import RateLimit
from hub.api import openapi, requests
from hub.api.access_routes import CertificateRoutes, DashboardLinkRoutes
from hub.api.audit_routes import AuditRoutes
from hub.api.blob_routes import BlobRoutes
from hub.api.bundle_routes import BundleRoutes
from hub.api.call_routes import RemoteCallRoutes
from hub.api.deployment_routes import DeploymentRoutes
from hub.api.device_routes import DeviceRoutes
from hub.api.document_routes import DocumentRoutes, TrustRoutes
from hub.api.export_routes import ExportRoutes
from hub.api.fleet_routes import FleetRoutes
from hub.api.guard import RequestGuard
from hub.api.hub_routes import ApiInfo, BrokerRoutes, HubRoutes
from hub.api.loss_routes import LossRoutes
from hub.api.metrics_route import MetricsRoutes
from hub.api.openapi import Route
from hub.api.package_routes import PackageRoutes
from hub.api.permissions import Access, hidden_records
from hub.api.polling import DevicePaginator, LongPoller
from hub.api.series_routes import SeriesRoutes
from hub.api.session_routes import SessionRoutes
from hub.api.time_zone_routes import TimeZoneRoutes
from hub.api.unlock_routes import UnlockRoutes
from hub.fleet.rate_limits import ResourceQuota
from hub.intake.writer import StateWriter
lazy from hub.integrations import asyncapi

RATE_LIMIT = RateLimit(burst=200.0, per_second=20.0)
"""Rate limit on rejected, duplicate and unauthenticated requests, per client address.

It is high enough for 100 devices behind one router to enrol at once, and to retry after a power
cut.
"""
TOTAL_BODY_BYTES_MAX = 64 * envelope.BUNDLE_MAX
CLIENT_BODY_BYTES_MAX = 16 * envelope.BUNDLE_MAX
"""Bytes of request bodies in memory, in total and per address.

A body may arrive slowly, and `edgectl` sends one at a time.
"""


class Api:
    """The hub's HTTP API: the route handlers and the ASGI application (``app``) that serves them.

    Call ``poll.close()`` at shutdown to end the waiting long polls.
    """

    def __init__(
        self, writer: StateWriter, info: ApiInfo, rate_limit: RateLimit = RATE_LIMIT
    ) -> None:
        """Set up the routes. ``rate_limit`` throttles rejected requests, per client address."""
        self.poll = LongPoller(changes=writer.changes)
        self.guard = RequestGuard(writer, rate_limit)
        bodies = ResourceQuota(total_max=TOTAL_BODY_BYTES_MAX, sender_max=CLIENT_BODY_BYTES_MAX)
        pages = DevicePaginator(lambda: writer.state.view(writer.clock()))
        # Routes are matched in the order of these attributes.
        self.hubs = HubRoutes(writer, info)
        self.trust = TrustRoutes(writer, self.guard)
        self.broker = BrokerRoutes(writer)
        self.documents = DocumentRoutes(writer, self.guard, bodies)
        self.sessions = SessionRoutes(writer, self.guard, bodies)
        self.devices = DeviceRoutes(writer, self.poll, pages)
        self.deployments = DeploymentRoutes(writer, self.poll)
        self.fleet = FleetRoutes(writer, self.poll)
        self.packages = PackageRoutes(info.packages, self.guard)
        self.descriptions = DescriptionRoutes(info.version)
        self.calls = RemoteCallRoutes(writer=writer, poll=self.poll, bodies=bodies)
        self.links = DashboardLinkRoutes(writer, info.dashboard)
        self.bundles = BundleRoutes(writer, bodies)
        self.certificates = CertificateRoutes(writer)
        self.audit = AuditRoutes(
            writer.database, lambda key: hidden_records(key, "", writer.state.ledger)
        )
        self.exports = ExportRoutes(writer, bodies)
        self.blobs = BlobRoutes(writer)
        self.losses = LossRoutes(writer)
        self.series = SeriesRoutes(writer)
        self.time_zones = TimeZoneRoutes(writer)
        self.unlocking = UnlockRoutes(writer, self.guard, bodies)
        self.metrics = MetricsRoutes(writer, info.version, self.guard.admit)
        self.app = Starlette(
            exception_handlers={
                HTTPException: requests.handle_request_error,
                RequestError: requests.handle_request_error,
                ClientDisconnect: requests.handle_request_error,
                StoreError: requests.handle_store_error,
                Exception: requests.handle_internal_error,
            }
        )
        for group in vars(self).values():
            if type(group) in ROUTE_GROUPS:
                self._add_routes(group)

    def _add_routes(self, group: object) -> None:
        for handler, route in openapi.declared_routes(type(group)).items():
            endpoint = getattr(group, handler)
            if route.admits_devices:
                endpoint = self.guard.require_device_or_session(endpoint, route.access)
            elif route.access.needs_session:
                endpoint = self.guard.require_session(endpoint, route.access)
            self.app.router.add_route(route.path, endpoint, methods=[route.method])


class DescriptionRoutes(Struct):
    """Serves the descriptions of the API and of the MQTT topics."""

    version: str

    @Route("GET /openapi.json", Access.PUBLIC, "This OpenAPI document", dict[str, Any])
    async def openapi_document(self, _request: Request) -> Response:
        return requests.as_json(openapi.openapi_document(ROUTE_GROUPS, self.version))

    @Route(
        "GET /asyncapi.json",
        Access.PUBLIC,
        "The AsyncAPI description of the MQTT topics",
        dict[str, Any],
    )
    async def asyncapi_document(self, _request: Request) -> Response:
        return requests.as_json(asyncapi.asyncapi_document())


ROUTE_GROUPS = (
    HubRoutes,
    TrustRoutes,
    BrokerRoutes,
    DocumentRoutes,
    SessionRoutes,
    DeviceRoutes,
    DeploymentRoutes,
    FleetRoutes,
    PackageRoutes,
    DescriptionRoutes,
    AuditRoutes,
    ExportRoutes,
    BlobRoutes,
    BundleRoutes,
    CertificateRoutes,
    DashboardLinkRoutes,
    LossRoutes,
    MetricsRoutes,
    RemoteCallRoutes,
    SeriesRoutes,
    TimeZoneRoutes,
    UnlockRoutes,
)
"""The classes with handlers. `Api` has an instance of each as an attribute."""
