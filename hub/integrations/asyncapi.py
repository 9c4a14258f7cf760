"""The AsyncAPI 3 description of the MQTT topics, built from the message types.

It is served at `GET /asyncapi.json` and stored as docs/asyncapi.json.
`tests/hub/integrations/test_asyncapi.py` checks that it matches `edge.topics` exactly.
"""

import inspect
from collections.abc import Iterator
from functools import cache

import msgspec

from edge import topics
from edge.api import schemas
from edge.api.schemas import JsonObject
from edge.documents.schemas import newest_schema
from hub.integrations import channels
from hub.integrations.channels import BINARY_MEDIA_TYPE, CHANNELS, MqttChannel, MqttRole
from hub.integrations.examples import example_messages

TOPIC_PARAMETERS = {
    "fleet": "the fleet's name",
    "node": "the device's name",
    "to": "name of the receiving device",
    "sender": "name of the sending device",
    "deployment": "name of the deployment",
    "workload": "name of the workload within the deployment",
    "identity": "the alert's ID, as in the message payload",
    "digest": "a hash of the series' source, sensor and metric",
}


@cache
def asyncapi_document() -> JsonObject:
    """Return the AsyncAPI document."""
    payloads = example_messages()
    types = channels.SIGNED_TYPES
    signed = {f"Signed{each.__name__}": channels.signed_envelope_schema(each) for each in types}
    messages = {name: _message(name, payloads[name]) for name in CHANNELS}
    described, named = schemas.expand_schemas({"messages": messages, "schemas": signed})
    return {
        "asyncapi": "3.1.0",
        "info": {
            "title": "Tutti over MQTT",
            "version": f"1.{newest_schema()}.0",
            "description": (
                "The messages between hub, devices and dashboards. Signed documents "
                "are DSSE envelopes: `payload` is base64url of the JSON that "
                "`contentSchema` describes, and is valid only with its signatures. "
                "On the built-in broker, hub and devices may compress `desired`, `plan`, "
                "`report` and `event`, and batch events; no other client can read those topics."
            ),
            "license": {"name": "Apache-2.0", "url": "https://www.apache.org/licenses/LICENSE-2.0"},
        },
        "defaultContentType": "application/json",
        "servers": {"broker": BROKER_SERVER_OBJECT},
        "channels": {name: _channel(name) for name in CHANNELS},
        "operations": dict(_operations()),
        "components": {
            "messages": described["messages"],
            "schemas": {**described["schemas"], **named},
            "securitySchemes": {
                "certificate": {
                    "type": "X509",
                    "description": "`edgectl mqtt certificate NAME` issues a client certificate",
                }
            },
        },
    }


BROKER_SERVER_OBJECT: JsonObject = {
    "host": "{hub}:8883",
    "protocol": "secure-mqtt",
    "protocolVersion": "5.0",
    "description": "The hub's broker. It also accepts MQTT 3.1.1 clients.",
    "variables": {"hub": {"description": "the hub's address", "default": "hub"}},
    "security": [{"$ref": "#/components/securitySchemes/certificate"}],
}


def _channel(name: str) -> JsonObject:
    build = getattr(topics, name)
    channel = CHANNELS[name]
    names = tuple(inspect.signature(build).parameters)
    retention = "retained" if channel.is_retained else "not retained"
    direction = f"From {channel.sender} to {' and '.join(channel.receivers)}"
    return {
        "address": build(*(f"{{{key}}}" for key in names)),
        "description": f"{channel.description} {direction}, {retention}, QoS {channel.qos}.",
        "parameters": {key: {"description": TOPIC_PARAMETERS[key]} for key in names},
        "messages": {name: {"$ref": f"#/components/messages/{name}"}},
    }


def _message(name: str, example: bytes) -> JsonObject:
    channel = CHANNELS[name]
    is_binary = channel.content_type == BINARY_MEDIA_TYPE
    payload = example.hex() if is_binary else msgspec.json.decode(example)
    summary = "in hexadecimal digits" if is_binary else channel.description
    return {
        "name": name,
        "summary": channel.description,
        "contentType": channel.content_type,
        "payload": channel.payload,
        "examples": [{"name": name, "summary": summary, "payload": payload}],
    }


def _operations() -> Iterator[tuple[str, JsonObject]]:
    """Yield the AsyncAPI send and receive operations, tagged hub, device or dashboard."""
    for name, channel in CHANNELS.items():
        yield (f"{channel.sender}_sends_{name}", _operation(name, channel, channel.sender, "send"))
        for role in channel.receivers:
            yield f"{role}_receives_{name}", _operation(name, channel, role, "receive")


def _operation(name: str, channel: MqttChannel, role: MqttRole, action: str) -> JsonObject:
    binding: JsonObject = {"qos": channel.qos, "bindingVersion": "0.2.0"}
    if action == "send":
        binding["retain"] = channel.is_retained
    return {
        "action": action,
        "channel": {"$ref": f"#/channels/{name}"},
        "tags": [{"name": role}],
        "bindings": {"mqtt": binding},
    }
