"""Cron schedules of jobs, with time zones, jitter and missed runs.

Across daylight saving changes a daily job runs once a day. A skipped time runs as if
the clock had not changed (02:30 becomes 03:30), and a repeated time runs the first
time. A job with ``*`` or a step in the hour field follows elapsed hours, so it runs 23
or 25 times on those days.

Each device starts at its own offset within ``spread``, derived from its name.
"""

from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta
from functools import lru_cache
from itertools import islice, pairwise
from math import inf

from msgspec import Struct
from msgspec.structs import replace

from edge.model import Run
from edge.model.workloads import DEFAULT_LATE
from edge.rollout import windows
from edge.rollout.shapes import WHOLE
from edge.rollout.waves import lot
from edge.util import crontab

MINUTES_PER_DAY = 24 * 60
MISSED_RUNS_MAX = 1_000
"""The most missed runs that are counted, since a device may have been off for years."""
RUN_TIME_FORMAT = "%Y-%m-%dT%H:%MZ"
"""The format of the scheduled time in a run's name: ``2026-12-18T02:00Z``."""
EXACT_RUN_TIME_FORMAT = "%Y-%m-%dT%H:%M:%SZ"


class ScheduleStatus(Struct, frozen=True, kw_only=True):
    """A job's due, missed and next runs; times are in seconds since the epoch."""

    due_at: float | None = None
    """The scheduled time of the run to start now."""
    missed: int = 0
    """How many scheduled runs were missed since the job was last checked."""
    handled: float
    """The newest scheduled time that is now dealt with, as either due or missed."""
    next_at: float | None = None
    """When the next run is due."""


def compute_schedule_status(run: Run, handled: float, now: float, node: str) -> ScheduleStatus:
    """Return a job's due, missed and next runs; runs up to time ``handled`` are done.

    Only the most recent scheduled time is run, and only if it is not older than ``late``. Earlier
    ones are counted as missed and never made up.
    """
    delay = jitter(run, node)
    past = _times_backwards(run, now - delay, handled)
    newest = next(past, None)
    coming = next_scheduled_time(run, now - delay)
    next_at = None if coming is None else coming + delay
    if newest is None:
        return ScheduleStatus(handled=handled, next_at=next_at)
    others = sum(1 for _ in islice(past, MISSED_RUNS_MAX - 1))
    if now - delay - newest <= run.late:
        return ScheduleStatus(due_at=newest, missed=others, handled=newest, next_at=next_at)
    return ScheduleStatus(missed=others + 1, handled=newest, next_at=next_at)


def with_make_up(run: Run) -> Run:
    """Return a job's settings at a site with opening hours, which makes up its last missed run."""
    return replace(run, late=inf) if run.at and run.late == DEFAULT_LATE else run


def jitter(run: Run, node: str) -> float:
    """Return this device's fixed delay after each scheduled time, in seconds."""
    return run.spread * lot(run.at, node) / WHOLE


def next_scheduled_time(run: Run, at: float) -> float | None:
    """Return the first scheduled time after ``at``, or None if there is none."""
    return windows.next_occurrence(at, run.zone, lambda day: _times_on(run.at, run.zone, day))


def schedule_validation_error(run: Run) -> str:
    """Return why a job's schedule is invalid on this machine, or ""."""
    try:
        schedule = crontab.read(run.at)
    except ValueError as error:
        return str(error)
    if schedule.is_never:
        return f"the schedule {run.at!r} is never due: that date does not exist"
    if not windows.is_zone(run.zone):
        return f"unknown time zone {run.zone!r}; write one such as Europe/Berlin"
    interval = shortest_interval(schedule)
    if run.spread >= interval:
        return f"spread ({run.spread:g} s) must be shorter than the run interval ({interval:g} s)"
    return ""


def format_run_time(moment: float, *, exactly: bool = False) -> str:
    """Format the timestamp that names a job run; ``exactly`` includes the seconds."""
    pattern = EXACT_RUN_TIME_FORMAT if exactly else RUN_TIME_FORMAT
    return datetime.fromtimestamp(max(0.0, moment), UTC).strftime(pattern)


def parse_run_time(text: str) -> float:
    """Parse the timestamp that names a job run; return 0.0 if it is invalid."""
    try:
        return datetime.strptime(text, RUN_TIME_FORMAT).replace(tzinfo=UTC).timestamp()
    except ValueError:
        return 0.0


def format_local_time(moment: float, zone: str) -> str:
    """Format a time in a time zone: ``2026-12-18 02:00``."""
    known = windows.load_zone(zone) or UTC
    return datetime.fromtimestamp(moment, known).strftime("%Y-%m-%d %H:%M")


def shortest_interval(schedule: crontab.Crontab) -> float:
    """Return the shortest gap between two scheduled times of day, in seconds."""
    times = schedule.times
    gaps = [two - one for one, two in pairwise(times)]
    over_night = times[0] + MINUTES_PER_DAY - times[-1]
    return 60.0 * min((*gaps, over_night))


def _times_backwards(run: Run, at: float, until: float) -> Iterator[float]:
    """Yield the scheduled times in (``until``, ``at``], newest first."""
    zone = windows.load_zone(run.zone)
    if zone is None or at <= until:
        return
    day = datetime.fromtimestamp(at, zone).date()
    first = datetime.fromtimestamp(max(0.0, until), zone).date()
    while day >= first:
        for moment in reversed(_times_on(run.at, run.zone, day)):
            if until < moment <= at:
                yield moment
        day -= timedelta(days=1)


@lru_cache(maxsize=256)
def _times_on(at: str, zone: str, day: date) -> tuple[float, ...]:
    """Return the scheduled times of one day, in ascending order."""
    schedule = crontab.read(at)
    known = windows.load_zone(zone)
    if known is None or not schedule.holds(day):
        return ()
    times: set[float] = set()
    for minutes in schedule.times:
        hour, minute = divmod(minutes, 60)
        nominal = datetime(day.year, day.month, day.day, hour, minute, tzinfo=known)
        if not schedule.is_hourly:
            times.add(nominal.timestamp())
            continue
        for fold in (0, 1):  # an hour that comes twice counts twice
            moment = nominal.replace(fold=fold).timestamp()
            shown = datetime.fromtimestamp(moment, known)
            if (shown.hour, shown.minute) == (hour, minute):
                times.add(moment)
    return tuple(sorted(times))
