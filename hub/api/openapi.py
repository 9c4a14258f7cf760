"""The API for machines: OpenAPI 3.1, made from the shapes of `edge.api`.

Where a schema belongs, `PATHS` has the type; msgspec writes its schema down.
`tests/hub/api/test_openapi.py` holds `PATHS` to the routes that exist, both ways.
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
from edge.api.hub import (
    Challenge,
    Counters,
    Error,
    Events,
    Hubs,
    HubWord,
    Packages,
    Results,
    Token,
)
from edge.api.links import LinkMade, Links, LinkWish
from edge.api.nodes import Neighbours, Nodes, Replicas, Vouchers
from edge.api.schemas import Object
from edge.api.telemetry import Figures, Telemetry
from edge.envelope import Envelope
from edge.names import Counter
from hub.fleet.rates import WAIT_MAX

Signed = Annotated[
    Envelope, Meta(description=f"DSSE v1, at most {envelope.ENVELOPE_MAX} bytes")
]


class Bundle(msgspec.Struct):
    """Several signed documents."""

    documents: Annotated[tuple[Signed, ...], Meta(max_length=envelope.BUNDLE_COUNT_MAX)]


Bundled = Annotated[Bundle, Meta(description=f"at most {envelope.BUNDLE_MAX} bytes")]


@cache
def describe(version: str) -> Object:
    """Return the whole description; ``version`` is the hub's."""
    paths, named = schemas.fill(PATHS)
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Tutti hub",
            "version": version,
            "description": (
                "One endpoint takes signed documents, the others are views. Reading "
                "fleet data needs the token of a session, which an operator's "
                "signature under a challenge opens."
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


def _content(schema: object) -> Object:
    return {"application/json": {"schema": schema}}


def _query(name: str, schema: object, text: str) -> Object:
    return {"name": name, "in": "query", "schema": schema, "description": text}


def _responses(schema: object, *statuses: int) -> Object:
    good = {"description": "the answer", "content": _content(schema)}
    bad = {"description": "refused, with a reason", "content": _content(Error)}
    return {"200": good, **{str(status): bad for status in (*statuses, 429, 503)}}


def _public(summary: str, schema: object, *parameters: Object) -> Object:
    return {
        "summary": summary,
        "parameters": list(parameters),
        "responses": _responses(schema, 400),
    }


def _private(summary: str, schema: object, *parameters: Object) -> Object:
    return {
        "summary": summary,
        "security": [{"session": []}],
        "parameters": list(parameters),
        "responses": _responses(schema, 400, 401, 404),
    }


def _unscoped(summary: str, schema: object, *parameters: Object) -> Object:
    """Describe a route that refuses operators with a scope."""
    described = _private(summary, schema, *parameters)
    return described | {"responses": _responses(schema, 400, 401, 403, 404)}


def _called(summary: str, schema: object, *parameters: Object) -> Object:
    """Describe what a device answers: it may be away, or too old for that."""
    described = _private(summary, schema, NAME, *parameters)
    return described | {"responses": _responses(schema, 400, 401, 404, 409)}


def _polled(summary: str, schema: object, *parameters: Object) -> Object:
    wait = _query("wait", float, f"seconds to wait for a change, {WAIT_MAX:g} at most")
    known = {
        "name": "If-None-Match",
        "in": "header",
        "schema": str,
        "description": "the ETag of the answer before; 304 if nothing changed",
    }
    described = _private(summary, schema, *parameters, wait, known)
    described["responses"]["304"] = {"description": "nothing changed"}
    return described


def _posted(summary: str, body: object, schema: object, *statuses: int) -> Object:
    return {
        "summary": summary,
        "requestBody": {"required": True, "content": _content(body)},
        "responses": _responses(schema, *statuses),
    }


def _judged(summary: str, body: object, *statuses: int) -> Object:
    """Describe what takes documents: a refusal says what became of each of them."""
    described = _posted(summary, body, Results, 413)
    refused = {"description": "one was refused", "content": _content(Results)}
    described["responses"] |= {str(status): refused for status in statuses}
    return described


def _private_post(summary: str, body: object, schema: object, *more: int) -> Object:
    return {
        **_posted(summary, body, schema, 400, 401, *more),
        "security": [{"session": []}],
    }


NAME: Object = {"name": "name", "in": "path", "required": True, "schema": str}
AFTER = _query("after", str, "go on after this one")
PATHS: Object = {
    "/v1/hub": {
        "get": _public(
            "What the hub says of itself",
            HubWord,
        )
    },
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
        "post": _judged(
            "Hand in signed documents; stops at the first refusal",
            Bundled,
            400,
            403,
            409,
        ),
        "get": _private(
            "The newest document of each stream; header Tutti-Next leads on",
            Bundled,
            _query("prefix", str, "how the stream's name begins"),
            AFTER,
            {
                "name": "Tutti-Deploying",
                "in": "header",
                "schema": str,
                "description": "anything: a deploy follows at once, devices get ready",
            },
        ),
    },
    "/v1/challenge": {
        "get": _public("A nonce to sign, good for a minute, once", Challenge)
    },
    "/v1/sessions": {
        "post": _posted(
            "Answer a challenge with a session document",
            Signed,
            Token,
            400,
            403,
        )
    },
    "/v1/nodes": {
        "get": _polled(
            "Devices, by name",
            Nodes,
            _query("limit", Counter, "how many at most"),
            AFTER,
        )
    },
    "/v1/nodes/{name}/telemetry": {
        "get": _polled(
            "What a device measured",
            Telemetry,
            NAME,
            _query("keys", str, "figures whose day to return, with commas between"),
        )
    },
    "/v1/telemetry": {
        "get": _private(
            "What devices measured last, by name",
            Figures,
            _query("keys", str, "only these figures, with commas between"),
            _query("limit", Counter, "how many devices at most"),
            AFTER,
        )
    },
    "/v1/costs": {
        "get": _private(
            "What each device costs: bytes on the wire, and on flash", Costs
        )
    },
    "/v1/nodes/{name}/calls": {
        "post": {
            **_called("Say something to a device that only it can read", Passed),
            "requestBody": {"required": True, "content": _content(Outbound)},
        }
    },
    "/v1/nodes/{name}/calls/{call}": {
        "get": _called(
            "What the device answered",
            Inbound,
            {"name": "call", "in": "path", "required": True, "schema": str},
            _query("after", Counter, "of this number and those before, none again"),
            _query("wait", float, f"seconds to wait for more, {WAIT_MAX:g} at most"),
        )
    },
    "/v1/replicas": {
        "get": _polled(
            "Replicas as assigned and reported",
            Replicas,
            _query("deployment", str, "of this deployment only"),
        )
    },
    "/v1/deployments": {"get": _polled("Deployments, in a line each", Deployments)},
    "/v1/deployments/{name}": {
        "get": _polled(
            "How a deployment stands",
            Status,
            NAME,
        )
    },
    "/v1/deployments/{name}/revisions": {
        "get": _private(
            "The versions of a deployment that are kept, oldest first",
            tuple[Revision, ...],
            NAME,
        )
    },
    "/v1/deployments/{name}/revisions/{version}": {
        "get": _private(
            "One version of a deployment as it was signed",
            Signed,
            NAME,
            {"name": "version", "in": "path", "required": True, "schema": Counter},
        )
    },
    "/v1/rollouts/{name}": {"get": _polled("How a rollout stands", RolloutRow, NAME)},
    "/v1/neighbours": {
        "get": _polled(
            "Who hears whom, as devices say",
            Neighbours,
            _query("site", str, "only at this site"),
        )
    },
    "/v1/vouchers": {
        "get": _polled(
            "Join tokens and how often they were used",
            Vouchers,
        )
    },
    "/v1/events": {
        "get": _private(
            "What was decided and refused, oldest first",
            Events,
            _query("after", Counter, "the first with a larger id; else the newest"),
            _query("limit", Counter, "how many at most"),
            _query("site", str, "only of this site"),
            _query("node", str, "only of this device, and what others say of it"),
            _query("deployment", str, "only of this deployment"),
            _query("kind", str, "only of this kind"),
            _query("since", Counter, "only what happened since, in seconds of 1970"),
            _query("wait", float, f"seconds to wait for one, {WAIT_MAX:g} at most"),
        )
    },
    "/v1/alerts": {"get": _polled("What is wrong now, and what ended lately", Alerts)},
    "/v1/hubs": {"get": _private("Which hub leads, and which follow", Hubs)},
    "/v1/counters": {
        "get": _private(
            "How often what was refused",
            Counters,
        )
    },
    "/v1/broker/checks": {
        "post": _private("Try the broker; the answer takes seconds", BrokerChecks)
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
        "get": _private("Links by which phones and walls see the fleet", Links),
        "post": _private_post("Make a link", LinkWish, LinkMade, 403, 409, 413),
    },
    "/v1/links/{name}": {"delete": _unscoped("End a link", Links, NAME)},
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
            "summary": "One of them; check its digest",
            "parameters": [NAME],
            "responses": {
                "200": {
                    "description": "the file",
                    "content": {
                        "application/vnd.debian.binary-package": {"schema": {}}
                    },
                },
                "404": {"description": "there is none", "content": _content(Error)},
            },
        }
    },
    "/metrics": {
        "get": {
            "summary": "The fleet for Prometheus",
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
        "get": _public("The same for what is said over MQTT", dict[str, Any])
    },
}
