"""The OpenAPI 3.1 description of the hub's API, built from the types in `edge.api`.

`PATHS` has a Python type wherever a schema belongs; msgspec generates the schema.
`tests/hub/api/test_openapi.py` checks that `PATHS` matches the routes exactly.
"""

from functools import cache
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from edge import envelope
from edge.api import schemas
from edge.api.access import Certificates, RevokedIntegrations
from edge.api.alerts import Alerts
from edge.api.broker import BrokerChecks
from edge.api.calls import Inbound, Outbound, Passed
from edge.api.cost import Costs
from edge.api.deployments import Deployments, Revision, RolloutRow, Status
from edge.api.hub import Challenge, Counters, Error, Events, Hubs, HubWord, Packages, Results, Token
from edge.api.links import LinkMade, Links, LinkWish
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.api.schemas import JsonObject
from edge.api.telemetry import Figures, Telemetry
from edge.envelope import Envelope
from edge.names import Counter
from hub.fleet.rate_limits import LONG_POLL_MAX

Signed = Annotated[Envelope, Meta(description=f"DSSE v1, at most {envelope.ENVELOPE_MAX} bytes")]


class Bundle(msgspec.Struct):
    """Several signed documents."""

    documents: Annotated[tuple[Signed, ...], Meta(max_length=envelope.BUNDLE_COUNT_MAX)]


Bundled = Annotated[Bundle, Meta(description=f"at most {envelope.BUNDLE_MAX} bytes")]


@cache
def describe(version: str) -> JsonObject:
    """Return the OpenAPI document; ``version`` is the hub's version."""
    paths, named = schemas.expand_schemas(PATHS)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Tutti hub",
            "version": version,
            "description": (
                "One endpoint accepts signed documents; the others are views. Reading "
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
                "integration": {"type": "http", "scheme": "bearer"},
            },
        },
    }


def _content(schema: object) -> JsonObject:
    return {"application/json": {"schema": schema}}


def _query(name: str, schema: object, text: str) -> JsonObject:
    return {"name": name, "in": "query", "schema": schema, "description": text}


def _responses(schema: object, *statuses: int) -> JsonObject:
    good = {"description": "success", "content": _content(schema)}
    bad = {"description": "refused, with a reason", "content": _content(Error)}
    return {"200": good, **{str(status): bad for status in (*statuses, 429, 503)}}


def _public(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    return {
        "summary": summary,
        "parameters": list(parameters),
        "responses": _responses(schema, 400),
    }


def _private(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    return {
        "summary": summary,
        "security": [{"session": []}],
        "parameters": list(parameters),
        "responses": _responses(schema, 400, 401, 404),
    }


def _unscoped(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    """Describe a route that refuses operators with a scope."""
    described = _private(summary, schema, *parameters)
    return described | {"responses": _responses(schema, 400, 401, 403, 404)}


def _remote_call(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    """Describe a remote call route; the device may be offline or too old."""
    described = _private(summary, schema, NAME, *parameters)
    return described | {"responses": _responses(schema, 400, 401, 404, 409)}


def _polled(summary: str, schema: object, *parameters: JsonObject) -> JsonObject:
    wait = _query("wait", float, f"seconds to wait for a change, {LONG_POLL_MAX:g} at most")
    etag = {
        "name": "If-None-Match",
        "in": "header",
        "schema": str,
        "description": "the ETag of the previous response; 304 if nothing changed",
    }
    described = _private(summary, schema, *parameters, wait, etag)
    described["responses"]["304"] = {"description": "nothing changed"}
    return described


def _posted(summary: str, body: object, schema: object, *statuses: int) -> JsonObject:
    return {
        "summary": summary,
        "requestBody": {"required": True, "content": _content(body)},
        "responses": _responses(schema, *statuses),
    }


def _submission(summary: str, body: object, *statuses: int) -> JsonObject:
    """Describe a route that accepts documents; an error has a result for each."""
    described = _posted(summary, body, Results, 413)
    refused = {"description": "a document was refused", "content": _content(Results)}
    described["responses"] |= {str(status): refused for status in statuses}
    return described


def _private_post(summary: str, body: object, schema: object, *more: int) -> JsonObject:
    return {**_posted(summary, body, schema, 400, 401, *more), "security": [{"session": []}]}


NAME: JsonObject = {"name": "name", "in": "path", "required": True, "schema": str}
AFTER = _query("after", str, "pagination cursor: start after this name")
PATHS: JsonObject = {
    "/v1/hub": {"get": _public("The hub's identity, addresses and version", HubWord)},
    "/v1/trust": {
        "get": _public(
            "Trust documents, oldest first",
            Bundled,
            _query("since", Counter, "only versions after this one"),
        )
    },
    "/v1/revocation": {
        "get": _public("The newest revocation, for devices the broker refuses", Bundled)
    },
    "/v1/documents": {
        "post": _submission(
            "Submit signed documents; stops at the first refusal", Bundled, 400, 403, 409
        ),
        "get": _private(
            "The newest document of each stream; header Tutti-Next is the next cursor",
            Bundled,
            _query("prefix", str, "only streams whose name has this prefix"),
            AFTER,
            {
                "name": "Tutti-Deploying",
                "in": "header",
                "schema": str,
                "description": "any value: a deploy is imminent, so devices prepare",
            },
        ),
    },
    "/v1/challenge": {"get": _public("A nonce to sign, valid once, for a minute", Challenge)},
    "/v1/sessions": {
        "post": _posted("Answer a challenge with a session document", Signed, Token, 400, 403)
    },
    "/v1/nodes": {
        "get": _polled(
            "Devices, by name", Nodes, _query("limit", Counter, "maximum number of devices"), AFTER
        )
    },
    "/v1/nodes/{name}/telemetry": {
        "get": _polled(
            "A device's metrics",
            Telemetry,
            NAME,
            _query("keys", str, "comma-separated metrics whose 24-hour history to add"),
        )
    },
    "/v1/telemetry": {
        "get": _private(
            "The latest metrics of devices, by name",
            Figures,
            _query("keys", str, "only these metrics, comma-separated"),
            _query("limit", Counter, "maximum number of devices"),
            AFTER,
        )
    },
    "/v1/costs": {"get": _private("Network traffic and flash writes of each device", Costs)},
    "/v1/nodes/{name}/calls": {
        "post": {
            **_remote_call("Send end-to-end encrypted frames to a device", Passed),
            "requestBody": {"required": True, "content": _content(Outbound)},
        }
    },
    "/v1/nodes/{name}/calls/{call}": {
        "get": _remote_call(
            "Receive the device's reply frames",
            Inbound,
            {"name": "call", "in": "path", "required": True, "schema": str},
            _query("after", Counter, "only frames after this sequence number"),
            _query("wait", float, f"seconds to wait for more, {LONG_POLL_MAX:g} at most"),
        )
    },
    "/v1/replicas": {
        "get": _polled(
            "Replicas as assigned and reported",
            Replicas,
            _query("deployment", str, "of this deployment only"),
        )
    },
    "/v1/deployments": {"get": _polled("A summary of each deployment", Deployments)},
    "/v1/deployments/{name}": {"get": _polled("A deployment's status", Status, NAME)},
    "/v1/deployments/{name}/revisions": {
        "get": _private("A deployment's stored revisions, oldest first", tuple[Revision, ...], NAME)
    },
    "/v1/deployments/{name}/revisions/{version}": {
        "get": _private(
            "The signed document of one revision",
            Signed,
            NAME,
            {"name": "version", "in": "path", "required": True, "schema": Counter},
        )
    },
    "/v1/rollouts/{name}": {"get": _polled("A rollout's status", RolloutRow, NAME)},
    "/v1/neighbours": {
        "get": _polled(
            "Mesh connectivity, as reported by devices",
            Neighbours,
            _query("site", str, "only at this site"),
        )
    },
    "/v1/vouchers": {"get": _polled("Join tokens and how often they were used", Vouchers)},
    "/v1/events": {
        "get": _private(
            "Events, oldest first",
            Events,
            _query("after", Counter, "only events after this ID; default: the newest"),
            _query("limit", Counter, "maximum number of events"),
            _query("site", str, "only of this site"),
            _query("node", str, "only events from or about this device"),
            _query("deployment", str, "only of this deployment"),
            _query("kind", str, "only of this kind"),
            _query("since", Counter, "only events since this Unix time"),
            _query("wait", float, f"seconds to wait for one, {LONG_POLL_MAX:g} at most"),
        )
    },
    "/v1/alerts": {"get": _polled("Active and recently ended alerts", Alerts)},
    "/v1/hubs": {"get": _private("The leader hub and its followers", Hubs)},
    "/v1/counters": {"get": _private("Counts of refusals, by reason", Counters)},
    "/v1/broker/checks": {
        "post": _private("Test the broker; takes a few seconds", BrokerChecks)
        | {"responses": _responses(BrokerChecks, 401, 409)}
    },
    "/v1/crl": {
        "get": {
            "summary": "The certificates that a broker has to refuse",
            "responses": {
                "200": {
                    "description": "an X.509 revocation list",
                    "content": {"application/x-pem-file": {"schema": {}}},
                },
                "429": {"description": "too many", "content": _content(Error)},
            },
        }
    },
    "/v1/links": {
        "get": _private("Read-only dashboard links", Links),
        "post": _private_post("Create a link", LinkWish, LinkMade, 403, 409, 413),
    },
    "/v1/links/{name}": {"delete": _unscoped("Revoke a link", Links, NAME)},
    "/v1/certificates": {"get": _private("Read-only MQTT certificates", Certificates)},
    "/v1/certificates/{name}": {
        "delete": _unscoped("Revoke the certificates of a name", Certificates, NAME)
    },
    "/v1/integrations/revoked": {
        "get": _private("Integrations whose token is refused", RevokedIntegrations)
    },
    "/v1/packages": {"get": _public("Packages for devices, by file name", Packages)},
    "/v1/packages/{name}": {
        "get": {
            "summary": "Download a package; verify its digest",
            "parameters": [NAME],
            "responses": {
                "200": {
                    "description": "the file",
                    "content": {"application/vnd.debian.binary-package": {"schema": {}}},
                },
                "404": {"description": "not found", "content": _content(Error)},
            },
        }
    },
    "/metrics": {
        "get": {
            "summary": "Fleet metrics for Prometheus",
            "security": [{"integration": []}],
            "responses": {
                "200": {
                    "description": "metrics in Prometheus' text format",
                    "content": {"text/plain": {"schema": {"type": "string"}}},
                },
                "401": {"description": "no such token", "content": _content(Error)},
                "429": {"description": "too many", "content": _content(Error)},
            },
        }
    },
    "/openapi.json": {"get": _public("This description", dict[str, Any])},
    "/asyncapi.json": {
        "get": _public("The AsyncAPI description of the MQTT topics", dict[str, Any])
    },
}
