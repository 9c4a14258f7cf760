"""The hub over HTTPS: one endpoint that takes signed documents, and views to read.

docs/protocol.md lists the calls, `hub.api.openapi` describes them for machines. Nothing
is decided here: `hub.intake.writer` judges what is posted, `hub.api.rows` says what is
shown. Rules:

- Every body is size-capped before it is read, every error has a named reason.
- Writing needs no login: a document says who signed it. Refusals cost the sender's
  address a token, so a flood of forgeries ends in 429; what is accepted is free.
- Reading fleet data needs an operator's session (`hub.api.sessions`); asking without
  one costs a token as well.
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
from edge.api.hub import (
    Challenge,
    Counters,
    Events,
    Hubs,
    HubWord,
    Packages,
    Results,
    Token,
)
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.documents import schemas
from edge.errors import RequestError, StoreError
from edge.names import is_name
from edge.rates import Rate
from hub.api import openapi, packages, requests, rollout_rows, rows, telemetry_rows
from hub.api.access_routes import CertificateRoutes, LinkRoutes
from hub.api.broker_routes import BrokerRoutes
from hub.api.call_routes import Calls
from hub.api.metrics_route import Metrics
from hub.api.polling import Pages, Poll
from hub.api.requests import JSON, NOT_FOUND, UNAUTHORISED
from hub.api.sessions import RANDOM_BYTES, TOKEN_FOR, Sessions, is_operator
from hub.fleet import rates
from hub.fleet.rates import WAIT_MAX, Buckets, Shares
from hub.intake.submitted import FORBIDDEN, STATUSES
from hub.intake.writer import Desk
from hub.integrations import asyncapi
from hub.keys import enrolment
from hub.store.state import FleetView

FLOOD = Rate(burst=200.0, per_second=20.0)
"""Refused, repeated and unauthenticated requests of one address. A site of 100 devices
behind one router may enrol at once, and again after a power cut."""
BODIES_MAX, BODIES_EACH_MAX = 64 * envelope.BUNDLE_MAX, 16 * envelope.BUNDLE_MAX
"""Bytes of bodies in memory, of everybody and of one address: a body may take its time,
and `edgectl` sends one after the other."""
SESSION_MAX = 16 * 1024  # bytes of an answered challenge
NODES_MAX = 1000
EVENTS_MAX = 1000
VERSION_DIGITS = 16
TOKEN_BYTES = 32
TOO_MANY = 429

Endpoint = Callable[[Request], Awaitable[Response]]


class Word(Struct, frozen=True, kw_only=True):
    """What the hub says of itself to anybody."""

    url: str
    broker: str
    version: str
    dashboard: str = ""
    """Where phones and walls see its pages, "" where they do not."""
    packages: tuple[Path, ...] = ()
    """Folders with the packages of devices that it hands out."""


class Api:
    """The application; `Poll.close` ends its long polls."""

    def __init__(self, desk: Desk, word: Word, flood: Rate = FLOOD) -> None:
        """``flood`` is how much one address may send that is not accepted."""
        self.poll = Poll(changes=desk.changes)
        self._desk = desk
        self._word = word
        self._pages = Pages(self._view)
        self._flood = Buckets(rate=flood)
        self._bodies = Shares(all_max=BODIES_MAX, each_max=BODIES_EACH_MAX)
        self._sessions = Sessions(
            secret=os.urandom(TOKEN_BYTES), hub=desk.identity.key.public
        )
        self.calls = Calls(desk=desk, poll=self.poll, bodies=self._bodies)
        self.app = Starlette(
            routes=self._routes(),
            exception_handlers={
                HTTPException: requests.refused,
                RequestError: requests.refused,
                ClientDisconnect: requests.refused,
                StoreError: requests.not_stored,
                Exception: requests.defect,
            },
        )

    def _routes(self) -> list[Route]:
        scraped = Metrics(self._desk, self._word.version, self._admit)
        broker = BrokerRoutes(self._desk, self._admit)
        certificates = CertificateRoutes(self._desk)
        guarded = self.guarded
        return [
            Route("/v1/hub", self.hub),
            Route("/v1/hubs", guarded(self.hubs)),
            Route("/v1/trust", self.trust),
            Route("/v1/revocation", self.revocation),
            Route("/v1/crl", broker.crl),
            Route("/v1/broker/checks", guarded(broker.checks), methods=["POST"]),
            Route("/v1/documents", self.post, methods=["POST"]),
            Route("/v1/documents", guarded(self.documents), methods=["GET"]),
            Route("/v1/challenge", self.challenge),
            Route("/v1/sessions", self.session, methods=["POST"]),
            Route("/v1/nodes", guarded(self.nodes)),
            Route("/v1/nodes/{name}/telemetry", guarded(self.telemetry)),
            Route("/v1/telemetry", guarded(self.figures)),
            Route("/v1/costs", guarded(self.costs)),
            Route("/v1/nodes/{name}/calls", guarded(self.calls.say), methods=["POST"]),
            Route("/v1/nodes/{name}/calls/{call}", guarded(self.calls.hear)),
            Route("/v1/replicas", guarded(self.replicas)),
            Route("/v1/deployments", guarded(self.deployments)),
            Route("/v1/deployments/{name}", guarded(self.deployment)),
            Route("/v1/deployments/{name}/revisions", guarded(self.revisions)),
            Route(
                "/v1/deployments/{name}/revisions/{version}",
                guarded(self.revision),
            ),
            Route("/v1/rollouts/{name}", guarded(self.rollout)),
            Route("/v1/neighbours", guarded(self.neighbours)),
            Route("/v1/vouchers", guarded(self.vouchers)),
            Route("/v1/events", guarded(self.events)),
            Route("/v1/alerts", guarded(self.alerts)),
            Route("/v1/counters", guarded(self.counters)),
            *LinkRoutes(self._desk, self._word.dashboard).routes(guarded),
            Route("/v1/certificates", guarded(certificates.list)),
            Route(
                "/v1/certificates/{name}",
                guarded(certificates.revoke),
                methods=["DELETE"],
            ),
            Route("/v1/integrations/revoked", guarded(scraped.revoked)),
            Route("/v1/packages", self.packages),
            Route("/v1/packages/{name}", self.package),
            Route("/metrics", scraped.answer),
            Route("/openapi.json", self.describe),
            Route("/asyncapi.json", self.describe_mqtt),
        ]

    async def hub(self, _request: Request) -> Response:
        """Say who this is, to anybody."""
        state = self._desk.state
        return requests.as_json(
            HubWord(
                fleet=state.ledger.fleet,
                key=state.hub,
                ca=self._desk.identity.ca_pem.decode(),
                url=self._word.url,
                broker=self._word.broker,
                version=self._word.version,
                adopted=state.is_adopted,
                asks_for=state.recovery.said,
                schema=schemas.newest(),
                learns_names=True,
                box=self._desk.box,
            )
        )

    async def hubs(self, _request: Request) -> Response:
        """Return who leads and who follows."""
        return requests.as_json(Hubs(hubs=self._desk.hubs))

    async def trust(self, request: Request) -> Response:
        """Return trust documents, newer ones only if asked so."""
        since = requests.number(request, "since", 0)
        kept = self._desk.state.shelf.trust_since(since)
        body = envelope.bundle(each.envelope for each in kept)
        return Response(body, media_type=JSON)

    async def revocation(self, _request: Request) -> Response:
        """Return who is trusted no more: they cannot hear it at the broker."""
        kept = self._desk.state.shelf.get("revocation")
        body = envelope.bundle([kept.envelope] if kept else [])
        return Response(body, media_type=JSON)

    async def post(self, request: Request) -> Response:
        """Take in documents."""
        address = self._admit(request)
        said = ("tutti-adoption", "tutti-hub-keys", "tutti-certificate")
        code, keys, certificate = (request.headers.get(each, "") for each in said)
        with self._bodies.hold(address) as hold:
            body = await requests.body(request, envelope.BUNDLE_MAX, hold)
            answer = await self._desk.post(body, code, keys, certificate)
        if all(each.result == "accepted" for each in answer.results):
            self._flood.give_back(address)
        return requests.as_json(Results(results=answer.results), answer.status)

    async def documents(self, request: Request) -> Response:
        """Return the newest document of each stream, a bundle at a time."""
        if requests.DEPLOYING in request.headers:
            self._desk.agenda.is_deploying.set()
        prefix, after = (requests.text(request, name) for name in ("prefix", "after"))
        await self._desk.roll_back()  # or edgectl would keep a revision that is lost
        found, following = self._desk.state.shelf.page(prefix, after)
        body = envelope.bundle(each.envelope for each in found)
        headers = {"Tutti-Next": following} if following else {}
        return Response(body, media_type=JSON, headers=headers)

    async def challenge(self, request: Request) -> Response:
        """Return something to sign, so that reading needs an operator's key."""
        self._admit(request)
        now = self._desk.clock()
        nonce = self._sessions.challenge(os.urandom(RANDOM_BYTES), now)
        return requests.as_json(Challenge(nonce=nonce, hub=self._desk.state.hub))

    async def session(self, request: Request) -> Response:
        """Return a token to whoever signed the challenge."""
        address = self._admit(request)
        with self._bodies.hold(address) as hold:
            body = await requests.body(request, SESSION_MAX, hold)
        token = secrets.token_urlsafe(TOKEN_BYTES)
        ledger, now = self._desk.state.ledger, self._desk.clock()
        refused = self._sessions.open(body, token, ledger, now)
        if refused is not None:
            self._desk.backlog.refuse(refused, now)
            status = STATUSES.get(refused.reason, FORBIDDEN)
            raise RequestError(status, refused.reason, refused.problem)
        self._flood.give_back(address)
        return requests.as_json(Token(token=token, expires_in=TOKEN_FOR))

    async def nodes(self, request: Request) -> Response:
        """Return devices, by name."""
        after, limit = _page(request)
        return await self._polled(request, lambda: self._nodes(after, limit))

    async def telemetry(self, request: Request) -> Response:
        """Return what a device measured."""
        name, keys = request.path_params["name"], requests.text(request, "keys")
        if name not in self._desk.state.ledger.names:
            problem = f"there is no device {name[:63]!r}"
            raise RequestError(NOT_FOUND, "not-found", problem)
        history = self._desk.history
        return await self._polled(
            request, lambda: telemetry_rows.telemetry(history, name, keys)
        )

    async def figures(self, request: Request) -> Response:
        """Return what devices measured last, by name."""
        (after, limit), keys = _page(request), requests.text(request, "keys")
        history = self._desk.history
        found = self._pages.turn(
            after,
            self._desk.clock(),
            lambda view: telemetry_rows.figures(view, history, keys, after, limit),
        )
        return requests.as_json(found)

    async def costs(self, _request: Request) -> Response:
        """Return what each device costs."""
        found = telemetry_rows.costs(
            self._view(), self._desk.history, self._desk.traffic
        )
        return requests.as_json(found)

    async def replicas(self, request: Request) -> Response:
        """Return replicas, of one deployment or of all."""
        name = requests.text(request, "deployment")
        return await self._polled(
            request, lambda: Replicas(replicas=rows.replicas(self._view(), name))
        )

    async def deployments(self, request: Request) -> Response:
        """Return deployments, in a line each."""
        return await self._polled(
            request, lambda: Deployments(deployments=rows.deployments(self._view()))
        )

    async def deployment(self, request: Request) -> Response:
        """Return how one deployment stands."""
        name = request.path_params["name"]
        return await self._polled(request, lambda: self._deployment(name))

    async def revisions(self, request: Request) -> Response:
        """Return the versions of a deployment that are kept, oldest first."""
        name = request.path_params["name"]
        lineage = self._desk.state.shelf.lineage
        found = rollout_rows.revisions(lineage, name) if is_name(name) else ()
        if not found:
            raise _no_deployment(name)
        return requests.as_json(found)

    async def revision(self, request: Request) -> Response:
        """Return one version of a deployment as it was signed."""
        name, version = request.path_params["name"], request.path_params["version"]
        is_number = version.isascii() and version.isdigit()
        number = int(version) if is_number and len(version) <= VERSION_DIGITS else 0
        found = self._desk.state.shelf.lineage.revision(name, number)
        if found is None:
            problem = f"version {version[:VERSION_DIGITS]} of {name[:63]!r} is not kept"
            raise RequestError(NOT_FOUND, "not-found", problem)
        return Response(found.envelope, media_type=JSON)

    async def rollout(self, request: Request) -> Response:
        """Return how the rollout of a deployment stands."""
        name = request.path_params["name"]
        return await self._polled(request, lambda: self._rollout(name))

    async def neighbours(self, request: Request) -> Response:
        """Return who hears whom at a site, or everywhere."""
        site = requests.text(request, "site")
        return await self._polled(
            request,
            lambda: Neighbours(neighbours=rows.neighbours(self._view(), site)),
        )

    async def vouchers(self, request: Request) -> Response:
        """Return join tokens and how often they were used."""
        return await self._polled(
            request,
            lambda: Vouchers(vouchers=enrolment.vouchers(self._desk.state.ledger)),
        )

    async def events(self, request: Request) -> Response:
        """Return what was decided and refused, oldest first.

        Without ``after`` these are the newest, with it the first ones behind it.
        """
        is_following = bool(requests.text(request, "after"))
        after = requests.number(request, "after", 0) if is_following else None
        limit = min(requests.number(request, "limit", EVENTS_MAX), EVENTS_MAX)
        sought = requests.sought(request)
        wait = min(requests.wait(request), WAIT_MAX)
        ends_at = asyncio.get_running_loop().time() + wait
        while True:
            latest = self._desk.changes.latest()
            found = await self._desk.archive.events(after, max(limit, 1), sought)
            if found or not await self.poll.rest(latest, ends_at):
                return requests.as_json(Events(events=found))

    async def alerts(self, request: Request) -> Response:
        """Return what is wrong now, and what ended lately."""
        return await self._polled(request, lambda: self._desk.alerts)

    async def counters(self, _request: Request) -> Response:
        """Return how often what was refused, for `edgectl doctor`."""
        counters = sorted(self._desk.backlog.counters.items())
        return requests.as_json(Counters(counters=dict(counters)))

    async def packages(self, _request: Request) -> Response:
        """Return which packages of devices there are, to anybody."""
        found = packages.listed(self._word.packages)
        return requests.as_json(Packages(packages=found))

    async def package(self, request: Request) -> Response:
        """Return one of them; a device has no key yet that it could ask with."""
        self._admit(request)
        found = packages.find(request.path_params["name"], self._word.packages)
        if found is None:
            problem = "there is no such package here; see /v1/packages"
            raise RequestError(NOT_FOUND, "not-found", problem)
        return FileResponse(found, media_type="application/vnd.debian.binary-package")

    async def describe(self, _request: Request) -> Response:
        """Return what this API is, for machines."""
        return requests.as_json(openapi.describe(self._word.version))

    async def describe_mqtt(self, _request: Request) -> Response:
        """Return what is said over MQTT, for machines."""
        return requests.as_json(asyncapi.describe())

    def guarded(self, endpoint: Endpoint) -> Endpoint:
        """Return an endpoint that answers operators only, by their session.

        It finds the operator's key in ``request.state.operator``; one that goes on for
        long asks ``request.state.is_welcome`` now and then.
        """

        async def guarded(request: Request) -> Response:
            scheme, _, token = request.headers.get("authorization", "").partition(" ")
            state, now = self._desk.state, self._desk.clock()
            reader = self._sessions.reader(token.strip(), state.ledger, now)
            if scheme.lower() != "bearer" or reader is None:
                self._admit(request)
                problem = "the session ended or there was none; answer a challenge"
                raise RequestError(UNAUTHORISED, "no-session", problem)
            request.state.operator = reader.key
            request.state.is_welcome = lambda: is_operator(
                reader.key, self._desk.state.ledger
            )
            return await endpoint(request)

        return guarded

    def _admit(self, request: Request) -> str:
        """Return for whom the sender counts, unless that sent too much lately."""
        address = rates.sender(request.client.host if request.client else "")
        if not self._flood.take(address, asyncio.get_running_loop().time()):
            self._desk.backlog.counters["request: too-many"] += 1
            problem = "too many requests were refused lately; wait a moment"
            raise RequestError(TOO_MANY, "too-many", problem)
        return address

    def _view(self) -> FleetView:
        return self._desk.state.view(self._desk.clock())

    def _nodes(self, after: str, limit: int) -> Nodes:
        now = self._desk.clock()
        return self._pages.turn(after, now, lambda view: rows.nodes(view, after, limit))

    def _deployment(self, name: str) -> Status:
        found = rows.deployment(self._view(), name) if is_name(name) else None
        if found is None:
            raise _no_deployment(name)
        return found

    def _rollout(self, name: str) -> RolloutRow:
        shown = rollout_rows.view(self._desk.state, self._desk.clock())
        found = rollout_rows.rollout(shown, name) if is_name(name) else None
        if found is None:
            raise _no_deployment(name)
        return found

    async def _polled(self, request: Request, look: Callable[[], object]) -> Response:
        known = request.headers.get("if-none-match", "")
        wait = requests.wait(request) if known else 0.0
        return requests.tagged(await self.poll.answer(look, known, wait), known)


def _page(request: Request) -> tuple[str, int]:
    """Return behind which device a page begins, and how many it has at most."""
    limit = min(requests.number(request, "limit", NODES_MAX), NODES_MAX)
    return requests.text(request, "after"), max(limit, 1)


def _no_deployment(name: str) -> RequestError:
    problem = f"there is no deployment {name[:63]!r}"
    return RequestError(NOT_FOUND, "not-found", problem)
