"""When jobs are due, whatever clocks do."""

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
    """Return all moments of a time, as a device with a good clock has them."""
    found, now = [], first
    while (moment := schedule.next_time(run, now)) is not None and moment <= last:
        found.append(moment)
        now = moment
    return found


def test_a_daily_job_runs_once_a_day_all_year():
    """Also at half past two, which one day lacks and another one has twice."""
    run = Run(at="30 2 * * *", zone="Europe/Berlin")
    moments = runs_between(run, at("2026-01-01"), at("2027-01-01"))
    assert len(moments) == 365
    days = {datetime.fromtimestamp(each, BERLIN).date() for each in moments}
    assert len(days) == 365


@pytest.mark.parametrize(
    ("day", "hours"), [("2026-03-29", 23), ("2026-10-25", 25), ("2026-06-01", 24)]
)
def test_an_hourly_job_counts_hours_that_pass(day, hours):
    """23 or 25 of them on the days of the change."""
    run = Run(at="0 * * * *", zone="Europe/Berlin")
    following = str((datetime.fromisoformat(day) + timedelta(days=1)).date())
    moments = runs_between(run, at(day) - 1, at(following) - 1)
    assert len(moments) == hours
    assert {two - one for one, two in pairwise(moments)} == {3600.0}


def test_the_newest_missed_moment_is_due_and_older_ones_are_counted():
    """Nothing is caught up with one by one."""
    run = Run(at="0 * * * *", late=1800.0)
    noon = at("2026-12-18T12:00", UTC)
    found = schedule.check_schedule(run, noon - 5 * 3600, noon + 60, "n1")
    assert (found.due_at, found.missed, found.handled) == (noon, 4, noon)
    too_late = schedule.check_schedule(run, noon - 5 * 3600, noon + 1801, "n1")
    assert (too_late.due_at, too_late.missed, too_late.handled) == (None, 5, noon)
    assert too_late.next_at == noon + 3600


def test_a_device_that_was_away_for_years_counts_to_a_thousand():
    """In a moment."""
    run = Run(at="* * * * *")
    found = schedule.check_schedule(run, 0.0, at("2026-12-18T12:00"), "n1")
    assert found.missed == schedule.MISSED_MAX - 1
    assert found.due_at == at("2026-12-18T12:00")


@given(st.text("abcdef-", min_size=1, max_size=8), st.floats(0, DAY - 3600.0))
def test_each_device_begins_within_the_spread(node, later):
    """At a moment of its own, and as late as all others may."""
    run = Run(at="0 2 * * *", spread=3600.0, late=3600.0)
    two = at("2026-12-18T02:00", UTC)
    delay = schedule.jitter(run, node)
    assert 0 <= delay < 3600
    found = schedule.check_schedule(run, two - 1, two + later, node)
    assert (found.due_at == two) == (0 <= two + later - delay - two <= 3600)


@pytest.mark.parametrize(
    ("run", "said"),
    [
        (Run(at="0 2 * *"), "write five"),
        (Run(at="0 0 30 2 *"), "never due"),
        (Run(at="0 2 * * *", zone="Mars"), "Mars"),
        (Run(at="0,1 2 * * *", spread=60.0), "must be shorter"),
        (Run(at="59 23 * * *", spread=DAY), "must be shorter"),
        (Run(at="*/30 * * * *", spread=1799.0), ""),
    ],
)
def test_times_that_cannot_be_used_are_named(run, said):
    """In a sentence."""
    problem = schedule.schedule_problem(run)
    assert said in problem if said else not problem


def test_moments_are_written_in_utc():
    """As the names of runs have them; people read them in their own zone."""
    two = at("2026-12-18T02:00")
    assert schedule.format_run_time(two) == "2026-12-18T01:00Z"
    assert schedule.format_run_time(two + 5, exactly=True) == "2026-12-18T01:00:05Z"
    assert schedule.format_local_time(two, "Europe/Berlin") == "2026-12-18 02:00"


def test_a_zone_that_was_abolished_is_refused_and_never_due():
    """No other zone's time is guessed for it."""
    run = Run(at="0 2 * * *", zone="US/Pacific-New")
    assert "unknown time zone 'US/Pacific-New'" in schedule.schedule_problem(run)
    assert schedule.check_schedule(run, 1.0, 1e9, "n1") == schedule.ScheduleStatus(handled=1.0)
