"""The API routes that accept and serve signed documents.

Submitting needs no login, because documents are signed; `hub.intake.writer` verifies them.
"""

from collections.abc import Iterable
from http import HTTPStatus

from msgspec import Struct
from starlette.requests import Request
from starlette.responses import Response

from edge import __version__, envelope
from edge.api.hub import Results
from edge.documents import schemas
from edge.documents.deploy_keys import RESTRICTED_KEYS_STREAM
from edge.errors import RequestError
from edge.names import Counter
from edge.util.units import DAY
from hub.api import permissions, requests
from hub.api.guard import RequestGuard
from hub.api.openapi import (
    CURSOR_PARAM,
    BundleSchema,
    Raw,
    Route,
    header_param,
    json_response,
    query_param,
)
from hub.api.permissions import Access
from hub.api.requests import JSON_MEDIA_TYPE
from hub.fleet.document_cache import CachedDocument
from hub.fleet.rate_limits import ResourceQuota
from hub.intake import old_clients
from hub.intake.writer import BatchSender, StateWriter
from hub.keys import authority


class TrustRoutes(Struct):
    """Serves the public lists of trusted and revoked keys and certificates."""

    writer: StateWriter
    guard: RequestGuard
    _crl: tuple[object, bytes] = (None, b"")
    """The cache key and content of the last certificate revocation list."""

    @Route(
        "GET /v1/trust",
        Access.PUBLIC,
        "The fleet's signed lists of operator and hub keys (trust documents), oldest first",
        BundleSchema,
        parameters=[query_param("since", Counter, "only trust documents newer than this version")],
    )
    async def get_trust_documents(self, request: Request) -> Response:
        since = requests.get_int_query_param(request, "since", 0)
        return _bundle_response(self.writer.state.cache.trust_documents_after(since))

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
        stored = self.writer.state.cache.get(stream)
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
        self.guard.admit(request)
        async with self.writer.committed_state() as state:
            now = self.writer.clock()
            serials = state.revoked_serials(now)
        if (key := (serials, now // DAY)) != self._crl[0]:
            self._crl = (
                key,
                authority.build_crl(self.writer.identity.ca, serials, now, number=int(now)),
            )
        return Response(self._crl[1], media_type="application/x-pem-file")


class DocumentRoutes(Struct):
    """Accepts signed documents, and lists the latest ones."""

    writer: StateWriter
    guard: RequestGuard
    bodies: ResourceQuota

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
        address = self.guard.admit(request)
        headers = ("tutti-adoption", "tutti-hub-keys", "tutti-certificate")
        code, keys, certificate = (request.headers.get(each, "") for each in headers)
        schema = _client_schema(request)
        has_more = "tutti-more" in request.headers
        sender = BatchSender(certificate=certificate, schema=schema, has_more=has_more)
        with self.bodies.reserve(address) as hold:
            body = await requests.read_body(request, envelope.BUNDLE_MAX, hold)
            answer = await self.writer.submit(body, code, keys, sender)
        if all(each.result == "accepted" for each in answer.results):
            self.guard.refund(address)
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
            self.writer.queue.deploy_started.set()
        prefix = requests.get_query_param(request, "prefix")
        after = requests.get_query_param(request, "after")
        await self.writer.roll_back()  # or edgectl would cache a lost revision
        state = self.writer.state
        key = request.state.restricted
        hidden = permissions.hidden_records(request.state.operator, prefix, state.ledger)

        def is_visible(stream: str) -> bool:
            return stream not in hidden and permissions.may_read_document(key, state.ledger, stream)

        result, following = state.cache.page(prefix, after, is_visible)
        return _bundle_response(result, {"Tutti-Next": following} if following else None)


def _bundle_response(
    documents: Iterable[CachedDocument], headers: dict[str, str] | None = None
) -> Response:
    body = envelope.bundle(each.envelope for each in documents)
    return Response(body, media_type=JSON_MEDIA_TYPE, headers=headers)


def _client_schema(request: Request) -> int:
    """Return the schema version that a client reads; raise if it states an outdated one."""
    stated = request.headers.get("tutti-schema", "")[:9]
    schema = int(stated) if stated.isdecimal() else 0
    if schemas.is_outdated(schema):
        problem = f"this edgectl is older than {schemas.OLDEST_RELEASE}"
        advice = f"upgrade it to the hub's version, {__version__}"
        raise RequestError(HTTPStatus.BAD_REQUEST, "outdated-client", f"{problem}; {advice}")
    return schema or old_clients.UNSTATED_SCHEMA
