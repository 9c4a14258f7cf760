"""Job schedules across time zones, daylight saving and downtime."""

from datetime import datetime, timedelta
from itertools import pairwise
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.model import Run
from edge.runs import schedule

BERLIN, UTC = ZoneInfo("Europe/Berlin"), ZoneInfo("UTC")
DAY = 86_400.0


def at(text: str, zone: ZoneInfo = BERLIN) -> float:
    """Return a local time as seconds since the epoch."""
    return datetime.fromisoformat(text).replace(tzinfo=zone).timestamp()


def runs_between(run: Run, first: float, last: float) -> list[float]:
    """Return all scheduled times in a period."""
    result, now = [], first
    while (moment := schedule.next_scheduled_time(run, now)) is not None and moment <= last:
        result.append(moment)
        now = moment
    return result


def test_a_daily_job_runs_once_a_day_all_year():
    """02:30 is skipped on one day and repeated on another."""
    run = Run(at="30 2 * * *", zone="Europe/Berlin")
    moments = runs_between(run, at("2026-01-01"), at("2027-01-01"))
    assert len(moments) == 365
    days = {datetime.fromtimestamp(each, BERLIN).date() for each in moments}
    assert len(days) == 365


@pytest.mark.parametrize(
    ("day", "hours"), [("2026-03-29", 23), ("2026-10-25", 25), ("2026-06-01", 24)]
)
def test_an_hourly_job_follows_elapsed_hours_across_dst(day, hours):
    run = Run(at="0 * * * *", zone="Europe/Berlin")
    following = str((datetime.fromisoformat(day) + timedelta(days=1)).date())
    moments = runs_between(run, at(day) - 1, at(following) - 1)
    assert len(moments) == hours
    assert {two - one for one, two in pairwise(moments)} == {3600.0}


def test_the_newest_missed_run_is_due_and_older_ones_are_counted():
    run = Run(at="0 * * * *", late=1800.0)
    noon = at("2026-12-18T12:00", UTC)
    result = schedule.compute_schedule_status(run, noon - 5 * 3600, noon + 60, "n1")
    assert (result.due_at, result.missed, result.handled) == (noon, 4, noon)
    too_late = schedule.compute_schedule_status(run, noon - 5 * 3600, noon + 1801, "n1")
    assert (too_late.due_at, too_late.missed, too_late.handled) == (None, 5, noon)
    assert too_late.next_at == noon + 3600


def test_counting_missed_runs_stops_at_the_limit():
    run = Run(at="* * * * *")
    result = schedule.compute_schedule_status(run, 0.0, at("2026-12-18T12:00"), "n1")
    assert result.missed == schedule.MISSED_RUNS_MAX - 1
    assert result.due_at == at("2026-12-18T12:00")


@given(st.text("abcdef-", min_size=1, max_size=8), st.floats(0, DAY - 3600.0))
def test_each_device_starts_within_the_spread(node, later):
    run = Run(at="0 2 * * *", spread=3600.0, late=3600.0)
    two = at("2026-12-18T02:00", UTC)
    delay = schedule.jitter(run, node)
    assert 0 <= delay < 3600
    result = schedule.compute_schedule_status(run, two - 1, two + later, node)
    assert (result.due_at == two) == (0 <= two + later - delay - two <= 3600)


@pytest.mark.parametrize(
    ("run", "expected"),
    [
        (Run(at="0 2 * *"), "write five"),
        (Run(at="0 0 30 2 *"), "never due"),
        (Run(at="0 2 * * *", zone="Mars"), "Mars"),
        (Run(at="0,1 2 * * *", spread=60.0), "must be shorter"),
        (Run(at="59 23 * * *", spread=DAY), "must be shorter"),
        (Run(at="*/30 * * * *", spread=1799.0), ""),
    ],
)
def test_reports_invalid_schedules(run, expected):
    problem = schedule.schedule_validation_error(run)
    assert expected in problem if expected else not problem


def test_formats_run_times_in_utc_or_a_local_zone():
    two = at("2026-12-18T02:00")
    assert schedule.format_run_time(two) == "2026-12-18T01:00Z"
    assert schedule.format_run_time(two + 5, exactly=True) == "2026-12-18T01:00:05Z"
    assert schedule.format_local_time(two, "Europe/Berlin") == "2026-12-18 02:00"


def test_an_unknown_time_zone_is_rejected_and_never_due():
    run = Run(at="0 2 * * *", zone="US/Pacific-New")
    assert "unknown time zone 'US/Pacific-New'" in schedule.schedule_validation_error(run)
    assert schedule.compute_schedule_status(run, 1.0, 1e9, "n1") == schedule.ScheduleStatus(
        handled=1.0
    )
