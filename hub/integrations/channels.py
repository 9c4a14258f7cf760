"""The catalogue of MQTT topics: each one's sender, receivers, payload and QoS.

`hub.integrations.asyncapi` builds the AsyncAPI document from it. As in
`hub.api.openapi`, a Python type stands wherever a schema belongs.
"""

from collections.abc import Iterator, Mapping
from typing import Annotated, Literal

from msgspec import Meta, Struct

from edge import documents, envelope
from edge.api.alerts import AlertRow
from edge.api.schemas import Object
from edge.documents import Document, kinds, schemas
from edge.events.parts import DeviceEvent
from edge.mqtt.messages import NodeStatus, Question, Versions
from edge.telemetry import keys
from edge.telemetry.keys import HIGHEST, LOWEST, Subject

Who = Literal["hub", "device", "dashboard"]
BINARY = "application/octet-stream"
SIGNED: tuple[type[Document], ...] = (*kinds.KEPT, documents.Report)
"""The signed document types that are sent over MQTT."""


class Channel(Struct, frozen=True, kw_only=True):
    """The description of one MQTT topic."""

    by: Who
    to: tuple[Who, ...]
    text: str
    says: object
    content: str = "application/json"
    is_retained: bool = False
    qos: int = 1


def signed(document_type: type[Document]) -> Object:
    """Return the schema of an envelope with a document of one kind."""
    kind = documents.kind_of(document_type)
    prefix = envelope.TYPE_PREFIX.replace(".", r"\.")
    inside = {"contentMediaType": "application/json", "contentSchema": document_type}
    return {
        "description": f"A signed document (DSSE v1): {kind}",
        "allOf": [envelope.Envelope],
        "properties": {
            "payloadType": {"pattern": rf"^{prefix}{kind}\.v[0-9]+\+json$"},
            "payload": inside,
        },
    }


def _schema_ref(document_type: type[Document]) -> Object:
    return {"$ref": f"#/components/schemas/Signed{document_type.__name__}"}


def _bundle(*document_types: type[Document]) -> Object:
    return {
        "type": "object",
        "description": f"Signed documents, at most {envelope.BUNDLE_MAX} bytes",
        "required": ["documents"],
        "properties": {
            "documents": {
                "type": "array",
                "maxItems": envelope.BUNDLE_COUNT_MAX,
                "items": {"anyOf": [_schema_ref(each) for each in document_types]},
            }
        },
    }


def _metrics_schema(*subjects: Subject, **more: object) -> Object:
    """Return the schema of a flat JSON object with these subjects' metrics."""
    schema: Object = {
        "type": "object",
        "description": "Metrics since the previous message; each is optional",
        "properties": {**more, **dict(_metric_properties(*subjects))},
    }
    if "workload" in subjects:
        published = keys.APP_NAME.pattern
        text = "a custom metric that the workload publishes"
        schema["patternProperties"] = {
            f"^{keys.APP}{published}$": {"type": "number", "description": text}
        }
    return schema


def _metric_properties(*subjects: Subject) -> Iterator[tuple[str, Object]]:
    for key in keys.TABLE:
        if not set(subjects) & set(key.of):
            continue
        text = f"{key.text}; in {key.unit}"
        yield key.name, {"type": "number", "description": text}
        if key.degrade == "extremes":
            for end, word in ((LOWEST, "lowest"), (HIGHEST, "highest")):
                description = f"the {word} {key.name}, where it differs; in {key.unit}"
                yield key.name + end, {"type": "number", "description": description}


def _bytes(text: str) -> Object:
    return {"type": "string", "format": "binary", "description": text}


FRAME = _bytes("a frame: 16 bytes of call ID, one of kind, the rest encrypted")
CHANNELS: Mapping[str, Channel] = {
    "reads": Channel(
        by="hub",
        to=("device", "dashboard"),
        text="The highest schema version that hub and devices support.",
        says=schemas.Notice,
        is_retained=True,
    ),
    "trust": Channel(
        by="hub",
        to=("device", "dashboard"),
        text="The latest trust documents (keys and their rights), oldest first.",
        says=_bundle(documents.Trust),
        is_retained=True,
    ),
    "revocation": Channel(
        by="hub",
        to=("device", "dashboard"),
        text="The revocation list.",
        says=_bundle(documents.Revocation),
        is_retained=True,
    ),
    "beacon": Channel(
        by="hub",
        to=("device", "dashboard"),
        text="The hub's signed statement that its documents are current.",
        says=_bundle(documents.Beacon),
        is_retained=True,
    ),
    "soon": Channel(
        by="hub",
        to=("device", "dashboard"),
        text="A deploy is imminent, so devices start Podman early.",
        says={"type": "object", "description": "Empty"},
        qos=0,
    ),
    "desired": Channel(
        by="hub",
        to=("device",),
        text="A device's desired state, and the documents that it still needs.",
        says=_bundle(
            documents.Node,
            documents.Deployment,
            documents.Tombstone,
            documents.Control,
            documents.Voucher,
            documents.Member,
            documents.Report,
            documents.Assignment,
        ),
        is_retained=True,
    ),
    "plan": Channel(
        by="hub",
        to=("device",),
        text="The failover plan of a site, and the documents that it needs.",
        says=_bundle(
            documents.Voucher,
            documents.Member,
            documents.Node,
            documents.Voters,
            documents.Deployment,
            documents.Plan,
        ),
        is_retained=True,
    ),
    "wanted": Channel(
        by="hub",
        to=("device",),
        text="Documents that a restored hub requests from a device; may be empty.",
        says=Question,
        is_retained=True,
    ),
    "documents": Channel(
        by="device",
        to=("hub",),
        text="The documents that the hub requested from this device.",
        says=_bundle(*kinds.KEPT),
    ),
    "secrets": Channel(
        by="hub",
        to=("device",),
        text="Secrets, sealed to this device.",
        says=_bundle(documents.Secret),
        is_retained=True,
    ),
    "report": Channel(
        by="device",
        to=("hub",),
        text="A device's report: its facts, replicas and documents.",
        says=_schema_ref(documents.Report),
        is_retained=True,
    ),
    "status": Channel(
        by="device",
        to=("hub", "dashboard"),
        text="Whether a device is connected; its last will says offline.",
        says=NodeStatus,
        is_retained=True,
    ),
    "event": Channel(
        by="device", to=("hub",), text="A device's events.", says=DeviceEvent
    ),
    "telemetry_system": Channel(
        by="device",
        to=("hub", "dashboard"),
        text="A device's system metrics.",
        says=_metrics_schema("device"),
    ),
    "telemetry_workload": Channel(
        by="device",
        to=("hub", "dashboard"),
        text="A workload's resource metrics and custom metrics.",
        says=_metrics_schema("workload"),
    ),
    "telemetry_past": Channel(
        by="device",
        to=("hub", "dashboard"),
        text="Metrics that a device buffered while the hub was unreachable.",
        says=_metrics_schema(
            "device",
            "workload",
            at=Annotated[int, Meta(description="end of the window, in Unix time")],
            for_s=Annotated[int, Meta(description="length of the window; in seconds")],
            of=Annotated[str, Meta(description="deployment/workload, if any")],
        ),
    ),
    "alert": Channel(
        by="hub",
        to=("dashboard",),
        text="An active or ended alert; cleared an hour after it ends.",
        says=AlertRow,
        is_retained=True,
    ),
    "versions": Channel(
        by="hub",
        to=("dashboard",),
        text="A device's edge-node version, while Home Assistant is enabled.",
        says=Versions,
        is_retained=True,
    ),
    "home_assistant": Channel(
        by="hub",
        to=("dashboard",),
        text="A device's Home Assistant discovery message, while that is enabled.",
        says={
            "type": "object",
            "description": "Home Assistant's device discovery payload",
            "externalDocs": {
                "url": "https://www.home-assistant.io/integrations/mqtt/"
                "#device-discovery-payload"
            },
            "required": ["device", "origin", "components"],
        },
        is_retained=True,
    ),
    "mesh": Channel(
        by="device",
        to=("device",),
        text="A datagram between neighbours that do not reach each other directly.",
        says=_bytes("21 bytes in clear, the rest is sealed for the receiver"),
        content=BINARY,
        qos=0,
    ),
    "call": Channel(
        by="hub",
        to=("device",),
        text="Remote calls to a device: logs, exec, cp, port-forward, restart.",
        says=FRAME,
        content=BINARY,
    ),
    "answer": Channel(
        by="device",
        to=("hub",),
        text="A device's replies to remote calls.",
        says=FRAME,
        content=BINARY,
    ),
}
"""Name of the function in `edge.topics` → description of that topic."""
