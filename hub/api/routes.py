"""The hub's API routes: one endpoint accepts signed documents, the rest are views.

docs/protocol.md lists the routes and `hub.api.openapi` describes them as OpenAPI. This
module decides nothing: `hub.intake.writer` verifies posted documents and `hub.api.rows`
builds the responses.

- Every body is size-limited before it is read, and every error has a reason code.
- Writing needs no login, because documents are signed. Each rejected request uses a
  token of the client's rate limit, so a flood of forgeries ends in 429. Accepted
  requests are free.
- Reading fleet data needs an operator session (`hub.api.sessions`). A request without
  one also uses a rate limit token.
"""

import asyncio
import os
import secrets
from collections.abc import Awaitable, Callable
from pathlib import Path

from msgspec import Struct
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import FileResponse, Response
from starlette.routing import Route

from edge import envelope
from edge.api.deployments import Deployments, RolloutRow, Status
from edge.api.hub import Challenge, Counters, Events, Hubs, HubWord, Packages, Results, Token
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.documents import schemas
from edge.errors import RequestError, StoreError
from edge.names import is_name
from edge.rate_limit import RateLimit
from hub.api import openapi, packages, requests, rollout_rows, rows, telemetry_rows
from hub.api.access_routes import CertificateRoutes, LinkRoutes
from hub.api.broker_routes import BrokerRoutes
from hub.api.call_routes import CallRoutes
from hub.api.metrics_route import MetricsRoutes
from hub.api.polling import DevicePaginator, LongPoller
from hub.api.requests import JSON, NOT_FOUND, UNAUTHORISED
from hub.api.sessions import RANDOM_BYTES, TOKEN_TTL, Sessions, is_operator
from hub.fleet import rate_limits
from hub.fleet.rate_limits import LONG_POLL_MAX, Quota, RateLimiter
from hub.intake.bundles import FORBIDDEN, HTTP_STATUSES
from hub.intake.writer import StateWriter
from hub.integrations import asyncapi
from hub.keys import enrolment
from hub.store.state import FleetView

RATE_LIMIT = RateLimit(burst=200.0, per_second=20.0)
"""Limit on rejected, repeated and unauthenticated requests per address.

It lets 100 devices behind one router enrol at once, and again after a power cut.
"""
BODIES_MAX, BODIES_PER_CLIENT_MAX = 64 * envelope.BUNDLE_MAX, 16 * envelope.BUNDLE_MAX
"""Bytes of request bodies in memory, in total and per address.

A body may arrive slowly, and `edgectl` sends one at a time.
"""
SESSION_MAX = 16 * 1024  # bytes of a signed challenge
NODES_MAX = 1000
EVENTS_MAX = 1000
VERSION_DIGITS = 16
TOKEN_BYTES = 32
TOO_MANY = 429

Endpoint = Callable[[Request], Awaitable[Response]]


class ApiInfo(Struct, frozen=True, kw_only=True):
    """The hub's public addresses and version, as configured for the API."""

    url: str
    broker: str
    version: str
    dashboard: str = ""
    """URL of the shared dashboard, or "" if it is disabled."""
    packages: tuple[Path, ...] = ()
    """Folders with the device packages that the hub serves."""


class Api:
    """The API's ASGI application. Close ``poll`` to end its long polls."""

    def __init__(
        self, desk: StateWriter, info: ApiInfo, rate_limit: RateLimit = RATE_LIMIT
    ) -> None:
        """The rate limit applies per address, to requests that are not accepted."""
        self.poll = LongPoller(changes=desk.changes)
        self._desk = desk
        self._info = info
        self._pages = DevicePaginator(self._view)
        self._rate_limits = RateLimiter(rate=rate_limit)
        self._bodies = Quota(total_max=BODIES_MAX, sender_max=BODIES_PER_CLIENT_MAX)
        self._sessions = Sessions(secret=os.urandom(TOKEN_BYTES), hub=desk.identity.key.public)
        self.calls = CallRoutes(desk=desk, poll=self.poll, bodies=self._bodies)
        self.app = Starlette(
            routes=self._routes(),
            exception_handlers={
                HTTPException: requests.handle_request_error,
                RequestError: requests.handle_request_error,
                ClientDisconnect: requests.handle_request_error,
                StoreError: requests.handle_store_error,
                Exception: requests.handle_internal_error,
            },
        )

    def _routes(self) -> list[Route]:
        metrics = MetricsRoutes(self._desk, self._info.version, self._admit)
        broker = BrokerRoutes(self._desk, self._admit)
        certificates = CertificateRoutes(self._desk)
        guarded = self.require_session
        return [
            Route("/v1/hub", self.hub),
            Route("/v1/hubs", guarded(self.hubs)),
            Route("/v1/trust", self.trust),
            Route("/v1/revocation", self.revocation),
            Route("/v1/crl", broker.crl),
            Route("/v1/broker/checks", guarded(broker.checks), methods=["POST"]),
            Route("/v1/documents", self.submit_documents, methods=["POST"]),
            Route("/v1/documents", guarded(self.documents), methods=["GET"]),
            Route("/v1/challenge", self.challenge),
            Route("/v1/sessions", self.session, methods=["POST"]),
            Route("/v1/nodes", guarded(self.nodes)),
            Route("/v1/nodes/{name}/telemetry", guarded(self.telemetry)),
            Route("/v1/telemetry", guarded(self.latest_metrics)),
            Route("/v1/costs", guarded(self.costs)),
            Route("/v1/nodes/{name}/calls", guarded(self.calls.send_frames), methods=["POST"]),
            Route("/v1/nodes/{name}/calls/{call}", guarded(self.calls.receive_frames)),
            Route("/v1/replicas", guarded(self.replicas)),
            Route("/v1/deployments", guarded(self.deployments)),
            Route("/v1/deployments/{name}", guarded(self.deployment)),
            Route("/v1/deployments/{name}/revisions", guarded(self.revisions)),
            Route("/v1/deployments/{name}/revisions/{version}", guarded(self.revision)),
            Route("/v1/rollouts/{name}", guarded(self.rollout)),
            Route("/v1/neighbours", guarded(self.neighbours)),
            Route("/v1/vouchers", guarded(self.vouchers)),
            Route("/v1/events", guarded(self.events)),
            Route("/v1/alerts", guarded(self.alerts)),
            Route("/v1/counters", guarded(self.counters)),
            *LinkRoutes(self._desk, self._info.dashboard).routes(guarded),
            Route("/v1/certificates", guarded(certificates.list)),
            Route("/v1/certificates/{name}", guarded(certificates.revoke), methods=["DELETE"]),
            Route("/v1/integrations/revoked", guarded(metrics.list_revoked)),
            Route("/v1/packages", self.packages),
            Route("/v1/packages/{name}", self.package),
            Route("/metrics", metrics.scrape),
            Route("/openapi.json", self.openapi_document),
            Route("/asyncapi.json", self.asyncapi_document),
        ]

    async def hub(self, _request: Request) -> Response:
        """Return the hub's identity, addresses and version (public)."""
        state = self._desk.state
        return requests.as_json(
            HubWord(
                fleet=state.ledger.fleet,
                key=state.hub,
                ca=self._desk.identity.ca_pem.decode(),
                url=self._info.url,
                broker=self._info.broker,
                version=self._info.version,
                adopted=state.is_adopted,
                asks_for=state.recovery.summary,
                schema=schemas.newest_schema(),
                learns_names=True,
                box=self._desk.sealed_keys,
            )
        )

    async def hubs(self, _request: Request) -> Response:
        """Return the leader hub and its followers."""
        return requests.as_json(Hubs(hubs=self._desk.hubs))

    async def trust(self, request: Request) -> Response:
        """Return the trust documents, optionally only those after ``since``."""
        since = requests.query_int(request, "since", 0)
        stored = self._desk.state.cache.trust_since(since)
        body = envelope.bundle(each.envelope for each in stored)
        return Response(body, media_type=JSON)

    async def revocation(self, _request: Request) -> Response:
        """Return the revocation list; revoked devices cannot get it from the broker."""
        stored = self._desk.state.cache.get("revocation")
        body = envelope.bundle([stored.envelope] if stored else [])
        return Response(body, media_type=JSON)

    async def submit_documents(self, request: Request) -> Response:
        """Verify and store the posted documents."""
        address = self._admit(request)
        headers = ("tutti-adoption", "tutti-hub-keys", "tutti-certificate")
        code, keys, certificate = (request.headers.get(each, "") for each in headers)
        with self._bodies.reserve(address) as hold:
            body = await requests.read_body(request, envelope.BUNDLE_MAX, hold)
            answer = await self._desk.submit(body, code, keys, certificate)
        if all(each.result == "accepted" for each in answer.results):
            self._rate_limits.refund(address)
        return requests.as_json(Results(results=answer.results), answer.status)

    async def documents(self, request: Request) -> Response:
        """Return the newest document of each stream, a bundle at a time."""
        if requests.DEPLOYING_HEADER in request.headers:
            self._desk.queue.deploy_started.set()
        prefix, after = (requests.query_text(request, name) for name in ("prefix", "after"))
        await self._desk.roll_back()  # or edgectl would cache a lost revision
        result, following = self._desk.state.cache.page(prefix, after)
        body = envelope.bundle(each.envelope for each in result)
        headers = {"Tutti-Next": following} if following else {}
        return Response(body, media_type=JSON, headers=headers)

    async def challenge(self, request: Request) -> Response:
        """Return a nonce that an operator signs to open a session."""
        self._admit(request)
        now = self._desk.clock()
        nonce = self._sessions.challenge(os.urandom(RANDOM_BYTES), now)
        return requests.as_json(Challenge(nonce=nonce, hub=self._desk.state.hub))

    async def session(self, request: Request) -> Response:
        """Exchange a signed challenge for a session token."""
        address = self._admit(request)
        with self._bodies.reserve(address) as hold:
            body = await requests.read_body(request, SESSION_MAX, hold)
        token = secrets.token_urlsafe(TOKEN_BYTES)
        ledger, now = self._desk.state.ledger, self._desk.clock()
        refused = self._sessions.open(body, token, ledger, now)
        if refused is not None:
            self._desk.backlog.record_refusal(refused, now)
            status = HTTP_STATUSES.get(refused.reason, FORBIDDEN)
            raise RequestError(status, refused.reason, refused.problem)
        self._rate_limits.refund(address)
        return requests.as_json(Token(token=token, expires_in=TOKEN_TTL))

    async def nodes(self, request: Request) -> Response:
        """Return devices, by name."""
        after, limit = _page(request)
        return await self._long_poll(request, lambda: self._nodes(after, limit))

    async def telemetry(self, request: Request) -> Response:
        """Return a device's metrics."""
        name, keys = request.path_params["name"], requests.query_text(request, "keys")
        if name not in self._desk.state.ledger.names:
            problem = f"there is no device {name[:63]!r}"
            raise RequestError(NOT_FOUND, "not-found", problem)
        history = self._desk.history
        return await self._long_poll(
            request, lambda: telemetry_rows.device_metrics(history, name, keys)
        )

    async def latest_metrics(self, request: Request) -> Response:
        """Return the latest metrics of devices, by name."""
        (after, limit), keys = _page(request), requests.query_text(request, "keys")
        history = self._desk.history
        result = self._pages.page(
            after,
            self._desk.clock(),
            lambda view: telemetry_rows.latest_metrics(view, history, keys, after, limit),
        )
        return requests.as_json(result)

    async def costs(self, _request: Request) -> Response:
        """Return each device's network traffic and flash writes."""
        result = telemetry_rows.cost_rows(self._view(), self._desk.history, self._desk.traffic)
        return requests.as_json(result)

    async def replicas(self, request: Request) -> Response:
        """Return replicas, of one deployment or of all."""
        name = requests.query_text(request, "deployment")
        return await self._long_poll(
            request, lambda: Replicas(replicas=rows.replica_rows(self._view(), name))
        )

    async def deployments(self, request: Request) -> Response:
        """Return a summary of each deployment."""
        return await self._long_poll(
            request, lambda: Deployments(deployments=rows.deployment_rows(self._view()))
        )

    async def deployment(self, request: Request) -> Response:
        """Return a deployment's status."""
        name = request.path_params["name"]
        return await self._long_poll(request, lambda: self._deployment(name))

    async def revisions(self, request: Request) -> Response:
        """Return a deployment's stored revisions, oldest first."""
        name = request.path_params["name"]
        lineage = self._desk.state.cache.history
        result = rollout_rows.revision_rows(lineage, name) if is_name(name) else ()
        if not result:
            raise _no_deployment(name)
        return requests.as_json(result)

    async def revision(self, request: Request) -> Response:
        """Return the signed document of one revision of a deployment."""
        name, version = request.path_params["name"], request.path_params["version"]
        is_number = version.isascii() and version.isdigit()
        number = int(version) if is_number and len(version) <= VERSION_DIGITS else 0
        result = self._desk.state.cache.history.revision(name, number)
        if result is None:
            problem = f"{name[:63]!r} has no stored revision {version[:VERSION_DIGITS]}"
            raise RequestError(NOT_FOUND, "not-found", problem)
        return Response(result.envelope, media_type=JSON)

    async def rollout(self, request: Request) -> Response:
        """Return the status of a deployment's rollout."""
        name = request.path_params["name"]
        return await self._long_poll(request, lambda: self._rollout(name))

    async def neighbours(self, request: Request) -> Response:
        """Return the mesh connectivity of one site or of all."""
        site = requests.query_text(request, "site")
        return await self._long_poll(
            request, lambda: Neighbours(neighbours=rows.neighbour_rows(self._view(), site))
        )

    async def vouchers(self, request: Request) -> Response:
        """Return join tokens and how often they were used."""
        return await self._long_poll(
            request, lambda: Vouchers(vouchers=enrolment.voucher_rows(self._desk.state.ledger))
        )

    async def events(self, request: Request) -> Response:
        """Return events, oldest first.

        Without ``after`` these are the newest events; with it, the next ones after that
        ID.
        """
        is_following = bool(requests.query_text(request, "after"))
        after = requests.query_int(request, "after", 0) if is_following else None
        limit = min(requests.query_int(request, "limit", EVENTS_MAX), EVENTS_MAX)
        query = requests.event_filter(request)
        wait = min(requests.wait_seconds(request), LONG_POLL_MAX)
        ends_at = asyncio.get_running_loop().time() + wait
        while True:
            latest = self._desk.changes.next_change()
            result = await self._desk.database.events(after, max(limit, 1), query)
            if result or not await self.poll.sleep_until_change(latest, ends_at):
                return requests.as_json(Events(events=result))

    async def alerts(self, request: Request) -> Response:
        """Return the active and the recently ended alerts."""
        return await self._long_poll(request, lambda: self._desk.alerts)

    async def counters(self, _request: Request) -> Response:
        """Return the counts of rejections by reason, for `edgectl doctor`."""
        counters = sorted(self._desk.backlog.counters.items())
        return requests.as_json(Counters(counters=dict(counters)))

    async def packages(self, _request: Request) -> Response:
        """List the device packages (public)."""
        result = packages.list_packages(self._info.packages)
        return requests.as_json(Packages(packages=result))

    async def package(self, request: Request) -> Response:
        """Serve a device package (public, because a new device has no key yet)."""
        self._admit(request)
        result = packages.find(request.path_params["name"], self._info.packages)
        if result is None:
            problem = "there is no such package here; see /v1/packages"
            raise RequestError(NOT_FOUND, "not-found", problem)
        return FileResponse(result, media_type="application/vnd.debian.binary-package")

    async def openapi_document(self, _request: Request) -> Response:
        """Return the OpenAPI description of this API."""
        return requests.as_json(openapi.describe(self._info.version))

    async def asyncapi_document(self, _request: Request) -> Response:
        """Return the AsyncAPI description of the MQTT topics."""
        return requests.as_json(asyncapi.describe())

    def require_session(self, endpoint: Endpoint) -> Endpoint:
        """Wrap an endpoint so that it requires an operator session.

        The endpoint finds the operator's key in ``request.state.operator``. A
        long-running one calls ``request.state.is_welcome`` periodically to check that
        the operator is still trusted.
        """

        async def guarded(request: Request) -> Response:
            scheme, _, token = request.headers.get("authorization", "").partition(" ")
            state, now = self._desk.state, self._desk.clock()
            reader = self._sessions.find_session(token.strip(), state.ledger, now)
            if scheme.lower() != "bearer" or reader is None:
                self._admit(request)
                problem = "no valid session; sign a challenge to open one"
                raise RequestError(UNAUTHORISED, "no-session", problem)
            request.state.operator = reader.key
            request.state.is_welcome = lambda: is_operator(reader.key, self._desk.state.ledger)
            return await endpoint(request)

        return guarded

    def _admit(self, request: Request) -> str:
        """Return the client's rate limit key; raise if it is over the limit."""
        address = rate_limits.sender_key(request.client.host if request.client else "")
        if not self._rate_limits.take(address, asyncio.get_running_loop().time()):
            self._desk.backlog.counters["request: too-many"] += 1
            problem = "too many requests were refused recently; wait a moment"
            raise RequestError(TOO_MANY, "too-many", problem)
        return address

    def _view(self) -> FleetView:
        return self._desk.state.view(self._desk.clock())

    def _nodes(self, after: str, limit: int) -> Nodes:
        now = self._desk.clock()
        return self._pages.page(after, now, lambda view: rows.node_page(view, after, limit))

    def _deployment(self, name: str) -> Status:
        result = rows.deployment_status(self._view(), name) if is_name(name) else None
        if result is None:
            raise _no_deployment(name)
        return result

    def _rollout(self, name: str) -> RolloutRow:
        snapshot = rollout_rows.take_snapshot(self._desk.state, self._desk.clock())
        result = rollout_rows.rollout_row(snapshot, name) if is_name(name) else None
        if result is None:
            raise _no_deployment(name)
        return result

    async def _long_poll(self, request: Request, render: Callable[[], object]) -> Response:
        etag = request.headers.get("if-none-match", "")
        wait = requests.wait_seconds(request) if etag else 0.0
        return requests.etag_response(await self.poll.wait_for_change(render, etag, wait), etag)


def _page(request: Request) -> tuple[str, int]:
    """Return the pagination cursor and the page size."""
    limit = min(requests.query_int(request, "limit", NODES_MAX), NODES_MAX)
    return requests.query_text(request, "after"), max(limit, 1)


def _no_deployment(name: str) -> RequestError:
    problem = f"there is no deployment {name[:63]!r}"
    return RequestError(NOT_FOUND, "not-found", problem)
