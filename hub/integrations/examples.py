"""An example message for each MQTT topic, for `hub.integrations.asyncapi`.

The examples are built with the production encoders where possible. Their signatures are all zeros.
"""

from collections.abc import Mapping

import msgspec

from edge import documents, envelope, sealing
from edge.api.alerts import AlertRow
from edge.api.series import SeriesRow
from edge.documents import Document, HubSite, KeySet, schemas
from edge.envelope import Envelope, Signature
from edge.events import details
from edge.events.details import DeviceEvent
from edge.model import ReplicaPlace
from edge.mqtt.messages import NodeStatus, Question, Versions
from edge.names import FleetName, NodeName, SiteName
from edge.remote import frames
from edge.remote.frames import CLIENT_HELLO_FRAME, RemoteCallFrame
from edge.telemetry import aggregation, messages
from edge.telemetry.series import BatchSeries, SeriesBatch, StoredBatches
from edge.util.units import MINUTE
from hub.fleet.devices import DeviceStatus
from hub.integrations import home_assistant, home_assistant_sensors
from netmesh import wire
from netmesh.wire import DatagramHeader

EXAMPLE_FLEET = "shop"
EXAMPLE_SITE = "berlin"
EXAMPLE_NODE = "till-7"
EXAMPLE_DEVICE_ID = "d-7"
EXAMPLE_VERSION = "0.2.0"
EXAMPLE_TIME = 1_767_225_600.0
"""The Unix time used in the examples: 1 January 2026."""
EXAMPLE_KEY = sealing.to_text(bytes(32))
EXAMPLE_SIGNATURE = Signature(keyid=EXAMPLE_KEY, sig=sealing.to_text(bytes(64)))
EXAMPLE_SYSTEM_METRICS = {"cpu_percent": 3.1, "mem_used_bytes": 412_876_800, "temp_c": 51.2}
EXAMPLE_WORKLOAD_METRICS = {"cpu_percent": 0.4, "restarts": 0, "app_water_c": 21.5}
EXAMPLE_REPLICA = ReplicaPlace(slot="web/proxy.1", deployment="web", workload="proxy", version=2)
EXAMPLE_ALERT = AlertRow(
    id=f"device-gone-{EXAMPLE_TIME:.0f}",
    kind="device-gone",
    text="till-7 is unreachable, and no other device runs web/proxy.1",
    advice="edgectl describe node till-7",
    began_at=EXAMPLE_TIME,
    subjects=(EXAMPLE_NODE,),
    count=1,
    sites=(EXAMPLE_SITE,),
)
EXAMPLE_SERIES = SeriesRow(
    id=1,
    deployment="cold",
    source=f"cold/mqtt~{EXAMPLE_SITE}",
    sensor="freezer-1",
    metric="temp_c",
    site=EXAMPLE_SITE,
    node=EXAMPLE_NODE,
    at=EXAMPLE_TIME,
    window=MINUTE,
    send_every=MINUTE,
    stale_after=15 * MINUTE,
    value=-18.2,
    low=-18.3,
    high=-17.9,
)
EXAMPLE_DEVICE = DeviceStatus(
    name=NodeName(EXAMPLE_NODE),
    device=EXAMPLE_DEVICE_ID,
    site=SiteName(EXAMPLE_SITE),
    labels={},
    facts_labels={},
    scheduling="active",
    is_approved=True,
    is_revoked=False,
    is_reporting=True,
    latest=None,
    last_seen=EXAMPLE_TIME,
)


def example_messages() -> Mapping[str, bytes]:
    """Return an example payload for each MQTT topic, by topic name."""
    header = DatagramHeader(hint=wire.hash_device_id(EXAMPLE_DEVICE_ID), session=bytes(8), count=1)
    datagram = wire.encode_header(header) + bytes(2 * wire.AUTH_TAG_BYTES)
    hello = RemoteCallFrame(call=bytes(16), kind=CLIENT_HELLO_FRAME, content=bytes(32))
    frame = frames.encode(hello)
    return {**_signed(), **_plain(), **_series(), "mesh": datagram, "call": frame, "answer": frame}


def _signed() -> Mapping[str, bytes]:
    fleet = EXAMPLE_FLEET
    node = EXAMPLE_NODE
    device = EXAMPLE_DEVICE_ID
    at = EXAMPLE_TIME
    hub = HubSite(key=EXAMPLE_KEY, url="https://hub:8443", broker="mqtts://hub:8883")
    root = KeySet(keys=(EXAMPLE_KEY,))
    box = sealing.to_text(bytes(48))
    replicas = (EXAMPLE_REPLICA,)
    bundled: Mapping[str, Document] = {
        "trust": documents.Trust(
            fleet=fleet, version=1, issued_at=at, root=root, operators=(), hubs=(hub,)
        ),
        "revocation": documents.Revocation(fleet=fleet, version=1, issued_at=at),
        "beacon": documents.Beacon(fleet=fleet, at=at, generation=1, term=1, seq=12),
        "desired": documents.Assignment(
            fleet=fleet, node=node, device=device, generation=1, term=1, seq=12, replicas=replicas
        ),
        "plan": documents.Plan(fleet=fleet, site=EXAMPLE_SITE, generation=1, term=1, seq=12),
        "documents": documents.Tombstone(fleet=fleet, name="web", version=2, issued_at=at),
        "secrets": documents.Secret(
            fleet=fleet, name="web/password", version=1, recipient=device, box=box, issued_at=at
        ),
    }
    report = documents.Report(fleet=fleet, node=node, device=device, boot=3, seq=14, instance="a1")
    bundles = {topic: envelope.bundle([_envelope(each)]) for topic, each in bundled.items()}
    return {**bundles, "report": _envelope(report)}


def _plain() -> Mapping[str, bytes]:
    system, workload = (
        aggregation.window_from_sample(each, EXAMPLE_TIME, MINUTE)
        for each in (EXAMPLE_SYSTEM_METRICS, EXAMPLE_WORKLOAD_METRICS)
    )
    text = "till-8 is gone: no neighbour can reach it"
    event = DeviceEvent(at=EXAMPLE_TIME, kind="dead", subject="till-8", text=text, dead_after=9.5)
    versions = Versions(installed_version="0.1.0", latest_version=EXAMPLE_VERSION)
    fleet = FleetName(EXAMPLE_FLEET)
    discovery = home_assistant.discovery_payload(fleet, EXAMPLE_DEVICE, ["temp_c"], EXAMPLE_VERSION)
    return {
        "reads": schemas.encode_schema_announcement(schemas.newest_schema()),
        "soon": b"{}",
        "wanted": msgspec.json.encode(Question(streams=("deployment/web",))),
        "status": msgspec.json.encode(NodeStatus(state="online")),
        "event": details.encode(event),
        "telemetry_system": messages.encode(system),
        "telemetry_workload": messages.encode(workload),
        "telemetry_past": messages.encode_buffered_metrics("web/proxy", workload),
        "alert": msgspec.json.encode(EXAMPLE_ALERT),
        "versions": msgspec.json.encode(versions),
        "home_assistant": msgspec.json.encode(discovery),
    }


def _series() -> Mapping[str, bytes]:
    row = EXAMPLE_SERIES
    points = ((0, -18.3, -18.2, -17.9),)
    series = BatchSeries(of=row.source, sensor=row.sensor, name=row.metric, points=points)
    batch = SeriesBatch(id="9f2c41d0", at=int(row.at), for_s=int(row.window), series=(series,))
    discovery = home_assistant_sensors.discovery_payload(FleetName(EXAMPLE_FLEET), row)
    return {
        "telemetry_series": msgspec.json.encode(batch),
        "stored": msgspec.json.encode(StoredBatches(ids=(batch.id,), now=row.at + 2 * MINUTE)),
        "series_value": msgspec.json.encode(row),
        "home_assistant_sensor": msgspec.json.encode(discovery),
    }


def _envelope(document: Document) -> bytes:
    kind = documents.type_of(document)
    payload = sealing.to_text(documents.encode(document))
    signed = Envelope(payload_type=kind, payload=payload, signatures=(EXAMPLE_SIGNATURE,))
    return envelope.encode(signed)
