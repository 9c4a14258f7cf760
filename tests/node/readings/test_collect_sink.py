"""From the messages of common sensors to readings."""

import asyncio
import itertools
import json
import time

import pytest

from edge.model.metrics import Collect
from edge.mqtt.events import MqttMessage
from edge.telemetry.collect_rules import VALUES_MAX
from edge.telemetry.series import is_sensor_name
from node.readings import collect_sink
from node.readings.collect_sink import ReadingSink
from tests.support.collecting_device import ListRecorder

TASMOTA = b"""{"Time":"2027-01-01T10:00:00","DS18B20-1":{"Id":"0A","Temperature":-18.5},
"PMS5003":{"PM2.5":7},"ENERGY":{"Power":[10,20]},"TempUnit":"C"}"""
SHELLY_EVENT = b'{"method":"NotifyStatus","params":{"temperature:0":{"id":0,"tC":4.5}}}'
LAMP = b'{"state":"ON","brightness":200}'
STALE_AFTER = 900


class Subscriber:
    def __init__(self, topic="z/+", path="temperature", refusal="", **keys):
        self.now = 0.0
        recorder = ListRecorder(refusal=refusal)
        self.readings = recorder.readings
        entry = Collect(f"mqtt://mqtt/{topic}", {"value": path}, **keys)
        self.sink = ReadingSink("cold/mqtt~north", entry, recorder, lambda: self.now)

    async def receive(self, topic, payload):
        await self.sink.put(MqttMessage(topic=topic, payload=payload, retain=False))

    def problems(self, after=0):
        self.now += after
        return self.sink.current_problems()


@pytest.mark.parametrize(
    ("pattern", "topic", "sensor"),
    [
        ("zigbee2mqtt/+", "zigbee2mqtt/Kühlraum 1", "Kühlraum 1"),
        ("zigbee2mqtt/#", "zigbee2mqtt/kitchen/fridge", "kitchen/fridge"),
        ("tele/+/SENSOR", "tele/tasmota_0A/SENSOR", "tasmota_0A"),
        ("shellies/+/ext_temperature/+", "shellies/uni/ext_temperature/0", "uni/0"),
        ("+/status/temperature:0", "ht/status/temperature:0", "ht"),
        ("cellar/t", "cellar/t", "cellar/t"),
    ],
)
async def test_wildcards_name_the_sensor(pattern, topic, sensor):
    subscriber = Subscriber(pattern, ".")
    await subscriber.receive(topic, b"1")
    assert [each.key.sensor for each in subscriber.readings] == [sensor]


@pytest.mark.parametrize(
    ("payload", "path", "value"),
    [
        (TASMOTA, "DS18B20-1.Temperature", -18.5),
        (TASMOTA, "PMS5003.PM2.5", 7),
        (TASMOTA, "ENERGY.Power.1", 20),
        (SHELLY_EVENT, "params.temperature:0.tC", 4.5),
        (LAMP, "state", 1),
        (b'{"contact":false}', "contact", 0),
        (b'{"t":"21.5"}', "t", 21.5),
        (b"+04.50\r\n", ".", 4.5),
        (b"true", ".", 1),
        (b"close", ".", 0),
        (b'{"id":100,"tC":null,"errors":["read"]}', "tC", None),
        (b'{"ENERGY":{"Power":61}}', "ENERGY.Power.0", 61),
        (b'{"t":7.5,"h":NaN,"p":-inf,"q":nan,"r":Infinity}', "t", 7.5),
        (b'{"t":7.5,"h":1e999}', "t", 7.5),
        (b'{"a\\"":nan,"info":7.5}', "info", 7.5),
        (b'{"t":7.5}\0', "t", 7.5),
        (b"7.5\0", ".", 7.5),
        (b'\xef\xbb\xbf{"t":7.5}', "t", 7.5),
        (b'{"t":7.5,"unit":"\xb0C"}', "t", 7.5),
        (b'{"t":NaN}', "t", None),
        *((text, ".", None) for text in (b"nan", b"1e999", b"21,5", b"1_2", b"\xff", b"9" * 30)),
        pytest.param(b"[" * 60_000, ".", None, id="nested"),
    ],
)
async def test_field_is_a_number_or_unreadable(payload, path, value):
    subscriber = Subscriber(path=path)
    await subscriber.receive("z/a", payload)
    assert [each.value for each in subscriber.readings] == [value] * (value is not None)
    assert subscriber.problems().keys() == ({collect_sink.UNREADABLE} if value is None else set())


async def test_absent_field_is_a_notice_only_if_no_sensor_has_it():
    subscriber = Subscriber()
    for payload in (LAMP, b"", b"online", b"[]"):
        await subscriber.receive("z/lamp", payload)
    assert (subscriber.readings, subscriber.problems()) == ([], {})
    assert subscriber.problems(STALE_AFTER).keys() == {collect_sink.UNMATCHED}
    await subscriber.receive("z/fridge", b'{"temperature":4}')
    await subscriber.receive("z/lamp", LAMP)
    assert not subscriber.problems()


async def test_unreadable_values_are_counted_with_few_reports():
    subscriber = Subscriber()
    summaries = set()
    for number in range(150):
        await subscriber.receive(f"z/{number}", b'{"temperature":null}')
        summaries.add(subscriber.problems()[collect_sink.UNREADABLE])
    assert (len(summaries), subscriber.readings) == (3, [])
    assert not subscriber.problems(STALE_AFTER)


async def test_refused_reading_is_a_fault():
    subscriber = Subscriber(refusal="too many series")
    await subscriber.receive("z/fridge", b'{"temperature":4}')
    assert subscriber.problems().keys() == {collect_sink.REFUSED}


def test_only_a_lasting_disconnection_is_a_fault():
    subscriber = Subscriber()
    subscriber.sink.set_failure("connection lost")
    assert not subscriber.problems(40)
    subscriber.sink.set_failure("connection refused")
    assert subscriber.problems(40).keys() == {collect_sink.DISCONNECTED}
    subscriber.sink.set_failure("")
    assert not subscriber.problems()


async def test_broken_message_is_called_invalid_json():
    subscriber = Subscriber()
    await subscriber.receive("z/fridge", b'{"temperature":2')
    assert "JSON" in subscriber.problems()[collect_sink.UNREADABLE]
    assert not subscriber.readings


async def test_long_topics_get_valid_and_distinct_names():
    subscriber = Subscriber("#", ".")
    for middle in ("1", "2", "\t"):
        await subscriber.receive(f"axis/{'a' * 40}/{middle}/{'b' * 40}/motion", b"1")
    names = {each.key.sensor for each in subscriber.readings}
    assert len(names) == 3
    assert all(is_sensor_name(e) and e.startswith("axis/") and e.endswith("/motion") for e in names)


async def test_one_matching_sensor_hides_no_skipped_topic():
    subscriber = Subscriber()
    await subscriber.receive("z/fridge", b'{"temperature":4}')
    for topic in ("z/fridge", "z/lamp"):
        await subscriber.receive(topic, LAMP)
    assert [topic for topic, reason in subscriber.sink.topics.items() if reason] == ["z/lamp"]


def tag_list():
    return Subscriber(path="v", each="*", sensor=("id",), time="t")


async def test_bad_items_are_counted_and_cost_no_other_reading():
    subscriber = tag_list()
    now = time.time()
    tags = [
        {"v": 1, "t": now},
        {"id": "future", "v": 2, "t": now + 86400},
        {"id": "past", "v": 3, "t": 0},
        {"id": "broken", "v": [], "t": now},
        None,
        {"id": "good", "v": 4, "t": now},
    ]
    await subscriber.receive("z/tags", json.dumps(tags).encode())
    assert [(each.key.sensor, each.value) for each in subscriber.readings] == [("good", 4)]
    kinds = {collect_sink.UNNAMED, collect_sink.MISTIMED, collect_sink.UNREADABLE}
    assert subscriber.problems().keys() == kinds
    assert "4" in subscriber.sink.partly_skipped_topics()["z/tags"]
    assert not subscriber.problems(STALE_AFTER)
    assert not subscriber.sink.partly_skipped_topics()


async def test_repeated_part_of_a_batch_is_not_recorded_again():
    subscriber = tag_list()
    start = time.time() - 50
    for values in ((2, 1), (2, 1), (3, 2, 1)):
        batch = [{"id": "a", "v": each, "t": start + each} for each in values]
        await subscriber.receive("z/tags", json.dumps(batch).encode())
    assert [each.value for each in subscriber.readings] == [1, 2, 3]


async def test_stale_reading_is_recorded_at_its_time_and_reported():
    subscriber = tag_list()
    at = int(time.time()) - 3600
    await subscriber.receive("z/tags", json.dumps([{"id": "a", "v": 1, "t": at}]).encode())
    assert [each.at for each in subscriber.readings] == [at]
    assert subscriber.problems().keys() == {collect_sink.MISTIMED}


async def test_sensor_with_a_slow_clock_gets_the_time_of_receipt(monkeypatch):
    subscriber = tag_list()
    start = int(time.time())
    for now in (start, start + 120):
        monkeypatch.setattr(time, "time", lambda now=now: now)
        message = [{"id": "a", "v": 1, "t": now - 3600}]
        await subscriber.receive("z/tags", json.dumps(message).encode())
    assert [each.at for each in subscriber.readings] == [start - 3600, None]


async def test_huge_list_lets_other_tasks_run_and_its_repetition_is_limited():
    subscriber = Subscriber(path=".", each="*")
    payload = json.dumps([1] * 50_000).encode()
    counts = []
    async with asyncio.TaskGroup() as group:
        task = group.create_task(subscriber.receive("z/list", payload))
        while not task.done():
            counts.append(len(subscriber.readings))
            await asyncio.sleep(0)
    assert max(b - a for a, b in itertools.pairwise(counts)) <= collect_sink.STEPS_BEFORE_YIELD
    assert len(subscriber.readings) == VALUES_MAX
    assert subscriber.problems().keys() == {collect_sink.OVERSIZED}
    for _ in range(5):
        await subscriber.receive("z/list", payload)
    await subscriber.receive("z/small", b"[7]")
    assert len(subscriber.readings) == 2 * VALUES_MAX + 1
    assert collect_sink.FLOODED in subscriber.problems()
