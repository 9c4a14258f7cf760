"""The list of the hub's API routes, and the OpenAPI 3.1 description built from it.

`hub.api.routes` serves exactly the routes in `ROUTES`, and requires an operator session for those
whose `security` is `SESSION_AUTH`. Wherever a schema belongs, a route names a Python type from
`edge.api`, from which msgspec generates the schema.
"""

from functools import cache
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from edge import envelope
from edge.api import schemas
from edge.api.access import Certificates, RevokedIntegrations
from edge.api.alerts import Alerts
from edge.api.audit import AuditPage
from edge.api.blobs import (
    DEVICE_AUTH_SCHEME,
    BlobQuery,
    BlobQueryResult,
    Digest,
    FollowerReport,
    ImageStore,
    LeaderImages,
    UploadStatus,
)
from edge.api.broker import BrokerChecks
from edge.api.bundles import ImportedReport, ReportFile, SiteExport
from edge.api.calls import Inbound, Outbound, Passed
from edge.api.cost import Costs
from edge.api.deployments import Deployments, Revision, RolloutRow, Status
from edge.api.hub import Challenge, Counters, Error, Events, Hubs, HubWord, Packages, Results, Token
from edge.api.links import LinkMade, Links, LinkWish
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.api.schemas import JsonObject
from edge.api.telemetry import Figures, Telemetry
from edge.api.upgrades import UpgradeProgress
from edge.envelope import Envelope
from edge.names import Counter
from hub.fleet.rate_limits import MAX_LONG_POLL_SECONDS

EnvelopeSchema = Annotated[
    Envelope, Meta(description=f"a signed DSSE v1 envelope, at most {envelope.ENVELOPE_MAX} bytes")
]


class Bundle(msgspec.Struct):
    """Several signed documents."""

    documents: Annotated[tuple[EnvelopeSchema, ...], Meta(max_length=envelope.BUNDLE_COUNT_MAX)]


BundleSchema = Annotated[Bundle, Meta(description=f"at most {envelope.BUNDLE_MAX} bytes")]
SESSION_AUTH: list[JsonObject] = [{"session": []}]
DEVICE_OR_SESSION_AUTH: list[JsonObject] = [{"device": []}, *SESSION_AUTH]
BINARY = "application/octet-stream"
LONG_POLL_LIMIT_TEXT = f"{MAX_LONG_POLL_SECONDS:g} at most"


@cache
def openapi_document(version: str) -> JsonObject:
    """Return the OpenAPI document; ``version`` is the hub's version."""
    paths, named = schemas.expand_schemas(PATHS)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Tutti hub",
            "version": version,
            "description": (
                "Changes are submitted as signed documents to one endpoint. Reading "
                "fleet data needs a session token, which an operator gets by signing "
                "a challenge."
            ),
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": named,
            "securitySchemes": {
                "session": {"type": "http", "scheme": "bearer"},
                "device": {"type": "http", "scheme": DEVICE_AUTH_SCHEME},
                "integration": {"type": "http", "scheme": "bearer"},
            },
        },
    }


def _content(schema: object, media_type: str = "application/json") -> JsonObject:
    return {media_type: {"schema": schema}}


def _raw(text: str, media_type: str, schema: JsonObject | None = None) -> JsonObject:
    """Describe a successful response that is not JSON."""
    return {"description": text, "content": _content(schema or {}, media_type)}


def _query(name: str, schema: object, text: str) -> JsonObject:
    return {"name": name, "in": "query", "schema": schema, "description": text}


def _path(name: str, schema: object = str) -> JsonObject:
    return {"name": name, "in": "path", "required": True, "schema": schema}


def _header(name: str, text: str) -> JsonObject:
    return {"name": name, "in": "header", "schema": str, "description": text}


def _body(schema: object) -> JsonObject:
    return {"requestBody": {"required": True, "content": _content(schema)}}


def _response(text: str, schema: object = Error) -> JsonObject:
    return {"description": text, "content": _content(schema)}


def _responses(schema: object, *statuses: int) -> JsonObject:
    errors = {str(status): _response("refused, with a reason") for status in (*statuses, 429, 503)}
    return {"responses": {"200": _response("success", schema), **errors}}


def _public(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    return {"summary": summary, "parameters": list(parameters), **_responses(schema, 400)}


def _private(
    summary: str, schema: object, *parameters: JsonObject, errors: tuple[int, ...] = (400, 404)
) -> JsonObject:
    """Describe a route that requires an operator session."""
    session = {"security": SESSION_AUTH, **_responses(schema, *sorted({401, 403, *errors}))}
    return _public(summary, schema, *parameters) | session


def _polled(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    """Describe a long-polling route that requires an operator session."""
    wait = _query("wait", float, f"seconds to wait for a change, {LONG_POLL_LIMIT_TEXT}")
    etag = _header("If-None-Match", "the ETag of the previous response; 304 if nothing changed")
    described = _private(summary, schema, *parameters, wait, etag)
    described["responses"]["304"] = {"description": "nothing changed"}
    return described


def _posted(summary: str, body: object, schema: object, *statuses: int) -> JsonObject:
    return {"summary": summary, **_body(body), **_responses(schema, *statuses)}


def _submission(summary: str, *statuses: int) -> JsonObject:
    """Return the OpenAPI operation for a route that accepts signed documents.

    Its error responses list one result per document.
    """
    described = _posted(summary, BundleSchema, Results, 413)
    refused = _response("a document was refused", Results)
    described["responses"] |= {str(status): refused for status in statuses}
    return described


def _download(summary: str, *parameters: JsonObject) -> JsonObject:
    """Describe a route from which devices and operators read binary data."""
    described = _private(summary, Error, *parameters, errors=(400, 403, 404))
    described["responses"]["200"] = _raw("success", BINARY)
    described["responses"]["202"] = {"description": "a delta is being made; ask again"}
    return described | {"security": DEVICE_OR_SESSION_AUTH}


def _upload(summary: str, *parameters: JsonObject) -> JsonObject:
    described = _private(summary, UploadStatus, *parameters, errors=(400, 408, 409, 413, 507))
    return described | {"requestBody": {"required": True, "content": _content({}, BINARY)}}


DIGEST_PARAM = _path("digest", Digest)
FIRST_PIECE_PARAM = _query("first_piece", Counter, "the number of the piece after the header")
NAME_PARAM = _path("name")
CURSOR_PARAM = _query("after", str, "pagination cursor: start after this name")
LIMIT_PARAM = _query("limit", Counter, "maximum number of devices")
CALL_ERRORS = (400, 404, 409)  # 409: the device is offline or too old
PERMISSION_ERRORS = (400, 403, 404)  # 403: the operator has a scope
ROUTES: dict[tuple[str, str, str], JsonObject] = {
    ("get", "/v1/hub", "get_hub_info"): _public(
        "The hub's identity, addresses and version", HubWord
    ),
    ("get", "/v1/trust", "get_trust_documents"): _public(
        "The fleet's signed lists of operator and hub keys (trust documents), oldest first",
        BundleSchema,
        _query("since", Counter, "only trust documents newer than this version"),
    ),
    ("get", "/v1/revocation", "get_revocation_document"): _public(
        "The latest revocation list, for devices that cannot connect to the MQTT broker",
        BundleSchema,
    ),
    ("get", "/v1/restricted-keys", "get_restricted_keys"): _public(
        "The fleet's signed list of deploy keys and read-only operators", BundleSchema
    ),
    ("post", "/v1/documents", "submit_documents"): _submission(
        "Submit signed documents; stops at the first rejected document", 400, 403, 409
    ),
    ("get", "/v1/documents", "list_signed_documents"): _private(
        "The latest version of each signed document; the Tutti-Next header is the page cursor",
        BundleSchema,
        _query("prefix", str, "only documents whose name has this prefix"),
        CURSOR_PARAM,
        _header("Tutti-Deploying", "set before a deploy, so that devices start Podman early"),
    ),
    ("get", "/v1/challenge", "create_login_challenge"): _public(
        "A login challenge: a single-use nonce to sign within a minute", Challenge
    ),
    ("post", "/v1/sessions", "create_session"): _posted(
        "Log in: exchange a signed challenge for a session token", EnvelopeSchema, Token, 400, 403
    ),
    ("get", "/v1/nodes", "list_devices"): _polled(
        "List devices, sorted by name", Nodes, LIMIT_PARAM, CURSOR_PARAM
    ),
    ("get", "/v1/nodes/{name}/telemetry", "get_device_metrics"): _polled(
        "A device's metrics",
        Telemetry,
        NAME_PARAM,
        _query("keys", str, "comma-separated metric names for which to include 24-hour history"),
    ),
    ("get", "/v1/telemetry", "latest_metrics"): _private(
        "The latest metrics of each device, sorted by device name",
        Figures,
        _query("keys", str, "only these metrics, comma-separated"),
        LIMIT_PARAM,
        CURSOR_PARAM,
    ),
    ("get", "/v1/costs", "get_traffic_and_flash_writes"): _private(
        "Network traffic and flash writes of each device", Costs
    ),
    ("post", "/v1/nodes/{name}/calls", "calls.send_frames"): {
        **_private(
            "Send the end-to-end encrypted data of a remote call to a device",
            Passed,
            NAME_PARAM,
            errors=CALL_ERRORS,
        ),
        **_body(Outbound),
    },
    ("get", "/v1/nodes/{name}/calls/{call}", "calls.receive_frames"): _private(
        "Receive a device's replies to a remote call (logs, exec, cp)",
        Inbound,
        NAME_PARAM,
        _path("call"),
        _query("after", Counter, "only frames after this sequence number"),
        _query("wait", float, f"seconds to wait for more frames, {LONG_POLL_LIMIT_TEXT}"),
        errors=CALL_ERRORS,
    ),
    ("get", "/v1/replicas", "list_replicas"): _polled(
        "Replicas, with their assigned device and reported state",
        Replicas,
        _query("deployment", str, "only replicas of this deployment"),
    ),
    ("get", "/v1/deployments", "list_deployments"): _polled(
        "A summary of each deployment", Deployments
    ),
    ("get", "/v1/deployments/{name}", "get_deployment_status"): _polled(
        "A deployment's status", Status, NAME_PARAM
    ),
    ("get", "/v1/deployments/{name}/revisions", "list_deployment_revisions"): _private(
        "A deployment's stored revisions, oldest first", tuple[Revision, ...], NAME_PARAM
    ),
    ("get", "/v1/deployments/{name}/revisions/{version}", "get_deployment_revision"): _private(
        "The signed document of one deployment revision",
        EnvelopeSchema,
        NAME_PARAM,
        _path("version", Counter),
    ),
    ("get", "/v1/rollouts/{name}", "get_rollout_status"): _polled(
        "A rollout's status", RolloutRow, NAME_PARAM
    ),
    ("get", "/v1/neighbours", "get_mesh_connectivity"): _polled(
        "Mesh connectivity, as reported by devices",
        Neighbours,
        _query("site", str, "only devices at this site"),
    ),
    ("get", "/v1/vouchers", "list_join_tokens"): _polled(
        "Join tokens and how often they were used", Vouchers
    ),
    ("get", "/v1/events", "list_events"): _private(
        "Events, oldest first",
        Events,
        _query("after", Counter, "only events after this ID; default: the newest"),
        _query("limit", Counter, "maximum number of events"),
        _query("site", str, "only events of this site"),
        _query("node", str, "only events from or about this device"),
        _query("deployment", str, "only events of this deployment"),
        _query("kind", str, "only events of this kind"),
        _query("since", Counter, "only events since this Unix time"),
        _query("wait", float, f"seconds to wait for a new event, {LONG_POLL_LIMIT_TEXT}"),
    ),
    ("get", "/v1/audit", "audit.list"): _private(
        "One page of the audit log, oldest first; the client must verify the signatures",
        AuditPage,
        _query("after", Counter, "only entries after this ID"),
        _query("deployment", str, "only entries of this deployment"),
    ),
    ("get", "/v1/upgrade", "get_upgrade"): _polled(
        "The progress of the newest upgrade", UpgradeProgress
    ),
    ("get", "/v1/alerts", "list_alerts"): _polled("Active and recently ended alerts", Alerts),
    ("get", "/v1/hubs", "list_hubs"): _private("The leader hub and its followers", Hubs),
    ("get", "/v1/counters", "get_rejection_counts"): _private(
        "Counts of rejected requests and documents, by reason", Counters
    ),
    ("post", "/v1/broker/checks", "check_broker"): _private(
        "Test the MQTT broker; takes a few seconds", BrokerChecks, errors=(409,)
    ),
    ("get", "/v1/crl", "get_crl"): {
        "summary": "The certificate revocation list (CRL) for the MQTT broker",
        "responses": {
            "200": _raw("an X.509 revocation list", "application/x-pem-file"),
            "429": _response("too many requests"),
        },
    },
    ("get", "/v1/links", "links.list"): _private("Read-only dashboard links", Links),
    ("post", "/v1/links", "links.create"): {
        **_posted("Create a dashboard link", LinkWish, LinkMade, 400, 401, 403, 409, 413),
        "security": SESSION_AUTH,
    },
    ("delete", "/v1/links/{name}", "links.revoke"): _private(
        "Revoke a dashboard link", Links, NAME_PARAM, errors=PERMISSION_ERRORS
    ),
    ("get", "/v1/certificates", "certificates.list"): _private(
        "Read-only MQTT certificates", Certificates
    ),
    ("delete", "/v1/certificates/{name}", "certificates.revoke"): _private(
        "Revoke all read-only MQTT certificates with this name",
        Certificates,
        NAME_PARAM,
        errors=PERMISSION_ERRORS,
    ),
    ("get", "/v1/integrations/revoked", "metrics.list_revoked"): _private(
        "Integrations whose metrics token has been revoked", RevokedIntegrations
    ),
    ("post", "/v1/blobs/query", "blobs.query"): {
        **_posted("Find stored images and blobs", BlobQuery, BlobQueryResult, 400, 401, 403, 413),
        "security": SESSION_AUTH,
    },
    ("post", "/v1/blobs/followers", "blobs.report_follower"): {
        **_posted(
            "For follower hubs: wait for images", FollowerReport, LeaderImages, 400, 401, 403
        ),
        "security": DEVICE_OR_SESSION_AUTH,
    },
    ("get", "/v1/images", "blobs.list_images"): _private(
        "The stored and the missing images, and how full the store is", ImageStore
    ),
    ("get", "/v1/blobs/{digest}", "blobs.get_blob"): _download(
        "Download a layer as the smallest pack for the offered bases",
        DIGEST_PARAM,
        _query("image", Digest, "the ID of an image with this layer") | {"required": True},
        _query("bases", str, "the first 16 digits of each diff ID of the reader, comma-separated"),
        FIRST_PIECE_PARAM,
    ),
    ("put", "/v1/blobs/{digest}", "blobs.put_blob"): _upload(
        "Upload up to 16 pieces of a layer as a pack, which may be a delta against stored blobs",
        DIGEST_PARAM,
        _query("size", Counter, "the layer's uncompressed bytes") | {"required": True},
        FIRST_PIECE_PARAM,
    ),
    ("get", "/v1/images/{digest}", "blobs.get_index"): _download(
        "An image's configuration and layer sizes, as zstd-compressed MessagePack", DIGEST_PARAM
    ),
    ("put", "/v1/images/{digest}", "blobs.put_index"): _upload(
        "Store an image whose layers have all been uploaded", DIGEST_PARAM
    ),
    ("get", "/v1/packages", "list_device_packages"): _public(
        "The file names of the Debian packages for devices", Packages
    ),
    ("get", "/v1/packages/{name}", "download_device_package"): {
        "summary": "Download a Debian package for devices; the client must verify its digest",
        "parameters": [NAME_PARAM],
        "responses": {
            "200": _raw("the file", "application/vnd.debian.binary-package"),
            "404": _response("not found"),
        },
    },
    ("post", "/v1/sites/{name}/bundle", "bundles.export_site"): _private(
        "Sign a site's assignments ahead, and return the documents for its offline bundle",
        SiteExport,
        NAME_PARAM,
        errors=(403, 404, 409),
    ),
    ("post", "/v1/reports", "bundles.import_report"): _private(
        "Import a status report that an offline bundle carried back",
        ImportedReport,
        errors=(400, 413),
    )
    | _body(ReportFile),
    ("get", "/metrics", "metrics.scrape"): {
        "summary": "Fleet metrics for Prometheus",
        "security": [{"integration": []}],
        "responses": {
            "200": _raw("metrics in Prometheus' text format", "text/plain", {"type": "string"}),
            "401": _response("missing or invalid token"),
            "429": _response("too many requests"),
        },
    },
    ("get", "/openapi.json", "openapi_document"): _public("This OpenAPI document", dict[str, Any]),
    ("get", "/asyncapi.json", "asyncapi_document"): _public(
        "The AsyncAPI description of the MQTT topics", dict[str, Any]
    ),
}
"""HTTP method, path and handler (an attribute of `hub.api.routes.Api`) → OpenAPI operation."""

PATHS: JsonObject = {}
"""The routes as OpenAPI nests them: path → method → operation."""
for (_method, _route, _), _operation in ROUTES.items():
    PATHS.setdefault(_route, {})[_method] = _operation
