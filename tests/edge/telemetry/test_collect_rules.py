"""What ``collect`` entries make of messages, including the manual's rules."""

import json
from datetime import datetime

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import manifest
from edge.model.metrics import Collect
from edge.telemetry import collect_dry_run, collect_payloads, collect_rules
from edge.telemetry.collect_rules import CollectedValue, ReceiptTime
from edge.util.units import DAY, HOUR
from tests.support import sensor_messages

NOW = datetime.fromisoformat("2027-01-03T12:00:00Z").timestamp()
SYNCHRONISED = ReceiptTime(NOW, NOW)
WORKLOADS = [each.template for each in manifest.parse(sensor_messages.manual_rules()).workloads]


def apply(document, clock=SYNCHRONISED, path="v", **keys):
    """Return each reading's sensor, value and time, and each fault's kind."""
    entry = Collect("mqtt://mqtt/+", {"m": path}, **keys)
    return [
        (each.sensor, each.value, each.at) if isinstance(each, CollectedValue) else each.kind
        for item in collect_rules.apply_entry(entry, "top", document, clock)
        for each in item
    ]


NAMED_SENSOR = """
name = "cold"

[workload.mqtt]
image = "registry.example/mqtt:1"
ports = [1883]
serves = [1883]
alerts.warm = { metric = "m", sensors = ["k\u00fchl-1"], above = 5 }

[[workload.mqtt.collect]]
topic = "mqtt://mqtt/t"
values = { m = "v" }
sensor = "name"
only = ["k\u00fchl-1"]
"""


@pytest.mark.parametrize(
    "name",
    [
        "k\u00fchl-1   ",
        " k\u00fchl-1",
        "k\u00fchl-1\0\0",
        "ku\u0308hl-1",
        "k\u00fchl-1".ljust(80),
        "ku\u0308hl-1 ".ljust(40, "\0"),
        "k\u00fchl-1".ljust(128, "\0"),
    ],
    ids=["padded", "indented", "nul", "decomposed", "wide", "mixed", "wide-nul"],
)
def test_padding_and_decomposed_accents_do_not_hide_a_sensor_from_its_rules(name):
    workloads = [each.template for each in manifest.parse(NAMED_SENSOR).workloads]
    payload = json.dumps({"name": name, "v": 20}).encode()
    readings = collect_dry_run.run_rules(workloads, "t", payload, NOW).readings
    assert [(each.sensor, len(each.limits)) for each in readings] == [("k\u00fchl-1", 1)]


@pytest.mark.parametrize(("message", "expected"), sensor_messages.current_messages(NOW - HOUR))
def test_manuals_rules_read_each_product(message, expected):
    topic, payload = message
    readings = collect_dry_run.run_rules(WORKLOADS, topic, payload.encode(), NOW).readings
    assert [((e.sensor, e.metric), e.value) for e in readings] == list(expected.items())
    has_time = topic.startswith(("zigbee2mqtt", "rtl_433", "application", "iot", "loggers"))
    assert {e.at and int(e.at) for e in readings} == {NOW - HOUR if has_time else None}


@pytest.mark.parametrize(
    ("document", "keys", "sensors"),
    [
        ([{"v": 1}, {"v": 1}], {"each": "*"}, ["top/0", "top/1"]),
        ([{"v": 1, "t": NOW}], {"each": "*", "time": "t"}, ["top"]),
        ({"a": [{"v": 1, "t": NOW}]}, {"each": "*.*", "time": "t"}, ["top/a"]),
        ([{"v": 1, "t": NOW}], {"each": "*", "time": "t", "sensor": ("+", "*")}, ["top/0"]),
        ({"n": "x", "l": [{"v": 1, "n": 0}]}, {"each": "l.*", "sensor": ("$.n", "n")}, ["x/0"]),
        ({"Power": 61}, {"each": "Power.*", "path": "."}, ["top/0"]),
        ({"v": 1}, {"each": "absent.*", "path": "$.v"}, []),
    ],
)
def test_sensor_is_named_by_topic_keys_and_fields(document, keys, sensors):
    assert [each[0] for each in apply(document, **keys)] == sensors


@pytest.mark.parametrize("name", [None, "", " ", {}, []])
def test_sensor_without_a_name_joins_no_other_series(name):
    assert apply({"v": 1, "id": name}, sensor=("id",)) == ["name"]


@pytest.mark.parametrize(
    ("value", "number"), [(" Heavy", 2), ("not_ready", -1), (True, 0), ("on", 1), ("7", 7)]
)
def test_words_come_before_the_built_in_ones(value, number):
    words = {"heavy": 2, "not_ready": -1, "true": 0}
    assert apply({"v": value}, words=words) == [("top", number, None)]


@pytest.mark.parametrize(
    "stated",
    [
        *(int(NOW - HOUR) * 1000**power for power in range(4)),
        (NOW - HOUR) * 1e9,
        str(int(NOW - HOUR) * 1000),
        "2027-01-03T11:00:00Z",
        "2027-01-03T06:00:00-0500",
        "2027-01-03 12:00:00",
    ],
)
def test_formats_of_a_time(stated):
    assert collect_payloads.to_time(stated, "Europe/Berlin", NOW) == pytest.approx(
        NOW - HOUR, abs=1
    )


@pytest.mark.parametrize("offset", ["+02:00", "+01:00"])
def test_repeated_hour_is_the_one_nearer_to_now(offset):
    now = datetime.fromisoformat(f"2026-10-25T02:30:00{offset}").timestamp()
    assert collect_payloads.to_time("2026-10-25T02:30:00", "Europe/Berlin", now) == now


@pytest.mark.parametrize(
    ("stated", "clock", "expected"),
    [
        (NOW - 59, SYNCHRONISED, [("top", 1, None)]),
        (NOW + 599, SYNCHRONISED, [("top", 1, None)]),
        (NOW - 31 * HOUR, SYNCHRONISED, [("top", 1, NOW - 31 * HOUR)]),
        *((each, SYNCHRONISED, ["time"]) for each in (NOW + DAY, NOW - 14 * DAY, -1, 10**400)),
        *(
            (e, SYNCHRONISED, ["time", ("top", 1, None)])
            for e in (NOW + 600, None, "noon", "2027-01-03 11:00")
        ),
        # A program on the device has read its wrong system clock.
        (617, ReceiptTime(NOW, wall=620), [("top", 1, None)]),
        (NOW - HOUR, ReceiptTime(NOW, wall=620), [("top", 1, NOW - HOUR)]),
        # The device has booted offline, and is three days behind.
        (NOW, ReceiptTime(NOW - 3 * DAY, 620, is_known=False), [("top", 1, None)]),
    ],
)
def test_time_of_a_reading(stated, clock, expected):
    assert apply({"v": 1, "t": stated}, clock, time="t") == expected


@pytest.mark.parametrize(
    ("pattern", "topic", "is_match"),
    [("a/#", "a", True), ("a/+", "a/", True), ("a/+", "a/b/c", False), ("#", "$SYS/x", False)],
)
def test_topic_filter(pattern, topic, is_match):
    assert collect_payloads.matches_topic(pattern, topic) == is_match


KEYS = st.sampled_from(["values", "id", "t", "v", "ts", "temperature"])
SCALARS = st.none() | st.floats() | st.integers() | st.text() | st.datetimes().map(str)


@given(st.recursive(SCALARS, lambda e: st.lists(e) | st.dictionaries(KEYS, e), max_leaves=8))
def test_any_json_gives_readings_or_a_reason(document):
    for topic in ("iotgateway", "loggers/a"):
        result = collect_dry_run.run_rules(WORKLOADS, topic, json.dumps(document).encode(), NOW)
        assert result.readings or result.notes


def test_an_ignored_value_is_no_reading_and_no_fault_of_the_sensor():
    document = [{"v": 65535}, {"v": "0"}, {"v": 7}]
    expected = ["unselected", "unselected", ("top/2", 7, None)]
    assert apply(document, each="*", ignore={"m": (0.0, 65535.0)}) == expected
    assert apply({"v": 0}, ignore={"other": (0.0,)}) == [("top", 0, None)]
