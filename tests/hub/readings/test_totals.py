"""From the points of a counter to its hours and days."""

from datetime import datetime

import pytest

from edge.telemetry.series import SeriesPoint
from hub.readings import totals
from hub.readings.time_zones import load_calendar

HOUR = 3600
DAY = 24 * HOUR


def readings(*values, start=DAY, every=HOUR, seconds=60):
    """Return points whose windows end at ``start`` and then at regular intervals."""
    return [
        SeriesPoint(start + number * every - seconds, seconds, value, value, value)
        for number, value in enumerate(values)
        if value is not None
    ]


def list_rows(points, per="hour", zone="UTC", since=0, until=None):
    calendar = load_calendar(per, zone)
    periods = totals.sum_periods(totals.find_increases(points, None), calendar)
    until = until or points[-1].at + points[-1].seconds
    return list(totals.list_rows(periods, calendar, since, until))


def describe(rows):
    return " ".join("-" if e.value is None else f"{'~' * e.is_estimated}{e.value:g}" for e in rows)


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((100, 102, 102, 105), "2 0 3"),
        ((100, None, None, 106, 107), "~2 ~2 ~2 1"),
        ((100, 102, 1, 4), "2 ~1 3"),
        ((100, 102, 0, 104), "2 ~1 ~1"),
        ((100, 99.9, 100, 101), "~0 ~0 1"),
        ((100, 70, 72, 75), "~0 2 3"),
        ((100, 102, 40), "2 -"),
        ((100, 0, 0, 0, 3), "~0 0 0 3"),
        ((100000000.1, 100000000.3), "0.2"),
    ],
    ids=[
        "steady",
        "gap",
        "reset",
        "glitch",
        "jitter",
        "small-fall",
        "unconfirmed",
        "idle-after-reset",
        "large",
    ],
)
def test_each_hour_has_the_increase_of_the_counter(values, expected):
    assert describe(list_rows(readings(*values))) == expected


def test_a_meter_that_reports_zero_while_it_boots_counts_nothing_twice():
    assert describe(list_rows(readings(900, 901, 0, 0, 0, 905, 906, every=600))) == "6"


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((1300, 1301, 91302, 91303, 1304, 1305, 1306), "~6"),
        ((1300, 1301, 1802, 1303, 1304, 1305, 1306), "6"),
        ((1300, 0, 91302, 1303, 1304, 1305, 1306), "~6"),
        ((1300, None, None, None, 1900, 1901, 1902), "602"),
        ((1300, 1301, 5000, 5001, 5002, 5003, 5004), "~3704"),
        ((1300, 1301, 1900, 1, 2, 3, 4), "~604"),
        ((1, 3, 5, 7, 1, 3, 5), "~11"),
        ((0, 6, 6, 0, 0, 1, 2), "~8"),
        ((1300, *[1900] * 7, 1301, 1302, 1303, 1304, 1305), "600 ~4"),
    ],
    ids=["spike", "small", "boot", "gap", "replaced", "reset", "resets", "from-zero", "lasting"],
)
def test_a_jump_counts_unless_the_counter_soon_returns(values, expected):
    assert describe(list_rows(readings(*values, every=600))) == expected


def test_a_reset_within_a_window_keeps_what_was_counted_before_it():
    points = readings(100, 2, 5, seconds=HOUR)
    points[1] = points[1]._replace(low=0, high=103)
    assert describe(list_rows(points)) == "~5 3"


def test_a_slow_sensor_and_a_gap_within_a_day_leave_it_exact():
    values = [None if 100 < number < 200 else number for number in range(3 * 288)]
    points = readings(*values, start=DAY - 120, every=300)
    assert describe(list_rows(points, "day")) == "~0.4 288 288 ~286.6"


def test_a_window_across_local_midnight_makes_both_days_estimates():
    points = readings(*range(73), seconds=HOUR)
    assert describe(list_rows(points, "day", "Asia/Kolkata")) == "~18.5 ~24 ~24 ~5.5"


def test_periods_without_readings_are_blank():
    rows = list_rows(readings(1, 2), since=DAY - 2 * HOUR, until=DAY + 3 * HOUR)
    assert describe(rows) == "- - 1 - -"


@pytest.mark.parametrize(
    ("zone", "date", "hours"),
    [
        ("Europe/Berlin", "2026-03-29", 23),
        ("Europe/Berlin", "2026-10-25", 25),
        ("America/Santiago", "2023-09-03", 23),  # it has no midnight
        ("America/Havana", "2023-11-05", 25),  # it has two
        ("Asia/Kathmandu", "2026-03-29", 24),
        ("Australia/Lord_Howe", "2023-10-01", 23.5),
        ("Australia/Lord_Howe", "2023-04-02", 24.5),
    ],
)
def test_a_local_day_is_the_sum_of_its_hours(zone, date, hours):
    noon = int(datetime.fromisoformat(f"{date}T12:00Z").timestamp())
    points = readings(*(n / 4 for n in range(400)), start=noon - 2 * DAY, every=900)
    (day,) = (e for e in list_rows(points, "day", zone) if e.start <= noon < e.end)
    assert (day.value, day.is_estimated) == (hours, False)
    assert sum(e.value for e in list_rows(points, "hour", zone, day.start, day.end)) == hours
