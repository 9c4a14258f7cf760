"""Which readings a device accepts, and how it aggregates them."""

import json
import math
import re
import tomllib
from pathlib import Path
from tempfile import mkdtemp

import pytest

from edge.util.units import DAY, HOUR
from node.readings import posts
from node.readings.recorder import TOO_MANY_BACKDATED, TOO_MANY_SERIES, Reading
from tests.support.readings import START, SensorDevice, series_key

KEY = series_key()


@pytest.mark.parametrize("has_ntp", [True, False])
def test_one_invalid_reading_stores_none(tmp_path, has_ntp):
    device = SensorDevice(tmp_path, has_ntp=has_ntp)
    invalid = [
        Reading(KEY, math.nan),
        Reading(KEY, 1e300),
        Reading(KEY, 1, START * 1000),
        Reading(KEY, 1, START - 16 * DAY),
        Reading(KEY, 1, math.nan),
        Reading(KEY._replace(sensor="a\nb"), 1),
        Reading(KEY._replace(sensor="a" * 65), 1),
        Reading(KEY._replace(name="Temp"), 1),
    ]
    if has_ntp:
        invalid += [Reading(KEY, 1, START + 600), Reading(KEY, 1, START - 14 * DAY)]
    for reading in invalid:
        assert device.record([Reading(KEY, 1), reading]), reading
    assert not device.store.buffer


def test_series_129_is_refused_until_another_falls_silent(tmp_path):
    device = SensorDevice(tmp_path)
    readings = [Reading(series_key(number), 1) for number in range(129)]
    assert device.record(readings) == TOO_MANY_SERIES
    assert device.record(readings[:128]) == ""
    assert device.record(readings[128:]) == TOO_MANY_SERIES
    device.pipeline.maintain()
    assert "metrics-series" in device.problems
    device.now += HOUR
    assert device.record(readings[128:]) == ""


@pytest.mark.parametrize("uplink", ["lan", "metered"])
def test_flood_of_backdated_readings_leaves_room_for_current_ones(tmp_path, uplink):
    device = SensorDevice(tmp_path, uplink)
    for number in range(16):
        readings = [Reading(series_key(number), 1, START - n * HOUR) for n in range(300)]
        answer = device.record(readings)
    assert answer == TOO_MANY_BACKDATED
    assert device.record([Reading(KEY, 1), Reading(KEY, 1, START - 5)]) == ""


async def test_at_may_come_from_the_unset_clock_or_from_a_right_one(tmp_path):
    device = SensorDevice(tmp_path, has_ntp=False)
    assert device.record([Reading(KEY, 1, device.uptime() - 30), Reading(KEY, 2, START)]) == ""
    await device.run(180)
    assert device.hub.points == {(KEY, START - 60): (1, 1, 1), (KEY, START): (2, 2, 2)}


async def test_suffixes_keep_their_meaning_and_nothing_is_rounded(tmp_path):
    device = SensorDevice(tmp_path)
    device.hub.is_connected = False
    for offset, value in ((1, 1), (3, 0.0004), (2, 5)):
        names = ("a", "a_mean", "a_now")
        device.record([Reading(series_key(name=each), value, START + offset) for each in names])
    await device.run(400)
    device.hub.is_connected = True
    await device.run(30)
    points = {key.name: point for (key, _), point in device.hub.points.items()}
    assert points == {"a": (0.0004, 0.0004, 5), "a_mean": (0.0004, pytest.approx(6.0004 / 3), 5)}


@pytest.mark.parametrize(
    "body", [b"[1]", b"[{}]", b'[{"values":{"a":null}}]', b'[{"time":1,"values":{}}]', b"[\xff"]
)
def test_malformed_array_is_refused(body):
    assert isinstance(posts.parse_readings(body, KEY.source), str)


async def test_hub_learns_which_points_are_only_retained_messages(tmp_path):
    device = SensorDevice(tmp_path)
    device.record([Reading(KEY, 1), Reading(series_key(1), 1)], is_retained=True)
    device.record([Reading(KEY, 2)])
    device.reboot()
    await device.run(180)
    sent = {each.key: each.retained for batch in device.hub.received for each in batch.series}
    assert sent == {KEY: (), series_key(1): (0,)}


def test_series_max_raises_the_limit_and_the_advised_budget_suffices(tmp_path):
    readings = [Reading(series_key(number), 21.5) for number in range(1025)]

    def fill(**options):
        device = SensorDevice(Path(mkdtemp(dir=tmp_path)), series_max=1024, **options)
        for _ in range(2):
            assert device.record(readings[:1024]) == ""
            device.now += 10
        device.pipeline.maintain()
        assert device.record(readings[1024:]) == TOO_MANY_SERIES
        return device

    device = fill()
    assert not device.has_fault
    for kind in ("metrics-cost", "metrics-budget"):
        advised = re.search(r"telemetry_budget = \S+", device.advice(kind))
        assert kind not in fill(**tomllib.loads(advised[0])).problems
    (probe,) = device.pipeline.sender.next_messages()
    assert json.loads(probe)["series_max"] == 1024
