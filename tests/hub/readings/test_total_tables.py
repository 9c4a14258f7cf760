"""Stored days stay right while points arrive late, expire, or get another time zone."""

import random
import subprocess
from contextlib import closing
from functools import partial

import pytest

from edge.errors import ConfigError
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.util.units import GIB
from hub.readings import time_zones, total_tables, totals
from hub.readings.database import MetricsDatabase
from hub.readings.increases import DeletedRange, Reading
from hub.readings.records import ReceivedPoints
from hub.readings.total_rollup import TotalsRollup
from tests.hub.readings.meters import DAY, HOUR, describe, inverter, list_rows, readings
from tests.support import released_source

KEY = SeriesKey("app/meter~north", "", "energy_kwh_total")
END = 100 * DAY


class Meter:
    def __init__(self, database):
        self.database = database
        self.zone = "UTC"
        self.rollup = TotalsRollup(lambda _: self.zone)

    def store(self, points):
        received = ReceivedPoints(key=KEY, node="n1", site="north", send_every=60, points=points)
        self.database.store([received], END)

    def maintain(self, expired_before=0):
        with self.database.transaction() as connection:
            self.rollup.store_next(connection, self.rollup.list_due(connection, END))
        self.database.trim(expired_before, GIB)

    def forget(self, since, until, *, is_new_meter=False):
        deleted = DeletedRange(since, until, is_new_meter)
        self.database.forget_points([1], partial(self.rollup.delete_range, deleted=deleted))

    def rows(self, until, per="day", since=0):
        with self.database.transaction() as connection:
            return [
                row
                for counter in total_tables.read_counters(connection)
                for row in self.rollup.read(connection, counter.series, per, (since, until), None)
            ]


@pytest.fixture
def meter(tmp_path):
    with closing(MetricsDatabase(tmp_path)) as database:
        yield Meter(database)


def random_curve(chance):
    """Return ten days with gaps, resets, small falls and glitches."""
    values = []
    level = 1000
    while len(values) < 480:
        level = chance.choices([level + chance.randrange(4), 0, level * 3 // 4], [40, 1, 1])[0]
        values += chance.choices([[level], [0], [0, 0], [None] * 60], [60, 2, 1, 1])[0]
    return readings(*values, every=1800)


@pytest.mark.parametrize("seed", range(6))
def test_neither_order_nor_repeats_change_the_result(meter, seed):
    chance = random.Random(seed)
    points = random_curve(chance)
    batches = [points[start : start + 23] for start in range(0, len(points), 23)] * 2
    chance.shuffle(batches)
    for batch in batches:
        meter.store(batch)
        if chance.random() < 0.7:
            meter.maintain()
    assert meter.rows(12 * DAY) == list_rows(points, "day", until=12 * DAY)
    hours = list_rows(points, since=5 * DAY, until=7 * DAY)
    assert meter.rows(7 * DAY, "hour", since=5 * DAY) == hours


@pytest.mark.parametrize("seed", range(6))
def test_days_are_complete_even_if_points_expire_at_once(meter, seed):
    points = random_curve(random.Random(seed))
    for start in range(0, len(points), 17):
        meter.store(points[start : start + 17])
        meter.maintain(expired_before=points[start].at)
    assert meter.rows(12 * DAY) == list_rows(points, "day", until=12 * DAY)


def test_days_that_release_0_6_0_stored_are_calculated_again(tmp_path):
    """That release counted false jumps, and had no table of exact counters."""
    points = readings(*inverter(4), every=1800)
    with closing(MetricsDatabase(tmp_path)) as database:
        meter = Meter(database)
        meter.store(points)
        meter.maintain()
        correct = meter.rows(5 * DAY)
        with database.transaction() as connection:
            connection.execute("UPDATE days SET value = value + 8000")
            connection.execute("DROP TRIGGER counter_days_stored")
            connection.execute("DROP TABLE exact_counters")
        assert meter.rows(5 * DAY) != correct
    with closing(MetricsDatabase(tmp_path)) as database:
        assert Meter(database).rows(5 * DAY) == correct


USE_WITH_RELEASE = """
import pathlib, sys
from hub.readings.database import MetricsDatabase
from tests.hub.readings.meters import DAY, HOUR, describe, readings
from tests.hub.readings.test_total_tables import Meter

database = MetricsDatabase(pathlib.Path(sys.argv[1]))
meter = Meter(database)
print(describe(meter.rows(5 * DAY, since=DAY)))
meter.store(readings(*range(1097, 1145), start=5 * DAY + HOUR))
meter.forget(6 * DAY + 2 * HOUR, 6 * DAY + 4 * HOUR)
meter.maintain(expired_before=2 * DAY)
print(describe(meter.rows(6 * DAY, since=DAY)))
database.close()
"""


@pytest.mark.long
@pytest.mark.timeout(600)  # the first run installs the release
def test_previous_release_uses_the_database_after_a_rollback(tmp_path):
    """It reads, adds, forgets and expires points, and the next upgrade gets the same totals."""
    points = readings(*range(1000, 1097))
    timed = {each.at: [Reading(each.at + each.seconds, each.last)] for each in points}
    with closing(MetricsDatabase(tmp_path)) as database:
        received = ReceivedPoints(
            key=KEY, node="n1", site="north", send_every=60, points=points, readings=timed
        )
        database.store([received], END)
        Meter(database).maintain()
        before = describe(Meter(database).rows(5 * DAY, since=DAY))
    assert before == "24 24 24 24"
    command = [*released_source.python(), "-c", USE_WITH_RELEASE, tmp_path]
    assert subprocess.check_output(command, text=True).splitlines() == [before, f"{before} 24"]
    with closing(MetricsDatabase(tmp_path)) as database:
        assert not database.corrupt_at()
        assert describe(Meter(database).rows(6 * DAY, since=DAY)) == f"{before} 24"


@pytest.mark.parametrize("start", [100, 142, 144, 145, 287])
def test_a_spike_is_taken_out_of_stored_days(meter, start):
    values = [1000 + n + 500 * (start <= n < start + 4) for n in range(433)]
    points = readings(*values, every=600)
    meter.store(points[:start])
    for point in points[start : start + 6]:
        meter.store([point])
        meter.maintain()
    meter.store(points[start + 6 :])
    rows = meter.rows(4 * DAY)
    assert [each.value for each in rows] == [144, 144, 144]
    assert {each.value for each in meter.rows(4 * DAY, "hour", since=2 * DAY)} == {6}
    meter.maintain(END)
    assert meter.rows(4 * DAY) == rows


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ([*range(9000, 9045), 0, 0, 0.1, *range(9048, 9145)], [48, 48, 48]),
        ([0] * 40 + [900] * 20 + list(range(900, 900 + 85 * 20, 20)), [900, 720, 960]),
    ],
    ids=["dip", "real-jump"],
)
def test_later_readings_decide_about_a_jump_in_a_stored_day(meter, values, expected):
    points = readings(*values, every=1800)
    for point in points:
        meter.store([point])
        meter.maintain()
    assert [each.value for each in meter.rows(4 * DAY)] == expected


def test_points_wait_for_their_days_unless_the_file_is_far_too_large(meter):
    meter.store(readings(*range(49)))
    meter.database.trim(END, GIB)
    assert describe(meter.rows(3 * DAY)) == "24 24"
    assert meter.database.trim(0, 1)[0] == 49


def test_expired_hours_are_blank_and_their_repeat_changes_nothing(meter):
    points = readings(*range(73))
    meter.store(points)
    meter.maintain(expired_before=2 * DAY + 2 * HOUR)
    assert describe(meter.rows(2 * DAY + 5 * HOUR, "hour", since=2 * DAY)) == "- - - 1 1"
    meter.store(points[:30:7])
    meter.maintain()
    assert describe(meter.rows(4 * DAY)) == "24 24 24"


@pytest.mark.parametrize(
    ("zone", "expired_before", "expected", "kept"),
    [
        ("Europe/Berlin", 0, "~23 24 24 24 ~1", 0),
        ("Europe/Berlin", 2 * DAY + HOUR, "24 24 ~23 24 ~1", 2),
        ("America/New_York", 2 * DAY + HOUR, "24 24 ~5 24 ~19", 2),
    ],
)
def test_a_new_zone_applies_as_far_back_as_points_go(meter, zone, expired_before, expected, kept):
    meter.store(readings(*range(97)))
    meter.maintain(expired_before)
    meter.zone = zone
    rows = meter.rows(5 * DAY)
    assert describe(rows) == expected
    assert [each.zone for each in rows] == ["UTC"] * kept + [zone] * (5 - kept)
    meter.maintain(END)
    assert meter.rows(5 * DAY) == rows


def test_a_meter_that_returns_after_its_series_expired_continues(meter):
    meter.store(readings(*range(25)))
    meter.maintain(END)
    assert not meter.database.series
    meter.store(readings(*range(72, 97), start=4 * DAY))
    assert describe(meter.rows(5 * DAY)) == "24 ~24 ~24 24"


def test_a_long_window_may_overlap_the_short_ones_of_another_device(meter):
    meter.store(readings(100, 160, 220, seconds=HOUR))
    meter.store(readings(110, 120, 130, start=DAY + 600, every=600))
    assert describe(meter.rows(DAY + 2 * HOUR, "hour")) == "~60 ~60"


def test_a_changed_window_is_counted_again(meter):
    meter.store(readings(0, 5))
    meter.maintain()
    meter.store([SeriesPoint(DAY + HOUR - 60, 60, 7, 7, 7)])
    assert describe(meter.rows(2 * DAY)) == "~7"


def test_a_zone_that_this_hub_lacks_is_replaced_by_utc_under_its_name():
    calendar = time_zones.load_calendar("day", "Mars/Olympus")
    assert calendar.open_period(DAY) == totals.PeriodTotal(DAY, 2 * DAY, "UTC")


def test_zeros_that_outlast_the_retention_are_no_reset(meter):
    points = readings(*range(8000, 8025), *[0] * 95, *range(8024, 8049))
    for start in range(0, len(points), 12):
        meter.store(points[start : start + 12])
        meter.maintain(expired_before=points[start].at)
    assert describe(meter.rows(7 * DAY)) == "24 ~0 ~0 ~0 ~0 24"


def test_the_oldest_hours_do_not_count_from_a_placeholder(meter):
    meter.store(readings(*inverter(3)[12:], start=DAY + 6 * HOUR, every=1800))
    meter.maintain(expired_before=2 * DAY + HOUR)
    hours = meter.rows(3 * DAY, "hour", since=2 * DAY)
    assert sum(each.value or 0 for each in hours) == pytest.approx(10)


@pytest.mark.parametrize("expired_before", [0, DAY + HOUR])
def test_deleting_a_lasting_spike_corrects_the_days_for_good(meter, expired_before):
    meter.store(readings(*(1000 + n + 90000 * (46 <= n < 52) for n in range(97))))
    meter.maintain(expired_before)
    meter.forget(2 * DAY + 21 * HOUR, 3 * DAY + 3 * HOUR)
    assert describe(meter.rows(5 * DAY)) == "24 ~24 ~24 24"
    assert describe(meter.rows(2 * DAY + 22 * HOUR, "hour", 2 * DAY + 20 * HOUR)) == "1 ~1"
    meter.store(readings(1030, start=2 * DAY + 6 * HOUR, seconds=30))
    meter.maintain(END)
    assert describe(meter.rows(5 * DAY)) == "24 ~24 ~24 24"


@pytest.mark.parametrize("first", [0, 400, 900, 1900, 90000])
def test_nothing_is_counted_between_an_old_and_a_new_meter(meter, first):
    meter.store(readings(*range(1300, 1311), *range(first, first + 38)))
    meter.forget(DAY + 10 * HOUR + 600, DAY + 10 * HOUR + 1200, is_new_meter=True)
    assert describe(meter.rows(3 * DAY)) == "~23 24"


@pytest.mark.parametrize(
    ("since", "until", "expected"),
    [
        (2 * DAY, 3 * DAY, "24 - 24 24 24"),
        (2 * DAY, 4 * DAY, "24 - - 24 24"),
        (3 * DAY, 4 * DAY + 11 * HOUR, "24 24 - ~12 24"),
        (0, 5 * DAY, "- - - - ~23"),
    ],
)
def test_a_day_whose_readings_have_expired_is_deleted_as_a_whole(meter, since, until, expected):
    meter.store(readings(*range(121)))
    meter.maintain(expired_before=3 * DAY + 2 * HOUR)
    meter.forget(since, until)
    assert describe(meter.rows(6 * DAY, since=DAY)) == expected
    meter.store(readings(121, start=6 * DAY + HOUR))
    meter.maintain(END)
    assert describe(meter.rows(6 * DAY, since=DAY)) == expected


def test_a_part_of_an_expired_day_is_refused_and_nothing_is_deleted(meter):
    meter.store(readings(*range(73)))
    meter.maintain(expired_before=2 * DAY + 2 * HOUR)
    with pytest.raises(ConfigError, match="1970-01-03"):
        meter.forget(2 * DAY + 5 * HOUR, 4 * DAY)
    assert describe(meter.rows(4 * DAY)) == "24 24 24"
    assert {each.value for each in meter.rows(4 * DAY, "hour", since=3 * DAY)} == {1}


def test_deleting_the_newest_readings_restores_the_earlier_value(meter):
    meter.store(readings(*range(20), 9000, 9000))
    seen_at = meter.database.series[KEY].last_seen_at
    meter.forget(DAY + 19 * HOUR, 2 * DAY - HOUR)
    meter.database.close()
    assert describe(meter.rows(2 * DAY)) == "~19"
    series = meter.database.series[KEY]
    assert (series.newest.last, series.last_seen_at) == (19, seen_at)
    meter.store(readings(24, start=2 * DAY))
    assert describe(meter.rows(2 * DAY)) == "~24"


def test_a_series_without_any_reading_left_is_gone(meter):
    meter.store(readings(*range(30)))
    meter.forget(0, END)
    assert not meter.database.series
    assert not meter.rows(3 * DAY)


@pytest.mark.parametrize("seed", range(4))
def test_stored_days_equal_a_new_calculation_after_long_zeros_and_a_deletion(meter, seed):
    chance = random.Random(seed)
    points = random_curve(chance)
    for start in chance.sample(range(len(points)), 5):
        for index in range(start, min(start + chance.choice([3, 30, 120]), len(points))):
            points[index] = points[index]._replace(low=0, last=0, high=0)
    for start in range(0, len(points), 17):
        meter.store(points[start : start + 17])
        meter.maintain()
    assert meter.rows(12 * DAY) == list_rows(points, "day", until=12 * DAY)
    since = chance.randrange(DAY, 10 * DAY)
    until = since + chance.choice([HOUR, DAY, 3 * DAY])
    meter.forget(since, until)
    expected = list_rows([e for e in points if not since <= e.at < until], "day", until=12 * DAY)
    assert [each.value for each in meter.rows(12 * DAY)] == [each.value for each in expected]
