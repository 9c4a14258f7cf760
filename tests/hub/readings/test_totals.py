"""From the points of a counter to its hours and days."""

from datetime import datetime
from itertools import accumulate, pairwise

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from tests.hub.readings.meters import DAY, HOUR, describe, inverter, list_rows, readings


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((100, 102, 102, 105), "2 0 3"),
        ((100, None, None, 106, 107), "~2 ~2 ~2 1"),
        ((100, 102, 1, 4), "2 ~1 3"),
        ((100, 102, 0, 104), "2 ~1 ~1"),
        ((100, 99.9, 100, 101), "0 0 1"),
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
        ((1300, 1301, 5000, 5001, 5002, 5003, 5004), "~5"),
        ((1300, 1301, 1900, 1, 2, 3, 4), "~604"),
        ((1, 3, 5, 7, 1, 3, 5), "~11"),
        ((0, 6, 6, 0, 0, 1, 2), "~8"),
        ((1300, *[1900] * 7, 1301, 1302, 1303, 1304, 1305), "600 ~4"),
    ],
    ids=["spike", "small", "boot", "gap", "replaced", "reset", "resets", "from-zero", "lasting"],
)
def test_a_jump_counts_unless_it_is_impossible_or_the_counter_soon_returns(values, expected):
    assert describe(list_rows(readings(*values, every=600))) == expected


@given(
    steps=st.lists(
        st.tuples(st.sampled_from([0, 1, 2, 50, 9000]), st.sampled_from([0, 0, 1, 2, 7, 60])),
        min_size=2,
        max_size=8,
    ),
    every=st.sampled_from([60, 600, 1800, 6 * HOUR]),
    has_mixed_windows=st.booleans(),
)
def test_zeros_between_the_readings_of_a_rising_counter_never_change_its_sum(
    steps, every, has_mixed_windows
):
    levels = list(accumulate(increase for increase, _ in steps))
    assume(all(after - before <= max(before, 100) for before, after in pairwise(levels)))
    values = levels[:1]
    for level, (_, zeros) in zip(levels[1:], steps[1:], strict=True):
        values += [0] * zeros + [level]
    points = readings(*values, every=every)
    if has_mixed_windows:
        highs = values[:1] + values
        points = [e._replace(low=0, high=max(e.high, highs[n])) for n, e in enumerate(points)]
    for per in ("hour", "day"):
        total = sum(each.value or 0 for each in list_rows(points, per))
        assert total == pytest.approx(levels[-1] - levels[0], abs=0.01)


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((30000, 30001, 0, 0, 0, 0.1, 30006), "~6"),
        ((30000, 0, 0.1, 0.2, 0.3, 30005, 30006), "~6"),
        ((124000, 124001, 7000, 7001, 7002, 7003, 7004), "~5"),
        ((0, 7000, 7000, 7000, 7000, 7000, 7000), "~0"),
        ((0, 150, 400, 700, 1000, 1300, 1600), "~1600"),
        ((0, 2000, 2000, 0, 0, 900, 900), "~2000"),
    ],
    ids=["boot", "slow-boot", "used-meter", "idle", "watt-hours", "bursts"],
)
def test_a_jump_that_no_meter_could_make_adds_nothing(values, expected):
    assert describe(list_rows(readings(*values, every=600))) == expected


@pytest.mark.parametrize("placeholder", [0, 0.1])
def test_an_inverter_that_is_first_read_at_night_does_not_add_its_lifetime_yield(placeholder):
    points = readings(*(each or placeholder for each in inverter(4)), every=1800)
    assert [e.value for e in list_rows(points, "day")] == pytest.approx([10] * 4, abs=0.11)


def test_a_long_gap_does_not_make_a_real_increase_a_false_jump():
    points = readings(50, *[None] * 719, *range(770, 800))
    assert sum(each.value for each in list_rows(points, "day")) == pytest.approx(749)


def test_an_inverter_that_sleeps_at_night_has_its_daily_yield():
    points = readings(*inverter(4)[12:], start=DAY + 6 * HOUR, every=1800)
    assert describe(list_rows(points, "day")) == "~10 ~10 ~10 ~10"


@pytest.mark.parametrize(
    ("changes", "saved", "expected"),
    [
        (dict.fromkeys(range(46, 51), 0), 0, "~24 ~24"),
        (dict.fromkeys(range(10, 20), 0), 0, "~24 24"),
        (dict.fromkeys(range(10, 20), -1), 0, "~24 24"),
        ({20: 0}, 3, "~23 24"),
        ({20: 3, 21: 0, 22: 0, 23: 0}, 0, "~24 24"),
        ({20: 99999, 21: 0}, 0, "~24 24"),
    ],
    ids=["midnight", "hours", "negative", "saved-value", "after-a-fall", "after-a-spike"],
)
def test_zeros_do_not_add_the_reading_of_a_meter_to_a_day(changes, saved, expected):
    values = [changes.get(n, 5025 + n / 2 - saved * (n > 20)) for n in range(97)]
    assert describe(list_rows(readings(*values, every=1800), "day")) == expected


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ((8019, 8020, 0, 8019.9, 8021, 8022, 8023), "4"),
        ((0, 0, 0, 8000, 8001, 8002, 8003), "~3"),
        ((1, 2, 0, 0, 5, 6, 7), "~6"),
        ((5, -1, -3, -2, 1, 2, 3), "~6"),
        ((100, *[0] * 12), "~0 ~0"),
    ],
    ids=["rounded", "from-zero", "small", "net-meter", "still-zero"],
)
def test_a_period_is_estimated_if_its_zeros_are_ambiguous(values, expected):
    assert describe(list_rows(readings(*values, every=600))) == expected


def test_a_counter_that_restarts_each_night_counts_each_day_from_zero():
    day = [0] * 6 + list(range(1, 19))
    assert describe(list_rows(readings(*day * 3), "day")) == "~18 ~18 ~18"


def test_a_long_window_shows_a_reset_by_its_maximum():
    points = readings(2, 0, 0, 3, seconds=HOUR)
    points[1] = points[1]._replace(high=10)
    assert describe(list_rows(points)) == "~8 ~0 ~3"


def test_a_reset_within_a_window_keeps_what_was_counted_before_it():
    points = readings(100, 2, 5, seconds=HOUR)
    points[1] = points[1]._replace(low=0, high=103)
    assert describe(list_rows(points)) == "~5 ~3"


@pytest.mark.parametrize(
    ("lead", "expected"), [(30, "~0 288 288 ~287"), (120, "~0.4 ~288 ~288 ~286.6")]
)
def test_a_day_is_exact_with_a_reading_near_each_midnight_whatever_its_gaps(lead, expected):
    values = [None if 100 < number < 200 else number for number in range(3 * 288)]
    points = readings(*values, start=DAY - lead, every=300)
    assert describe(list_rows(points, "day")) == expected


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
