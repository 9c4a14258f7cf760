"""Batches of application metrics, from a device's message to the acknowledgement."""

import sqlite3
from contextlib import closing

import pytest

from edge.errors import StoreError
from edge.model import Held
from edge.mqtt.events import MqttMessage
from edge.telemetry.collect_payloads import to_sensor_name
from edge.telemetry.series import SeriesPoint
from edge.util.units import DAY, HOUR, MIB
from hub.placement.inputs import ReplicaOwner
from hub.readings import batch_queue
from hub.readings.service import STARTUP_GRACE, SeriesService
from tests.support import builders as a
from tests.support import offline_hub
from tests.support.series_batches import NOW, SOURCE, encode_batch

pytestmark = pytest.mark.long
N1, N2, FAR = (a.Device(name) for name in ("n1", "n2", "far"))


class Hub:
    """Has n1 and n2 at the site ``home``, and ``far`` at another."""

    def __init__(self, writer):
        self.writer = writer
        self.series = writer.series
        self.clock = writer.clock
        self.uptime = self.series.uptime = offline_hub.Clock(NOW + STARTUP_GRACE)

    def publish(self, payload, node="n1"):
        topic = f"edge/v1/shop/nodes/{node}/telemetry/series"
        self.writer.handle_message(MqttMessage(topic=topic, payload=payload, retain=False))

    async def send(self, *points, node="n1", **changes):
        """Return whether the batch was acknowledged."""
        self.publish(encode_batch(*points, **changes), node)
        await self.series.commit()
        return bool(self.series.answers.pop(node, None))

    async def wait(self, seconds):
        self.clock.now += seconds
        self.uptime.now += seconds
        await self.series.maintain()

    async def submit(self, document):
        assert (await offline_hub.post(self.writer, a.signed(document))).status == 200

    def restart(self):
        self.series.close()
        self.series = SeriesService(
            self.writer.identity.folder,
            lambda: self.writer.state,
            self.clock,
            self.writer.get_db_metadata,
        )
        self.writer.series = self.series

    def rows(self):
        return self.series.rows(self.writer.state.view(self.clock()), self.clock())

    async def points(self, step=0):
        return await self.series.points(1, 0, 2 * NOW, step)

    def dropped(self):
        return {each.reason: each.points for each in self.series.incidents.dropped.values()}

    def held(self):
        return [each.reason for each in self.series.incidents.held.values()]


@pytest.fixture
async def hub(tmp_path):
    offline_hub.init_hub(tmp_path)
    async with offline_hub.open_writer(tmp_path) as writer:
        await offline_hub.adopt_and_enrol(writer, N1, N2, FAR)
        hub = Hub(writer)
        await hub.submit(a.node(FAR, site="away"))
        for device in (N1, N2, FAR):
            offline_hub.report(writer, device)
        yield hub
        hub.series.close()


async def test_only_a_probe_is_answered_before_the_commit(hub):
    hub.publish(encode_batch())
    hub.publish(b'{"id":"probe"}')
    assert hub.series.answers == {"n1": ["probe"]}
    await hub.series.commit()
    assert hub.series.answers == {"n1": ["probe", "b1"]}
    hub.restart()
    assert await hub.points() == [SeriesPoint(NOW, 60, 0.0004, 2, 3)]
    assert [(row.source, row.site, row.value) for row in hub.rows()] == [(SOURCE, "home", 2)]


async def test_a_repeated_batch_changes_nothing_and_two_owners_are_merged(hub):
    changes = []
    hub.series.database.hooks.append(lambda _, changed: changes.extend(changed))
    assert await hub.send((0, 1, 2, 3))
    assert await hub.send((0, 1, 2, 3))
    assert await hub.send((0, 2, 4, 5), node="n2")
    assert [each.updated for each in changes] == [set(), {NOW}]
    assert await hub.points() == changes[-1].points == [SeriesPoint(NOW, 60, 1, 4, 5)]


async def test_a_step_has_the_extremes_and_the_last_value_of_its_windows(hub):
    await hub.send((0, 1, 2, 9), (660, -4, 0, 1), (1740, 3, 3, 3), (5400, 7, 7, 7), at=NOW - 7200)
    expected = [SeriesPoint(NOW - 7200, 1800, -4, 3, 9), SeriesPoint(NOW - 1800, 1800, 7, 7, 7)]
    assert await hub.points(1800) == expected


async def test_a_former_owner_at_another_site_may_send_its_backlog(hub):
    await hub.submit(a.deployment(workloads=(a.workload(telemetry=True),)))
    owners = hub.writer.state.slot_owners
    owners["web/web.1"] = ReplicaOwner(node="far", term=1)
    await hub.wait(0)
    owners["web/web.1"] = ReplicaOwner(node="n1", term=2)
    hub.restart()
    assert await hub.send(of="web/web.1", node="n2")  # a takeover that the hub has not seen
    assert await hub.send((-600, 8, 8, 8), of="web/web.1", node="far")
    assert [point.last for point in await hub.points()] == [8, 2]
    assert [(row.node, row.value) for row in hub.rows()] == [("n2", 2)]
    await hub.wait(16 * DAY)
    assert await hub.send(of="web/web.1", node="far")
    assert hub.dropped() == {"wrong-source": 1}


async def test_a_device_that_changed_its_site_may_send_its_backlog(hub):
    await hub.send()
    await hub.submit(a.node(N1, site="away"))
    await hub.send(at=NOW - 60)
    assert len(await hub.points()) == 2


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"node": "far"}, "wrong-source"),
        ({"of": "cold/mqtt@n2"}, "wrong-source"),
        ({"of": "cold"}, "malformed"),
        ({"of": "c" * 64 + "/mqtt@n1"}, "malformed"),
        ({"sensors": ["a\n"]}, "malformed"),
        ({"name": "Temp C"}, "malformed"),
        ({"for_s": 0}, "malformed"),
        ({"at": NOW * 1000}, "future"),
        ({"at": 10**400}, "future"),
        ({"at": 60}, "too-old"),
    ],
)
async def test_an_invalid_point_is_dropped_acknowledged_and_counted(hub, changes, reason):
    assert await hub.send(**changes)
    assert (hub.rows(), hub.dropped()) == ((), {reason: 1})


async def test_an_unreadable_batch_or_an_unknown_device_gets_no_answer(hub):
    for value in (b"NaN", b"1e999", b"null", b" " * 20_000 + b"1"):
        hub.publish(encode_batch().replace(b"0.0004", value))
    assert not await hub.send(node="stranger")
    assert (hub.rows(), hub.series.answers, hub.held()) == ((), {}, ["unreadable"])


async def test_a_restored_hub_drops_nothing_until_it_has_caught_up(hub):
    moved = a.node(FAR, 2)
    held = Held(stream=moved.stream, version=2, digest=a.digest(moved))
    offline_hub.report(hub.writer, FAR, 2, held=(held,))
    assert not await hub.send(node="far")
    assert (hub.held(), hub.dropped()) == (["hub-behind"], {})
    assert not await hub.send()  # the lost document could have its alert rules
    assert not hub.rows()
    await hub.submit(moved)
    state = hub.writer.state
    for seconds in (100, 200):
        state.recovery.expire_requests(state.cache, (), NOW + seconds)
    assert await hub.send()
    assert await hub.send(node="far")
    assert (len(hub.rows()), hub.held()) == (1, [])


async def test_points_stay_on_the_device_while_the_hub_clock_is_behind(hub):
    hub.clock.now -= 5 * HOUR
    assert not await hub.send()
    assert hub.held() == ["future"]
    hub.clock.now = NOW
    assert await hub.send()


@pytest.mark.parametrize("jump", [365 * DAY, -365 * DAY])
async def test_a_clock_jump_holds_answers_and_loses_nothing(hub, jump):
    await hub.send(at=NOW - 29 * 86400)
    hub.clock.now += jump
    assert not await hub.send(sensors=[])
    assert not await hub.send()
    await hub.wait(2 * HOUR)
    assert await hub.send(sensors=[])
    await hub.send()
    assert not hub.dropped()
    hub.restart()
    await hub.wait(0)
    assert (await hub.points())[0].at == NOW - 29 * DAY
    hub.clock.now -= jump
    hub.restart()
    await hub.wait(0)
    await hub.wait(31 * DAY)
    assert (await hub.points(), hub.rows()) == ([], ())


@pytest.mark.parametrize(
    ("stale_after", "window", "every", "lasts"),
    [(900, 60, 0, 960), (60, 600, 3600, 5400), (7200, 60, 300, 7500)],
)
async def test_a_value_goes_stale(hub, stale_after, window, every, lasts):
    workload = a.workload("mqtt", telemetry=True, stale_after=float(stale_after))
    await hub.submit(a.deployment("cold", workloads=(workload,)))
    await hub.send(for_s=window, every_s=every)
    await hub.wait(lasts)
    assert hub.rows()[0].value == 2
    await hub.wait(1)
    assert (hub.rows()[0].value, hub.rows()[0].state) == (None, "stale")


async def test_a_deleted_deployment_has_a_history_but_no_current_value(hub):
    await hub.submit(a.deployment("cold"))
    await hub.send(at=NOW - 60)
    await hub.submit(a.tombstone("cold"))
    assert await hub.send()
    assert (len(await hub.points()), hub.rows()[0].value) == (2, None)


async def test_the_size_limit_deletes_the_oldest_points(hub):
    points = [(60 * n, 0.1, 0.2, 0.3) for n in range(500)]
    for number in range(60):
        assert await hub.send(*points, at=NOW - 30_000 * (60 - number))
    hub.series.max_size = MIB
    await hub.wait(0)
    kept = await hub.points()
    assert [each.at for each in kept] == list(range(kept[0].at, NOW, 60))
    assert hub.dropped() == {"size-limit": 30_000 - len(kept)}
    hub.restart()
    assert 0.9 * MIB < hub.series.database.path.stat().st_size <= MIB


async def test_a_flood_of_points_evicts_no_history(hub):
    hub.series.max_size = MIB
    await hub.send(at=NOW - 20 * 86400)
    points = [(n, 0.1, 0.2, 0.3) for n in range(500)]
    for number in range(100):
        await hub.send(*points, node="far", of="x/y@far", at=NOW - 500 * number)
    await hub.wait(0)
    assert await hub.send()
    assert (len(await hub.points()), hub.held()) == (2, ["rate-limit"])


async def test_one_device_fills_neither_the_queue_nor_the_list_of_series(hub):
    for number in range(100):
        hub.publish(encode_batch(sensors=[f"{number}-{n}" for n in range(20)]))
    assert await hub.send(node="n2")
    limit = 512
    assert len(hub.rows()) == limit + 1
    assert hub.dropped() == {"too-many-series": 20 * batch_queue.BATCHES_PER_DEVICE_MAX - limit}


@pytest.mark.parametrize(("series_max", "limit"), [(256, 1024), (10**9, 4096), (-1, 512)])
async def test_a_devices_series_max_raises_its_limit_within_bounds(hub, series_max, limit):
    for number in range(limit // 150 + 1):
        await hub.send(sensors=[f"{number}-{n}" for n in range(150)], series_max=series_max)
    assert len(hub.rows()) == limit


@pytest.mark.parametrize(("series_max", "keeps_up"), [(128, False), (1024, True)])
def test_a_devices_rate_limit_follows_its_series_max(series_max, keeps_up):
    queue = batch_queue.BatchQueue()
    for minute in range(60):
        is_accepted = queue.add("n1", b"{}", minute * 60)
        queue.take()
        queue.charge("n1", 1024 * is_accepted, series_max, MIB, minute * 60)
    assert queue.add("n1", b"{}", 3600) == keeps_up


async def test_a_failed_hook_undoes_the_commit(hub):
    hub.series.database.hooks.append(lambda connection, _: connection.execute("SELECT missing"))
    with pytest.raises(StoreError):
        await hub.send()
    assert (hub.series.answers, hub.rows(), await hub.points()) == ({}, (), [])


@pytest.mark.parametrize("is_running", [False, True])
async def test_a_corrupt_file_is_moved_aside(hub, is_running):
    await hub.send(sensors=["old"])
    script = "PRAGMA wal_checkpoint(TRUNCATE); PRAGMA shrink_memory"
    await hub.series.run_in_database(lambda connection: connection.executescript(script))
    if not is_running:
        hub.restart()
    path = hub.series.database.path
    path.write_bytes(b"x" * path.stat().st_size)
    with pytest.raises(StoreError):
        await hub.send()
    assert hub.series.database.corrupt_at()
    assert not hub.series.answers
    assert await hub.send(sensors=["new"])
    assert [row.sensor for row in hub.rows()] == ["new"]


async def test_nothing_is_committed_to_a_deleted_file(hub):
    await hub.send(at=NOW - 60)
    hub.series.database.path.unlink()
    assert await hub.send()
    hub.restart()
    assert [each.at for each in await hub.points()] == [NOW]


async def test_the_file_of_a_newer_release_is_left_unchanged(hub):
    path = hub.series.database.path
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version = 2")
    before = path.read_bytes()
    await hub.series.open(DAY, MIB)
    with pytest.raises(StoreError):
        await hub.send()
    assert path.read_bytes() == before


async def test_a_probe_confirms_a_corrected_hub_clock(hub):
    await hub.send()
    hub.clock.now += 2 * HOUR
    assert not await hub.send(sensors=[], backlog=True)
    assert await hub.send(sensors=[], backlog=True, at=NOW + 7200)


async def test_the_points_of_a_forgotten_series_leave_the_file(hub):
    await hub.send((-86_400, 1, 1, 1), (0, 2, 2, 2), sensors=["a", "b"])
    forgotten, kept = hub.rows()
    await hub.series.forget([forgotten])
    hub.restart()
    await hub.wait(60)
    with closing(sqlite3.connect(hub.series.database.path)) as connection:
        assert connection.execute("SELECT series FROM points").fetchall() == [(kept.id,)] * 2


async def test_an_old_sqlite_is_named_and_acknowledges_nothing(hub, monkeypatch):
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 34, 1))
    with pytest.raises(StoreError, match=r"3\.35"):
        await hub.send()
    assert not hub.series.answers


async def test_days_outlive_their_points_and_expire_after_400_days(hub):
    async def total():
        return sum(e.value or 0 for e in await hub.series.totals(1, "day", 0, 2 * NOW))

    assert await hub.send((0, 1, 1, 1), (60, 8, 8, 8), name="energy_total")
    await hub.wait(399 * DAY)
    assert (hub.rows(), await hub.points(), await total()) == ((), [], 7)
    await hub.wait(4 * DAY)
    assert await total() == 0
    assert not await hub.series.expired_rows(hub.writer.state.view(NOW), NOW)


async def test_a_new_series_gets_a_trimmed_name_and_distinct_names_stay_distinct(hub):
    names = ["a  ", "a\0\0", "a", "b\x01", "b\x02", "c /1"]
    assert await hub.send(sensors=[to_sensor_name(each) for each in names])
    expected = ["a", to_sensor_name("b\x01"), to_sensor_name("b\x02"), "c/1"]
    assert sorted(row.sensor for row in hub.rows()) == sorted(expected)


@pytest.mark.parametrize("has_expired", [False, True])
async def test_a_series_that_was_stored_with_padding_continues(hub, has_expired):
    start = NOW - int(40 * DAY if has_expired else HOUR)
    await hub.send((0, 1, 1, 1), (60, 2, 2, 2), sensors=["a"], name="e_total", at=start)
    for table in ("series", "counters"):
        rename = f"UPDATE {table} SET sensor = 'a  '"  # noqa: S608 - constants
        await hub.series.run_in_database(lambda db, rename=rename: db.execute(rename).rowcount)
    hub.restart()
    await hub.series.maintain()
    assert bool(hub.rows()) != has_expired
    assert await hub.send((0, 5, 5, 5), sensors=["a  "], name="e_total", at=NOW - 60)
    (row,) = hub.rows()
    days = await hub.series.totals(row.id, "day", 0, NOW)
    assert (row.sensor, round(sum(each.value for each in days), 3)) == ("a  ", 4)
