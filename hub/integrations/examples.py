"""An example message for each MQTT topic, for `hub.integrations.asyncapi`.

The examples are built with the production encoders where possible. Their signatures are all zeros.
"""

from collections.abc import Mapping

import msgspec

from edge import documents, envelope, sealing
from edge.api.alerts import AlertRow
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
from edge.units import MINUTE
from hub.fleet.devices import DeviceStatus
from hub.integrations import home_assistant
from netmesh import wire
from netmesh.wire import DatagramHeader

EXAMPLE_FLEET, EXAMPLE_SITE, EXAMPLE_NODE, EXAMPLE_DEVICE_ID = "shop", "berlin", "till-7", "d-7"
EXAMPLE_VERSION = "0.2.0"
EXAMPLE_TIME = 1_767_225_600.0
"""New Year 2026."""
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
    """Return a message for each channel, by its name in `hub.integrations.channels`."""
    datagram = DatagramHeader(
        hint=wire.hash_device_id(EXAMPLE_DEVICE_ID), session=bytes(8), count=1
    )
    frame = frames.encode(
        RemoteCallFrame(call=bytes(16), kind=CLIENT_HELLO_FRAME, content=bytes(32))
    )
    return {
        **_signed(),
        **_plain(),
        "mesh": wire.encode_header(datagram) + bytes(2 * wire.AUTH_TAG_BYTES),
        "call": frame,
        "answer": frame,
    }


def _signed() -> Mapping[str, bytes]:
    return {
        "trust": _trust(),
        "revocation": _bundle(
            documents.Revocation(fleet=EXAMPLE_FLEET, version=1, issued_at=EXAMPLE_TIME)
        ),
        "beacon": _bundle(
            documents.Beacon(fleet=EXAMPLE_FLEET, at=EXAMPLE_TIME, generation=1, term=1, seq=12)
        ),
        "desired": _bundle(
            documents.Assignment(
                fleet=EXAMPLE_FLEET,
                node=EXAMPLE_NODE,
                device=EXAMPLE_DEVICE_ID,
                generation=1,
                term=1,
                seq=12,
                replicas=(EXAMPLE_REPLICA,),
            )
        ),
        "plan": _bundle(
            documents.Plan(fleet=EXAMPLE_FLEET, site=EXAMPLE_SITE, generation=1, term=1, seq=12)
        ),
        "documents": _bundle(
            documents.Tombstone(fleet=EXAMPLE_FLEET, name="web", version=2, issued_at=EXAMPLE_TIME)
        ),
        "secrets": _bundle(
            documents.Secret(
                fleet=EXAMPLE_FLEET,
                name="web/password",
                version=1,
                recipient=EXAMPLE_DEVICE_ID,
                box=sealing.to_text(bytes(48)),
                issued_at=EXAMPLE_TIME,
            )
        ),
        "report": _envelope(
            documents.Report(
                fleet=EXAMPLE_FLEET,
                node=EXAMPLE_NODE,
                device=EXAMPLE_DEVICE_ID,
                boot=3,
                seq=14,
                instance="a1",
            )
        ),
    }


def _plain() -> Mapping[str, bytes]:
    system, workload = (
        aggregation.window_from_sample(each, EXAMPLE_TIME, MINUTE)
        for each in (EXAMPLE_SYSTEM_METRICS, EXAMPLE_WORKLOAD_METRICS)
    )
    return {
        "reads": schemas.encode_schema_announcement(schemas.newest_schema()),
        "soon": b"{}",
        "wanted": msgspec.json.encode(Question(streams=("deployment/web",))),
        "status": msgspec.json.encode(NodeStatus(state="online")),
        "event": details.encode(
            DeviceEvent(
                at=EXAMPLE_TIME,
                kind="dead",
                subject="till-8",
                text="till-8 is gone: no neighbour can reach it",
                dead_after=9.5,
            )
        ),
        "telemetry_system": messages.encode(system),
        "telemetry_workload": messages.encode(workload),
        "telemetry_past": messages.encode_buffered_metrics("web/proxy", workload),
        "alert": msgspec.json.encode(EXAMPLE_ALERT),
        "versions": msgspec.json.encode(
            Versions(installed_version="0.1.0", latest_version=EXAMPLE_VERSION)
        ),
        "home_assistant": msgspec.json.encode(
            home_assistant.discovery_payload(
                FleetName(EXAMPLE_FLEET), EXAMPLE_DEVICE, ["temp_c"], EXAMPLE_VERSION
            )
        ),
    }


def _trust() -> bytes:
    hub = HubSite(key=EXAMPLE_KEY, url="https://hub:8443", broker="mqtts://hub:8883")
    return _bundle(
        documents.Trust(
            fleet=EXAMPLE_FLEET,
            version=1,
            issued_at=EXAMPLE_TIME,
            root=KeySet(keys=(EXAMPLE_KEY,)),
            operators=(),
            hubs=(hub,),
        )
    )


def _bundle(document: Document) -> bytes:
    return envelope.bundle([_envelope(document)])


def _envelope(document: Document) -> bytes:
    return envelope.encode(
        Envelope(
            payload_type=documents.type_of(document),
            payload=sealing.to_text(documents.encode(document)),
            signatures=(EXAMPLE_SIGNATURE,),
        )
    )
