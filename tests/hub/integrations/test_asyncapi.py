"""The AsyncAPI document matches the MQTT messages that the programs send."""

import inspect

import jsonschema
import msgspec
import pytest

from edge import documents, envelope, topics
from edge.api.alerts import AlertRow
from edge.api.series import SeriesRow
from edge.documents import schemas
from edge.events.details import DeviceEvent
from edge.mqtt.messages import NodeStatus, Question, Versions
from edge.remote import frames
from edge.telemetry import messages
from edge.telemetry.series import SeriesBatch, StoredBatches
from hub.broker import mosquitto_config
from hub.integrations import asyncapi
from hub.integrations.examples import EXAMPLE_TIME, example_messages
from netmesh import wire
from tests.asyncapi import FILE, check, written

DOCUMENT = asyncapi.asyncapi_document()
NOT_TOPICS = {"root", "telemetry"}
"""Functions that return a topic prefix or a wildcard filter."""
PLAIN = {
    "reads": schemas.Notice,
    "wanted": Question,
    "status": NodeStatus,
    "event": DeviceEvent,
    "alert": AlertRow,
    "versions": Versions,
    "telemetry_series": SeriesBatch,
    "stored": StoredBatches,
    "series_value": SeriesRow,
}
DISCOVERY = {"home_assistant", "home_assistant_sensor"}
BINARY = {"mesh", "call", "answer"}
BUNDLES = ("trust", "revocation", "beacon", "desired", "plan", "documents", "secrets")
METRICS_LEAVES = {
    "telemetry_system": messages.SYSTEM_TOPIC_SUFFIX,
    "telemetry_workload": f"{messages.WORKLOAD_TOPIC_SUFFIX}/web/proxy",
    "telemetry_past": messages.BUFFERED_TOPIC_SUFFIX,
}


def parse(data: bytes) -> documents.Document:
    """Parse a signed document without verifying its signatures."""
    result = envelope.decode(data)
    return documents.parse(result.payload_type, result.body)


def test_channels_match_the_topics() -> None:
    builders = inspect.getmembers(topics, inspect.isfunction)
    strings = {name for name, f in builders if f.__annotations__["return"] is str}
    assert strings - NOT_TOPICS == set(DOCUMENT["channels"])


@pytest.mark.long
def test_checked_in_file_is_up_to_date() -> None:
    assert FILE.read_text() == written(), "run ./dev python -m tests.asyncapi"


@pytest.mark.parametrize("name", sorted(example_messages().keys() - BINARY))
def test_every_example_matches_its_schema(name: str) -> None:
    message = DOCUMENT["components"]["messages"][name]
    assert message["examples"][0]["payload"] == msgspec.json.decode(example_messages()[name])
    check(name, example_messages()[name])


@pytest.mark.parametrize(
    ("name", "payloads"),
    [
        ("status", b'{"state":"away"}'),
        ("telemetry_system", b'{"temp_c":"hot"}'),
        ("trust", example_messages()["beacon"]),
    ],
)
def test_schemas_reject_invalid_messages(name: str, payloads: bytes) -> None:
    with pytest.raises(jsonschema.ValidationError):
        check(name, payloads)


def test_the_real_decoders_accept_every_example() -> None:
    payloads = dict(example_messages())
    for name, shape in PLAIN.items():
        msgspec.json.decode(payloads.pop(name), type=shape)
    for name in BUNDLES:
        for each in envelope.unbundle(payloads.pop(name)):
            parse(each)
    parse(payloads.pop("report"))
    for name, leaf in METRICS_LEAVES.items():
        decoded = messages.decode(leaf, payloads.pop(name), EXAMPLE_TIME)
        assert decoded is not None
        assert decoded.window.series
    assert wire.decode_header(payloads.pop("mesh")) is not None
    for name in BINARY - {"mesh"}:
        frames.decode(payloads.pop(name))
    assert payloads.pop("soon") == b"{}"
    assert set(payloads) == DISCOVERY  # read by Home Assistant alone


def test_dashboard_operations_match_the_broker_acl() -> None:
    for name, channel in DOCUMENT["channels"].items():
        address = channel["address"].replace("{fleet}", "shop")
        is_readable = any(
            _matches(f"{topics.root('shop')}/{each}", address)
            for each in (*mosquitto_config.DASHBOARD_READ_TOPICS, "fleet/#")
        )
        is_documented = f"dashboard_receives_{name}" in DOCUMENT["operations"]
        assert is_documented == (is_readable or name in DISCOVERY), name


def _matches(pattern: str, topic: str) -> bool:
    wanted, given = pattern.split("/"), topic.split("/")
    if wanted[-1] == "#":
        wanted, given = wanted[:-1], given[: len(wanted) - 1]
    pairs = zip(wanted, given, strict=False)
    return len(wanted) == len(given) and all(a in {"+", b} for a, b in pairs)
