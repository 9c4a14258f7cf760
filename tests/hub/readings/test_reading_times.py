"""A meter's readings keep their times, from a device's recorder to the hub's daily totals."""

import sqlite3
from contextlib import closing
from datetime import datetime
from zoneinfo import ZoneInfo

import msgspec
import pytest

from edge.telemetry.series import SeriesKey
from hub.readings import time_zones
from hub.readings.service import SeriesService
from node.readings.recorder import Reading
from tests.hub.readings.meters import DAY, HOUR, describe
from tests.support import builders, offline_hub
from tests.support.readings import START, SensorDevice
from tests.support.series_batches import SOURCE, encode_batch

pytestmark = pytest.mark.long
METRIC = "energy_kwh_total"
QUARTER = 900


class Hub:
    def __init__(self, writer):
        self.clock = writer.clock
        self.zone = "UTC"
        self.series = SeriesService(
            writer.identity.folder, lambda: writer.state, self.clock, self._get_metadata
        )

    def _get_metadata(self, key):
        assert key == time_zones.TIME_ZONES_DB_KEY
        return msgspec.json.encode({"home": self.zone}).decode()

    async def store(self, payload):
        assert not self.series.receive("n1", payload)
        await self.series.commit()

    async def send(self, *points, times, at):
        await self.store(encode_batch(*points, name=METRIC, times=times, at=at, for_s=HOUR))

    async def days(self, since, count):
        return describe(await self.series.totals(1, "day", since, since + count * DAY))

    async def exchange(self, device):
        self.clock.now = device.now
        device.pipeline.maintain()
        await device.pipeline.send()
        while device.hub.received:
            await self.store(msgspec.json.encode(device.hub.received.pop(0)))
        if ids := self.series.answers.pop("n1", None):
            answer = self.series.build_answer("n1", tuple(ids))
            device.hub.on_stored(msgspec.json.encode(answer))


@pytest.fixture
async def hub(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, builders.Device("n1"))
        writer.clock.now = START
        hub = Hub(writer)
        yield hub
        hub.series.close()


@pytest.mark.parametrize(
    ("uplink", "zone", "meters"),
    [
        ("lan", "UTC", 1),
        ("wan", "Europe/Berlin", 1),
        ("metered", "UTC", 1),
        ("metered", "Asia/Kathmandu", 1),
        ("metered", "America/New_York", 32),  # the budget widens the windows
    ],
)
async def test_two_readings_at_midnight_give_their_difference(hub, tmp_path, uplink, zone, meters):
    hub.zone = zone
    (tmp_path / "device").mkdir()
    device = SensorDevice(tmp_path / "device", uplink)
    midnight = int(datetime(2027, 1, 2, tzinfo=ZoneInfo(zone)).timestamp())
    keys = [SeriesKey(SOURCE, f"meter-{number:02}", METRIC) for number in range(meters)]
    value = 10_000.0
    while device.now < midnight + 6 * DAY:
        assert not device.record([Reading(key, value) for key in keys])
        value += 3 if (device.now - midnight) // DAY == 1 else 0.5
        device.now += QUARTER
        await hub.exchange(device)
    assert await hub.days(midnight, 3) == "48 288 48"


async def test_wide_windows_without_times_give_estimates_until_the_device_is_upgraded(hub):
    hub.clock.now = START + 4 * DAY
    hours = [(n * HOUR, *[100 + n] * 3) for n in range(73)]
    await hub.send(*hours[:48], times=[], at=START)
    await hub.send(*hours[48:], times=[[0]] * 25, at=START)
    assert await hub.days(START + DAY, 2) == "~25 24"


async def test_a_late_part_of_a_window_does_not_replace_its_last_reading(hub):
    hub.clock.now = START + 2 * DAY
    await hub.send((0, 103, 103, 103), (DAY, 130, 133, 133), times=[[2700], [2700, 0]], at=START)
    assert await hub.days(START, 1) == "~27"
    await hub.send((0, 100, 100, 100), times=[[0]], at=START)
    assert await hub.days(START, 1) == "30"
    assert (await hub.series.points(1, START, START + 1))[0].last == 103


async def test_times_outside_their_window_are_ignored(hub):
    hub.clock.now = START + 2 * DAY
    await hub.send((0, 1, 1, 1), (DAY, 5, 5, 5), times=[[-1], [10**30, 0, 2]], at=START)
    assert (await hub.days(START, 1)).startswith("~")


async def test_the_times_expire_with_their_points_even_in_an_older_release(hub):
    await hub.send((0, 1, 2, 2), times=[[60, 0]], at=START)
    with closing(sqlite3.connect(hub.series.database.path)) as connection:
        query = "SELECT count(*) FROM counter_readings"
        assert connection.execute(query).fetchone() == (1,)
        connection.execute("DELETE FROM points")
        assert connection.execute(query).fetchone() == (0,)
