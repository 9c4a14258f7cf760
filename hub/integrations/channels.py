"""The catalogue of MQTT topics: each one's sender, receivers, payload and QoS.

`hub.integrations.asyncapi` builds the AsyncAPI document from this catalogue. Payload schemas are
written as Python types, and converted to JSON Schema later.
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Annotated, Literal

from msgspec import Meta, Struct

from edge import documents, envelope
from edge.api.alerts import AlertRow
from edge.api.schemas import JsonObject
from edge.api.series import SeriesRow
from edge.documents import Document, kinds, schemas
from edge.events.details import DeviceEvent
from edge.mqtt.messages import NodeStatus, Question, Versions
from edge.telemetry import keys
from edge.telemetry.keys import MAX_SUFFIX, MIN_SUFFIX, MetricScope
from edge.telemetry.series import SeriesBatch, StoredBatches

MqttRole = Literal["hub", "device", "dashboard"]
BINARY_MEDIA_TYPE = "application/octet-stream"
SIGNED_TYPES: tuple[type[Document], ...] = (*kinds.STORED_DOCUMENT_TYPES, documents.Report)
"""The signed document types that are sent over MQTT."""


class MqttChannel(Struct, frozen=True):
    """The description of one MQTT topic."""

    sender: MqttRole
    receivers: tuple[MqttRole, ...]
    description: str
    payload: object
    content_type: str = "application/json"
    is_retained: bool = False
    qos: int = 1


def signed_envelope_schema(document_type: type[Document]) -> JsonObject:
    """Return the JSON Schema of a signed (DSSE) envelope that holds this type of document."""
    kind = documents.kind_of(document_type)
    prefix = envelope.TYPE_PREFIX.replace(".", r"\.")

    return {
        "description": f"A signed document (DSSE v1): {kind}",
        "allOf": [envelope.Envelope],
        "properties": {
            "payloadType": {"pattern": rf"^{prefix}{kind}\.v[0-9]+\+json$"},
            "payload": {"contentMediaType": "application/json", "contentSchema": document_type},
        },
    }


def _schema_ref(document_type: type[Document]) -> JsonObject:
    return {"$ref": f"#/components/schemas/Signed{document_type.__name__}"}


def _types_for(recipients: kinds.Recipients) -> list[type[Document]]:
    return [each for kind in kinds.kinds_for(recipients).values() for each in kind.types]


def _bundle(*document_types: type[Document]) -> JsonObject:
    items = {"anyOf": [_schema_ref(each) for each in document_types]}
    array = {"type": "array", "maxItems": envelope.BUNDLE_COUNT_MAX, "items": items}
    return {
        "type": "object",
        "description": f"Signed documents, at most {envelope.BUNDLE_MAX} bytes",
        "required": ["documents"],
        "properties": {"documents": array},
    }


def _metrics_schema(*subjects: MetricScope, **more: object) -> JsonObject:
    """Return the JSON Schema of a flat object with device metrics or workload metrics."""
    schema: JsonObject = {
        "type": "object",
        "description": "Metrics since the previous message; each is optional",
        "properties": {**more, **dict(_metric_properties(*subjects))},
    }
    if "workload" in subjects:
        published = keys.CUSTOM_METRIC_PATTERN.pattern
        text = "a custom metric that the workload publishes"
        schema["patternProperties"] = {
            f"^{keys.CUSTOM_METRIC_PREFIX}{published}$": {"type": "number", "description": text}
        }
    return schema


def _metric_properties(*subjects: MetricScope) -> Iterator[tuple[str, JsonObject]]:
    for key in keys.METRICS:
        if not set(subjects) & set(key.subjects):
            continue
        yield key.name, {"type": "number", "description": f"{key.text}; in {key.unit}"}
        if key.aggregation == "extremes":
            for end, word in ((MIN_SUFFIX, "lowest"), (MAX_SUFFIX, "highest")):
                description = f"the {word} {key.name} in {key.unit}, if it varied"
                yield key.name + end, {"type": "number", "description": description}


def _bytes(text: str) -> JsonObject:
    return {"type": "string", "format": "binary", "description": text}


CALL_FRAME_SCHEMA = _bytes("a 16-byte call ID, a 1-byte frame type, then the encrypted payload")
_hub_to_all = partial(MqttChannel, "hub", ("device", "dashboard"))
_hub_to_device = partial(MqttChannel, "hub", ("device",))
_hub_to_dashboard = partial(MqttChannel, "hub", ("dashboard",))
_device_to_hub = partial(MqttChannel, "device", ("hub",))
_device_to_hub_and_dashboard = partial(MqttChannel, "device", ("hub", "dashboard"))
CHANNELS: Mapping[str, MqttChannel] = {
    "reads": _hub_to_all(
        "The highest schema version that hub and devices support.", schemas.Notice, is_retained=True
    ),
    "trust": _hub_to_all(
        "The latest trust documents (trusted keys and their permissions), oldest first.",
        _bundle(documents.Trust),
        is_retained=True,
    ),
    "revocation": _hub_to_all(
        "The revocation list.", _bundle(documents.Revocation), is_retained=True
    ),
    "beacon": _hub_to_all(
        "A timestamp signed by the hub, which shows devices that their desired state is current.",
        _bundle(documents.Beacon),
        is_retained=True,
    ),
    "soon": _hub_to_all(
        "Notice of an upcoming deploy, so that devices can start Podman early.",
        {"type": "object", "description": "Empty"},
        qos=0,
    ),
    "desired": _hub_to_device(
        "A device's desired state, with the signed deployments that it does not have yet. "
        "In a large fleet, a large message for a device with schema 14 or later is not retained.",
        _bundle(
            *_types_for("device"),
            *_types_for("fleet"),
            documents.SiteRecord,
            documents.Deployment,
            documents.Tombstone,
            documents.Control,
            documents.SiteStop,
            documents.Voucher,
            documents.Member,
            documents.Report,
            documents.Assignment,
        ),
        is_retained=True,
    ),
    "plan": _hub_to_device(
        "A site's failover plan, with the device records and deployments that it refers to.",
        _bundle(
            documents.Voucher,
            documents.Member,
            documents.Node,
            *_types_for("site"),
            *_types_for("fleet"),
            documents.Deployment,
            documents.Plan,
        ),
        is_retained=True,
    ),
    "wanted": _hub_to_device(
        "A hub restored from a backup asks a device for signed documents that it lost.",
        Question,
        is_retained=True,
    ),
    "documents": _device_to_hub(
        "The signed documents that a device returns to a hub restored from a backup.",
        _bundle(*kinds.STORED_DOCUMENT_TYPES),
    ),
    "secrets": _hub_to_device(
        "Secrets, encrypted for this device.", _bundle(documents.Secret), is_retained=True
    ),
    "report": _device_to_hub(
        "A device's report: its system information, replicas and document versions.",
        _schema_ref(documents.Report),
        is_retained=True,
    ),
    "status": _device_to_hub_and_dashboard(
        "Whether a device is connected; its MQTT last will sets it offline.",
        NodeStatus,
        is_retained=True,
    ),
    "event": _device_to_hub("A device's events.", DeviceEvent),
    "telemetry_system": _device_to_hub_and_dashboard(
        "A device's system metrics.", _metrics_schema("device")
    ),
    "telemetry_workload": _device_to_hub_and_dashboard(
        "A workload's resource metrics and custom metrics.", _metrics_schema("workload")
    ),
    "telemetry_past": _device_to_hub_and_dashboard(
        "Metrics that a device buffered while the hub was unreachable.",
        _metrics_schema(
            "device",
            "workload",
            at=Annotated[int, Meta(description="end of the aggregation window, in Unix time")],
            for_s=Annotated[int, Meta(description="length of the aggregation window, in seconds")],
            of=Annotated[str, Meta(description="deployment/workload, if any")],
        ),
    ),
    "telemetry_series": _device_to_hub_and_dashboard(
        "Application metrics with times. A batch may arrive late or twice.", SeriesBatch
    ),
    "stored": _hub_to_device("The batches that the hub has committed.", StoredBatches, qos=0),
    "series_value": _hub_to_dashboard(
        "A series' current value, each minute while Home Assistant is enabled.", SeriesRow, qos=0
    ),
    "home_assistant_sensor": _hub_to_dashboard(
        "A series' Home Assistant discovery message, while the integration is on.",
        {
            "type": "object",
            "description": "Home Assistant's discovery payload of an MQTT sensor",
            "required": ["device", "unique_id", "state_topic"],
        },
        is_retained=True,
    ),
    "alert": _hub_to_dashboard(
        "An active or ended alert; cleared an hour after it ends.", AlertRow, is_retained=True
    ),
    "versions": _hub_to_dashboard(
        "A device's edge-node version, while Home Assistant is enabled.", Versions, is_retained=True
    ),
    "home_assistant": _hub_to_dashboard(
        "A device's Home Assistant discovery message, while the integration is on.",
        {
            "type": "object",
            "description": "Home Assistant's device discovery payload",
            "externalDocs": {
                "url": "https://www.home-assistant.io/integrations/mqtt/#device-discovery-payload"
            },
            "required": ["device", "origin", "components"],
        },
        is_retained=True,
    ),
    "mesh": MqttChannel(
        sender="device",
        receivers=("device",),
        description="A datagram relayed between devices that cannot reach each other directly.",
        payload=_bytes("a 21-byte plaintext header, then data encrypted for the receiver"),
        content_type=BINARY_MEDIA_TYPE,
        qos=0,
    ),
    "call": _hub_to_device(
        "Remote calls to a device: logs, exec, cp, port-forward, restart.",
        CALL_FRAME_SCHEMA,
        BINARY_MEDIA_TYPE,
    ),
    "answer": _device_to_hub(
        "A device's replies to remote calls.", CALL_FRAME_SCHEMA, BINARY_MEDIA_TYPE
    ),
}
"""The description of each MQTT topic, keyed by the name of its function in `edge.topics`."""
