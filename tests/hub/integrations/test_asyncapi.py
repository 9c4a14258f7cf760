"""What programs are told of MQTT is what our programs say there."""

import inspect

import jsonschema
import msgspec
import pytest

from edge import documents, envelope, topics
from edge.api.alerts import AlertRow
from edge.documents import schemas
from edge.events.details import DeviceEvent
from edge.mqtt.messages import NodeStatus, Question, Versions
from edge.remote import frames
from edge.telemetry import messages
from hub.broker import mosquitto_config
from hub.integrations import asyncapi
from hub.integrations.examples import EXAMPLE_TIME, example_messages
from netmesh import wire
from tests.asyncapi import FILE, check, written

WHOLE = asyncapi.describe()
NOT_ONE = {"root", "telemetry"}
"""Functions whose text is a part of a topic, or stands for many."""
PLAIN = {
    "reads": schemas.Notice,
    "wanted": Question,
    "status": NodeStatus,
    "event": DeviceEvent,
    "alert": AlertRow,
    "versions": Versions,
}
BINARY = {"mesh", "call", "answer"}
BUNDLES = ("trust", "revocation", "beacon", "desired", "plan", "documents", "secrets")
FIGURES = {
    "telemetry_system": messages.SYSTEM_LEAF,
    "telemetry_workload": f"{messages.WORKLOAD_LEAF}/web/proxy",
    "telemetry_past": messages.PAST_LEAF,
}


def parse(data: bytes) -> documents.Document:
    """Read an envelope as devices do, but for who signed it."""
    found = envelope.decode(data)
    return documents.parse(found.payload_type, found.body)


def test_every_topic_has_a_channel() -> None:
    """And every channel is a topic."""
    builders = inspect.getmembers(topics, inspect.isfunction)
    strings = {name for name, f in builders if f.__annotations__["return"] is str}
    assert strings - NOT_ONE == set(WHOLE["channels"])


@pytest.mark.long
def test_the_file_is_of_today() -> None:
    """`./dev python -m tests.asyncapi` writes it anew."""
    assert FILE.read_text() == written(), "run ./dev python -m tests.asyncapi"


@pytest.mark.parametrize("name", sorted(example_messages().keys() - BINARY))
def test_every_example_has_the_shape_that_is_described(name: str) -> None:
    """Signed documents are looked into as well."""
    message = WHOLE["components"]["messages"][name]
    assert message["examples"][0]["payload"] == msgspec.json.decode(example_messages()[name])
    check(name, example_messages()[name])


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("status", b'{"state":"away"}'),
        ("telemetry_system", b'{"temp_c":"hot"}'),
        ("trust", example_messages()["beacon"]),
    ],
)
def test_nothing_else_has_that_shape(name: str, said: bytes) -> None:
    """Or the test above would say nothing."""
    with pytest.raises(jsonschema.ValidationError):
        check(name, said)


def test_our_programs_read_every_example() -> None:
    """Each as its receiver does."""
    said = dict(example_messages())
    for name, shape in PLAIN.items():
        msgspec.json.decode(said.pop(name), type=shape)
    for name in BUNDLES:
        for each in envelope.unbundle(said.pop(name)):
            parse(each)
    parse(said.pop("report"))
    for name, leaf in FIGURES.items():
        told = messages.decode(leaf, said.pop(name), EXAMPLE_TIME)
        assert told is not None
        assert told.window.series
    assert wire.decode_header(said.pop("mesh")) is not None
    for name in BINARY - {"mesh"}:
        frames.decode(said.pop(name))
    assert said.pop("soon") == b"{}"
    assert set(said) == {"home_assistant"}  # read by Home Assistant alone


def test_dashboards_are_told_what_the_broker_lets_them_read() -> None:
    """`VIEWER_READ_TOPICS`, what is for everybody, and what is Home Assistant's."""
    for name, channel in WHOLE["channels"].items():
        address = channel["address"].replace("{fleet}", "shop")
        shown = any(
            _matches(f"{topics.root('shop')}/{each}", address)
            for each in (*mosquitto_config.VIEWER_READ_TOPICS, "fleet/#")
        )
        is_told = f"dashboard_receives_{name}" in WHOLE["operations"]
        assert is_told == (shown or name == "home_assistant"), name


def _matches(pattern: str, topic: str) -> bool:
    wanted, given = pattern.split("/"), topic.split("/")
    if wanted[-1] == "#":
        wanted, given = wanted[:-1], given[: len(wanted) - 1]
    pairs = zip(wanted, given, strict=False)
    return len(wanted) == len(given) and all(a in {"+", b} for a, b in pairs)
