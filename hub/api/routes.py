"""The handlers of the hub's API: one endpoint accepts signed documents, the rest are views.

Each handler declares its path, access and description with `@Route`, and docs/internals/protocol.md
explains them. This module decides nothing: `hub.intake.writer` verifies posted documents and
`hub.api.rows` builds the responses.

- Every body is size-limited before it is read, and every error has a reason code.
- Writing needs no login, because documents are signed. Each rejected request uses a token of the
  client's rate limit, so a flood of forgeries ends in 429. Accepted requests are free.
- Reading fleet data needs an operator session (`hub.api.sessions`). A request without one also uses
  a rate limit token.
"""

import asyncio
import os
import secrets
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import Any, TypeVar

from msgspec import Struct
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import FileResponse, Response

from edge import envelope
from edge.api.alerts import Alerts
from edge.api.broker import BrokerChecks
from edge.api.cost import Costs
from edge.api.deployments import Deployments, Revision, RolloutRow, Status
from edge.api.hub import Challenge, Counters, Events, Hubs, HubWord, Packages, Results, Token
from edge.api.inventory import InventoryPage
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.api.telemetry import DeviceMetricsPage, Telemetry
from edge.api.upgrades import UpgradeProgress
from edge.documents import schemas
from edge.documents.deploy_keys import RESTRICTED_KEYS_STREAM
from edge.errors import RequestError, StoreError
from edge.names import Counter, is_name
from edge.runs.history import RUN_EVENT_KIND
from edge.util.rate_limit import RateLimit
from edge.util.units import DAY
from hub.api import (
    inventory_rows,
    openapi,
    packages,
    permissions,
    requests,
    rollout_rows,
    rows,
    sessions,
    telemetry_rows,
)
from hub.api.access_routes import CertificateRoutes, DashboardLinkRoutes
from hub.api.audit_routes import AuditRoutes
from hub.api.blob_routes import BlobRoutes
from hub.api.bundle_routes import BundleRoutes
from hub.api.call_routes import RemoteCallRoutes
from hub.api.export_routes import ExportRoutes
from hub.api.loss_routes import LossRoutes
from hub.api.metrics_route import MetricsRoutes
from hub.api.openapi import (
    LONG_POLL_LIMIT_TEXT,
    BundleSchema,
    EnvelopeSchema,
    Raw,
    Route,
    header_param,
    json_response,
    query_param,
)
from hub.api.permissions import Access
from hub.api.polling import DevicePaginator, LongPoller
from hub.api.requests import JSON_MEDIA_TYPE
from hub.api.series_routes import SeriesRoutes
from hub.api.sessions import NONCE_RANDOM_BYTES, TOKEN_TTL, Sessions
from hub.api.time_zone_routes import TimeZoneRoutes
from hub.fleet.document_cache import CachedDocument
from hub.fleet.rate_limits import MAX_LONG_POLL_SECONDS, RateLimiter, ResourceQuota
from hub.intake.bundles import http_status
from hub.intake.writer import BatchSender, StateWriter
from hub.integrations import asyncapi
from hub.keys import authority, enrolment
from hub.store.state import FleetView
from hub.store.storage_status import read_storage_status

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
LOGIN_BODY_MAX_BYTES = 16 * 1024  # bytes of a signed challenge
PAGE_SIZE_MAX = 1000  # devices or events in one response
REVISION_MAX_DIGITS = 16
SESSION_TOKEN_BYTES = 32
CURSOR_PARAM = query_param("after", str, "pagination cursor: start after this name")
LIMIT_PARAM = query_param("limit", Counter, "maximum number of devices")

Endpoint = Callable[[Request], Awaitable[Response]]
SourceT = TypeVar("SourceT")
RowT = TypeVar("RowT")


class ApiInfo(Struct, frozen=True, kw_only=True):
    """The hub's public addresses and version, as configured for the API."""

    url: str
    broker: str
    version: str
    dashboard: str = ""
    """URL of the shared dashboard, or "" if it is disabled."""
    packages: tuple[Path, ...] = ()
    """Folders with the device packages that the hub serves."""
    shared_port: int = 0


class Api:
    """The hub's HTTP API: the route handlers and the ASGI application (``app``) that serves them.

    Call ``poll.close()`` at shutdown to end the waiting long polls.
    """

    def __init__(
        self, writer: StateWriter, info: ApiInfo, rate_limit: RateLimit = RATE_LIMIT
    ) -> None:
        """Set up the routes. ``rate_limit`` throttles rejected requests, per client address."""
        self.poll = LongPoller(changes=writer.changes)
        self._writer = writer
        self._info = info
        self._pages = DevicePaginator(self._view)
        self._rate_limits = RateLimiter(rate=rate_limit)
        self._bodies = ResourceQuota(
            total_max=TOTAL_BODY_BYTES_MAX, sender_max=CLIENT_BODY_BYTES_MAX
        )
        secret = os.urandom(SESSION_TOKEN_BYTES)
        self._sessions = Sessions(secret=secret, hub=writer.identity.key.public)
        self._crl: tuple[object, bytes] = (None, b"")
        """The cache key and content of the last certificate revocation list."""
        self.calls = RemoteCallRoutes(writer=writer, poll=self.poll, bodies=self._bodies)
        self.links = DashboardLinkRoutes(writer, info.dashboard)
        self.bundles = BundleRoutes(writer, self._bodies)
        self.certificates = CertificateRoutes(writer)
        self.audit = AuditRoutes(writer.database, lambda: writer.state.ledger)
        self.exports = ExportRoutes(writer, self._bodies)
        self.blobs = BlobRoutes(writer)
        self.losses = LossRoutes(writer)
        self.series = SeriesRoutes(writer)
        self.time_zones = TimeZoneRoutes(writer)
        self.metrics = MetricsRoutes(writer, info.version, self._admit)
        self.app = Starlette(
            exception_handlers={
                HTTPException: requests.handle_request_error,
                RequestError: requests.handle_request_error,
                ClientDisconnect: requests.handle_request_error,
                StoreError: requests.handle_store_error,
                Exception: requests.handle_internal_error,
            }
        )
        for group in (self, *vars(self).values()):
            if type(group) in ROUTE_GROUPS:
                self._add_routes(group)

    def _add_routes(self, group: object) -> None:
        for handler, route in openapi.declared_routes(type(group)).items():
            endpoint = getattr(group, handler)
            if route.admits_devices:
                endpoint = self._require_device_or_session(endpoint, route.access)
            elif route.access.needs_session:
                endpoint = self.require_session(endpoint, route.access)
            self.app.router.add_route(route.path, endpoint, methods=[route.method])

    @Route("GET /v1/hub", Access.PUBLIC, "The hub's identity, addresses and version", HubWord)
    async def get_hub_info(self, _request: Request) -> Response:
        state = self._writer.state
        return requests.as_json(
            HubWord(
                fleet=state.ledger.fleet,
                key=state.hub,
                ca=self._writer.identity.ca_pem.decode(),
                url=self._info.url,
                broker=self._info.broker,
                version=self._info.version,
                adopted=state.is_trusted_by_fleet,
                asks_for=state.recovery.summary,
                awaits_devices=self._writer.is_awaiting_devices,
                lacks_broker=bool(state.broker_problem),
                schema=schemas.newest_schema(),
                learns_names=True,
                box=self._writer.encrypted_private_keys,
                shared_port=self._info.shared_port,
            )
        )

    @Route("GET /v1/hubs", Access.VIEW, "The leader hub and its followers", Hubs)
    async def list_hubs(self, _request: Request) -> Response:
        writer = self._writer
        storage = read_storage_status(writer.identity.folder, writer.database.write_error)
        return requests.as_json(Hubs(hubs=writer.hubs, storage=storage))

    @Route(
        "GET /v1/trust",
        Access.PUBLIC,
        "The fleet's signed lists of operator and hub keys (trust documents), oldest first",
        BundleSchema,
        parameters=[query_param("since", Counter, "only trust documents newer than this version")],
    )
    async def get_trust_documents(self, request: Request) -> Response:
        since = requests.get_int_query_param(request, "since", 0)
        return _bundle_response(self._writer.state.cache.trust_documents_after(since))

    @Route(
        "GET /v1/revocation",
        Access.PUBLIC,
        "The latest revocation list, for devices that cannot connect to the MQTT broker",
        BundleSchema,
    )
    async def get_revocation_document(self, _request: Request) -> Response:
        return self._public_document("revocation")

    @Route(
        "GET /v1/restricted-keys",
        Access.PUBLIC,
        "The fleet's signed list of deploy keys and read-only operators",
        BundleSchema,
    )
    async def get_restricted_keys(self, _request: Request) -> Response:
        # Public, because changing the list needs only the root key.
        return self._public_document(RESTRICTED_KEYS_STREAM)

    def _public_document(self, stream: str) -> Response:
        stored = self._writer.state.cache.get(stream)
        return _bundle_response([stored] if stored else [])

    @Route(
        "GET /v1/crl",
        Access.PUBLIC,
        "The certificate revocation list (CRL) for the MQTT broker",
        Raw("an X.509 revocation list", "application/x-pem-file"),
        errors=(),
    )
    async def get_crl(self, request: Request) -> Response:
        # The list is regenerated daily and on every change.
        self._admit(request)
        async with self._writer.committed_state() as state:
            now = self._writer.clock()
            serials = state.revoked_serials(now)
        if (key := (serials, now // DAY)) != self._crl[0]:
            self._crl = (
                key,
                authority.build_crl(self._writer.identity.ca, serials, now, number=int(now)),
            )
        return Response(self._crl[1], media_type="application/x-pem-file")

    @Route(
        "POST /v1/broker/checks",
        Access.OPERATOR,
        "Test the MQTT broker; takes a few seconds",
        BrokerChecks,
        errors=(409,),
    )
    async def check_broker(self, _request: Request) -> Response:
        if not self._writer.queue.can_check_broker:
            problem = "cannot test the broker: it has not started; see the hub's log"
            raise RequestError(HTTPStatus.CONFLICT, "no-broker", problem)
        return requests.as_json(await self._writer.queue.check_broker())

    @Route(
        "POST /v1/documents",
        Access.PUBLIC,
        "Submit signed documents; stops at the first rejected document",
        Results,
        body=BundleSchema,
        parameters=[
            header_param("Tutti-Schema", "the newest schema version that the client reads"),
            header_param("Tutti-More", "set if another batch follows, so that scheduling can wait"),
        ],
        other_responses=dict.fromkeys(
            (400, 403, 409), json_response("a document was refused", Results)
        ),
        errors=(413,),
    )
    async def submit_documents(self, request: Request) -> Response:
        address = self._admit(request)
        headers = ("tutti-adoption", "tutti-hub-keys", "tutti-certificate")
        code, keys, certificate = (request.headers.get(each, "") for each in headers)
        stated = request.headers.get("tutti-schema", "")[:9]
        schema = max(int(stated) if stated.isdecimal() else 0, schemas.FIRST_SCHEMA)
        has_more = "tutti-more" in request.headers
        sender = BatchSender(certificate=certificate, schema=schema, has_more=has_more)
        with self._bodies.reserve(address) as hold:
            body = await requests.read_body(request, envelope.BUNDLE_MAX, hold)
            answer = await self._writer.submit(body, code, keys, sender)
        if all(each.result == "accepted" for each in answer.results):
            self._rate_limits.refund_token(address)
        return requests.as_json(Results(results=answer.results), answer.status)

    @Route(
        "GET /v1/documents",
        Access.ANY_SESSION,
        "The latest version of each signed document; the Tutti-Next header is the page cursor",
        BundleSchema,
        parameters=[
            query_param("prefix", str, "only documents whose name has this prefix"),
            CURSOR_PARAM,
            header_param(
                "Tutti-Deploying", "set before a deploy, so that devices start Podman early"
            ),
        ],
    )
    async def list_signed_documents(self, request: Request) -> Response:
        if requests.UPCOMING_DEPLOY_HEADER in request.headers and not request.state.restricted:
            self._writer.queue.deploy_started.set()
        prefix = requests.get_query_param(request, "prefix")
        after = requests.get_query_param(request, "after")
        await self._writer.roll_back()  # or edgectl would cache a lost revision
        state = self._writer.state
        is_visible = partial(permissions.may_read_document, request.state.restricted, state.ledger)
        result, following = state.cache.page(prefix, after, is_visible)
        return _bundle_response(result, {"Tutti-Next": following} if following else None)

    @Route(
        "GET /v1/challenge",
        Access.PUBLIC,
        "A login challenge: a single-use nonce to sign within a minute",
        Challenge,
        parameters=[query_param("trust", Counter, "1 adds the field `trust`")],
    )
    async def create_login_challenge(self, request: Request) -> Response:
        self._admit(request)
        now = self._writer.clock()
        nonce = self._sessions.challenge(os.urandom(NONCE_RANDOM_BYTES), now)
        state = self._writer.state
        # Only on request, because a script may copy the whole challenge into its signed login.
        is_requested = requests.get_int_query_param(request, "trust", 0)
        version = state.ledger.trust.version if is_requested and state.ledger.trust else 0
        return requests.as_json(Challenge(nonce=nonce, hub=state.hub, trust=version))

    @Route(
        "POST /v1/sessions",
        Access.PUBLIC,
        "Log in: exchange a signed challenge for a session token",
        Token,
        body=EnvelopeSchema,
        errors=(400, 403),
    )
    async def create_session(self, request: Request) -> Response:
        address = self._admit(request)
        with self._bodies.reserve(address) as hold:
            body = await requests.read_body(request, LOGIN_BODY_MAX_BYTES, hold)
        token = secrets.token_urlsafe(SESSION_TOKEN_BYTES)
        ledger = self._writer.state.ledger
        now = self._writer.clock()
        refused = self._sessions.open(body, token, ledger, now)
        if refused is not None:
            self._writer.backlog.record_rejected_message(refused, now)
            raise RequestError(http_status(refused), refused.reason, refused.problem)
        self._rate_limits.refund_token(address)
        return requests.as_json(Token(token=token, expires_in=TOKEN_TTL))

    @Route(
        "GET /v1/nodes",
        Access.VIEW,
        "List devices, sorted by name",
        Nodes,
        parameters=[LIMIT_PARAM, CURSOR_PARAM],
        is_polled=True,
    )
    async def list_devices(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        limit = _page_size(request)

        def fill(view: FleetView) -> Nodes:
            plan = partial(self._writer.state.plan_upgrade, view.statuses, self._writer.clock())
            return rows.with_reverted_upgrade(rows.paginate_devices(view, after, limit), view, plan)

        return await self._poll(
            request, lambda: self._pages.page(after, self._writer.clock(), fill)
        )

    @Route(
        "GET /v1/inventory",
        Access.VIEW,
        "The system and the images of each device in the operator's scope, sorted by name",
        InventoryPage,
        parameters=[LIMIT_PARAM, CURSOR_PARAM],
    )
    async def list_inventory(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        fill = partial(
            inventory_rows.paginate_inventory,
            operator_key=request.state.operator,
            after=after,
            limit=_page_size(request),
        )
        return requests.as_json(self._pages.page(after, self._writer.clock(), fill))

    @Route(
        "GET /v1/nodes/{name}/telemetry",
        Access.VIEW,
        "A device's metrics",
        Telemetry,
        parameters=[
            query_param(
                "keys", str, "comma-separated metric names for which to include 24-hour history"
            )
        ],
        is_polled=True,
    )
    async def get_device_metrics(self, request: Request) -> Response:
        name = request.path_params["name"]
        keys = requests.get_query_param(request, "keys")
        if name not in self._writer.state.ledger.names:
            raise requests.not_found(f"there is no device {name[:63]!r}")
        render = partial(telemetry_rows.device_metrics, self._writer.history, name, keys)
        return await self._poll(request, render)

    @Route(
        "GET /v1/telemetry",
        Access.VIEW,
        "The latest metrics of each device, sorted by device name",
        DeviceMetricsPage,
        parameters=[
            query_param("keys", str, "only these metrics, comma-separated"),
            LIMIT_PARAM,
            CURSOR_PARAM,
        ],
    )
    async def latest_metrics(self, request: Request) -> Response:
        after = requests.get_query_param(request, "after")
        keys = requests.get_query_param(request, "keys")
        history = self._writer.history
        limit = _page_size(request)

        def fill(view: FleetView) -> DeviceMetricsPage:
            return telemetry_rows.latest_metrics(view, history, keys, after, limit)

        return requests.as_json(self._pages.page(after, self._writer.clock(), fill))

    @Route("GET /v1/costs", Access.VIEW, "Network traffic and flash writes of each device", Costs)
    async def get_traffic_and_flash_writes(self, _request: Request) -> Response:
        history = self._writer.history
        traffic = self._writer.traffic
        result = telemetry_rows.traffic_and_flash_rows(self._view(), history, traffic)
        return requests.as_json(result)

    @Route(
        "GET /v1/replicas",
        Access.VIEW_DEPLOYMENT,
        "Replicas, with their assigned device and reported state",
        Replicas,
        parameters=[query_param("deployment", str, "only replicas of this deployment")],
        is_polled=True,
    )
    async def list_replicas(self, request: Request) -> Response:
        name = requests.get_query_param(request, "deployment")
        return await self._poll(
            request,
            lambda: Replicas(replicas=rows.replica_rows(self._view(), name), has_conditions=True),
        )

    @Route(
        "GET /v1/deployments",
        Access.VIEW,
        "A summary of each deployment",
        Deployments,
        is_polled=True,
    )
    async def list_deployments(self, request: Request) -> Response:
        return await self._poll(
            request, lambda: Deployments(deployments=rows.deployment_rows(self._view()))
        )

    @Route(
        "GET /v1/deployments/{name}",
        Access.VIEW_DEPLOYMENT,
        "A deployment's status",
        Status,
        is_polled=True,
    )
    async def get_deployment_status(self, request: Request) -> Response:
        return await self._poll(
            request, lambda: _find_deployment(request, rows.deployment_status, self._view())
        )

    @Route(
        "GET /v1/deployments/{name}/revisions",
        Access.VIEW_DEPLOYMENT,
        "A deployment's stored revisions, oldest first",
        tuple[Revision, ...],
    )
    async def list_deployment_revisions(self, request: Request) -> Response:
        history = self._writer.state.cache.history
        revisions = _find_deployment(request, rollout_rows.list_deployment_revisions, history)
        return requests.as_json(revisions)

    @Route(
        "GET /v1/deployments/{name}/revisions/{version}",
        Access.VIEW_DEPLOYMENT,
        "The signed document of one deployment revision",
        EnvelopeSchema,
    )
    async def get_deployment_revision(self, request: Request) -> Response:
        name = request.path_params["name"]
        version = request.path_params["version"]
        is_number = version.isascii() and version.isdigit()
        number = int(version) if is_number and len(version) <= REVISION_MAX_DIGITS else 0
        result = self._writer.state.cache.history.revision(name, number)
        if result is None:
            problem = f"{name[:63]!r} has no stored revision {version[:REVISION_MAX_DIGITS]}"
            raise requests.not_found(problem)
        return Response(result.envelope, media_type=JSON_MEDIA_TYPE)

    @Route(
        "GET /v1/rollouts/{name}",
        Access.VIEW_DEPLOYMENT,
        "A rollout's status",
        RolloutRow,
        is_polled=True,
    )
    async def get_rollout_status(self, request: Request) -> Response:

        def render() -> RolloutRow:
            snapshot = rollout_rows.take_rollout_snapshot(self._writer.state, self._writer.clock())
            return _find_deployment(request, rollout_rows.build_rollout_status, snapshot)

        return await self._poll(request, render)

    @Route(
        "GET /v1/neighbours",
        Access.VIEW,
        "Mesh connectivity, as reported by devices",
        Neighbours,
        parameters=[query_param("site", str, "only devices at this site")],
        is_polled=True,
    )
    async def get_mesh_connectivity(self, request: Request) -> Response:
        site = requests.get_query_param(request, "site")
        return await self._poll(
            request, lambda: Neighbours(neighbours=rows.mesh_connectivity_rows(self._view(), site))
        )

    @Route(
        "GET /v1/vouchers",
        Access.VIEW,
        "Join tokens and how often they were used",
        Vouchers,
        is_polled=True,
    )
    async def list_join_tokens(self, request: Request) -> Response:
        return await self._poll(
            request, lambda: Vouchers(vouchers=enrolment.join_token_rows(self._writer.state.ledger))
        )

    @Route(
        "GET /v1/events",
        Access.VIEW,
        "Events, oldest first",
        Events,
        parameters=[
            query_param("after", Counter, "only events after this ID; default: the newest"),
            query_param("limit", Counter, "maximum number of events"),
            query_param("site", str, "only events of this site"),
            query_param("node", str, "only events from or about this device"),
            query_param("deployment", str, "only events of this deployment"),
            query_param("kind", str, "only events of this kind"),
            query_param("since", Counter, "only events since this Unix time"),
            query_param("wait", float, f"seconds to wait for a new event, {LONG_POLL_LIMIT_TEXT}"),
        ],
    )
    async def list_events(self, request: Request) -> Response:
        is_following = bool(requests.get_query_param(request, "after"))
        after = requests.get_int_query_param(request, "after", 0) if is_following else None
        limit = _page_size(request)
        query = requests.event_filter(request)
        wait = min(requests.parse_wait_param(request), MAX_LONG_POLL_SECONDS)
        ends_at = asyncio.get_running_loop().time() + wait
        if query.kind == RUN_EVENT_KIND and not wait:  # include a run that has just finished
            with suppress(StoreError):  # the periodic flush reports it
                await self._writer.flush()
        while True:
            latest = self._writer.changes.next_change_event()
            result = await self._writer.database.events(after, limit, query)
            if result or not await self.poll.sleep_until_change(latest, ends_at):
                return requests.as_json(Events(events=result))

    @Route(
        "GET /v1/upgrade",
        Access.VIEW,
        "The progress of the newest upgrade",
        UpgradeProgress,
        is_polled=True,
    )
    async def get_upgrade(self, request: Request) -> Response:

        def render() -> UpgradeProgress:
            state = self._writer.state
            now = self._writer.clock()
            return state.plan_upgrade(state.device_statuses(now), now).progress

        return await self._poll(request, render)

    @Route(
        "GET /v1/alerts", Access.VIEW, "Active and recently ended alerts", Alerts, is_polled=True
    )
    async def list_alerts(self, request: Request) -> Response:
        return await self._poll(request, lambda: self._writer.alerts)

    @Route(
        "GET /v1/counters",
        Access.VIEW,
        "Counts of rejected requests and documents, by reason",
        Counters,
    )
    async def get_rejection_counts(self, _request: Request) -> Response:
        counters = dict(sorted(self._writer.backlog.counters.items()))
        return requests.as_json(Counters(counters=counters))

    @Route(
        "GET /v1/packages",
        Access.PUBLIC,
        "The file names of the Debian packages for devices",
        Packages,
    )
    async def list_device_packages(self, _request: Request) -> Response:
        return requests.as_json(Packages(packages=packages.list_packages(self._info.packages)))

    @Route(
        "GET /v1/packages/{name}",
        Access.PUBLIC,
        "Download a Debian package for devices; the client must verify its digest",
        Raw("the file", "application/vnd.debian.binary-package"),
        errors=(404,),
    )
    async def download_device_package(self, request: Request) -> Response:
        # Public, because a new device has no key yet.
        self._admit(request)
        result = packages.find_package_file(request.path_params["name"], self._info.packages)
        if result is None:
            raise requests.not_found("there is no such package on this hub; see /v1/packages")
        return FileResponse(result, media_type="application/vnd.debian.binary-package")

    @Route("GET /openapi.json", Access.PUBLIC, "This OpenAPI document", dict[str, Any])
    async def openapi_document(self, _request: Request) -> Response:
        return requests.as_json(openapi.openapi_document(ROUTE_GROUPS, self._info.version))

    @Route(
        "GET /asyncapi.json",
        Access.PUBLIC,
        "The AsyncAPI description of the MQTT topics",
        dict[str, Any],
    )
    async def asyncapi_document(self, _request: Request) -> Response:
        return requests.as_json(asyncapi.asyncapi_document())

    def require_session(self, endpoint: Endpoint, access: Access = Access.VIEW) -> Endpoint:
        """Wrap an endpoint so that it requires an operator session.

        The endpoint finds the operator's key in ``request.state.operator``. A
        long-running one calls ``request.state.is_authorised`` periodically to check that
        the operator is still trusted. ``request.state.restricted`` is None for a full operator.
        """

        async def guarded(request: Request) -> Response:
            token = requests.bearer_token(request)
            ledger = self._writer.state.ledger
            session = token and self._sessions.find_session(token, ledger, self._writer.clock())
            if not session:
                self._admit(request)
                problem = "no valid session; log in by signing a nonce from /v1/challenge"
                raise RequestError(HTTPStatus.UNAUTHORIZED, "no-session", problem)
            request.state.operator = session.key
            request.state.device = ""
            writer = self._writer
            request.state.is_authorised = lambda: sessions.is_authorised(
                session.key, writer.state.ledger, writer.clock()
            )
            request.state.restricted = key = sessions.restricted_key(session.key, ledger)
            name = request.path_params.get("name", requests.get_query_param(request, "deployment"))
            if key and (problem := permissions.route_problem(key, access, name, ledger)):
                raise RequestError(HTTPStatus.FORBIDDEN, "out-of-scope", problem)
            return await endpoint(request)

        return guarded

    def _require_device_or_session(self, endpoint: Endpoint, access: Access) -> Endpoint:
        """Like `require_session`, but also admit a device, as ``request.state.device``."""
        for_operator = self.require_session(endpoint, access)

        async def guarded(request: Request) -> Response:
            if requests.bearer_token(request) is not None:
                return await for_operator(request)
            address = self._admit(request)
            ledger = self._writer.state.ledger
            header = request.headers.get("authorization", "")
            device = self._sessions.find_device(header, ledger, self._writer.clock())
            if not device:
                problem = "no valid login; sign a nonce from /v1/challenge"
                raise RequestError(HTTPStatus.UNAUTHORIZED, "no-session", problem)
            if ledger.is_revoked(device):
                raise RequestError(HTTPStatus.FORBIDDEN, "revoked", "this device was revoked")
            request.state.device = device
            request.state.restricted = None
            response = await endpoint(request)
            self._rate_limits.refund_token(address)
            return response

        return guarded

    def _admit(self, request: Request) -> str:
        """Count a request against its client's rate limit, and return the client's rate limit key.

        Raises a 429 error if the client is over the limit.
        """
        address = requests.client_rate_limit_key(request)
        if not self._rate_limits.take(address, asyncio.get_running_loop().time()):
            self._writer.backlog.counters["request: too-many"] += 1
            problem = "too many rejected requests from this address; wait a moment"
            raise RequestError(HTTPStatus.TOO_MANY_REQUESTS, "too-many", problem)
        return address

    def _view(self) -> FleetView:
        return self._writer.state.view(self._writer.clock())

    async def _poll(self, request: Request, render: Callable[[], object]) -> Response:
        """Return the rendered body with its ETag, or 304 if the client already has it."""
        etag = request.headers.get("if-none-match", "")
        wait = requests.parse_wait_param(request) if etag else 0.0
        result = await self.poll.wait_for_change(render, etag, wait)
        if result.tag == etag:
            return Response(status_code=HTTPStatus.NOT_MODIFIED, headers={"ETag": etag})
        return Response(result.body, media_type=JSON_MEDIA_TYPE, headers={"ETag": result.tag})


ROUTE_GROUPS = (
    Api,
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
)
"""The classes with handlers. `Api` has an instance of each of the others as an attribute."""


def _bundle_response(
    documents: Iterable[CachedDocument], headers: dict[str, str] | None = None
) -> Response:
    body = envelope.bundle(each.envelope for each in documents)
    return Response(body, media_type=JSON_MEDIA_TYPE, headers=headers)


def _page_size(request: Request) -> int:
    return max(min(requests.get_int_query_param(request, "limit", PAGE_SIZE_MAX), PAGE_SIZE_MAX), 1)


def _find_deployment(
    request: Request, find: Callable[[SourceT, str], RowT | None], source: SourceT
) -> RowT:
    """Look up the deployment that the path names; raise a 404 error if there is none."""
    name = request.path_params["name"]
    if is_name(name) and (row := find(source, name)):
        return row
    raise requests.not_found(f"there is no deployment {name[:63]!r}")
