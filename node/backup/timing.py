"""Decides when a backup is due."""

from edge.model import Run
from edge.model.workloads import Backup
from edge.rollout import windows
from edge.runs import schedule
from edge.util import crontab

SPREAD_MAX = 3600.0
"""The sites' runs start within this time, or within a quarter of the schedule's interval."""
FIRST_SPREAD_MAX = 60.0
"""Data without a backup does not wait for the schedule, and wrong settings show at once."""
FIRST_RETRY_DELAY = 15.0
RETRY_DELAY_MAX = 3600.0
CLOCK_TOLERANCE = 300.0
"""Seconds by which the clock may go back without causing another backup."""


def seconds_until_scheduled(backup: Backup, source: str, last_at: float, now: float) -> float:
    """Return the seconds until the first scheduled backup after ``last_at``; 0 if that is past.

    ``source`` names the deployment and its site or device. It determines a fixed offset from the
    schedule, so that sites do not all upload at once.
    """
    if last_at > now + CLOCK_TOLERANCE:  # one of the two times is wrong
        return 0.0
    run = _as_job(backup, SPREAD_MAX)
    delay = schedule.jitter(run, source)
    return max(0.0, _next_time(run, last_at - delay) + delay - now)


def first_delay(backup: Backup, source: str) -> float:
    return schedule.jitter(_as_job(backup, FIRST_SPREAD_MAX), source)


def retry_delay(backup: Backup, failures: int) -> float:
    """Return an exponential backoff that never exceeds the schedule's interval."""
    interval = schedule.shortest_interval(crontab.read(backup.at))
    return min(FIRST_RETRY_DELAY * 2.0 ** min(failures - 1, 16), RETRY_DELAY_MAX, interval)


def longest_gap(backup: Backup, taken_at: float) -> float:
    """Return the longest possible time from ``taken_at`` to the next scheduled backup."""
    run = _as_job(backup, SPREAD_MAX)
    return _next_time(run, taken_at) + run.spread - taken_at


def _as_job(backup: Backup, spread_max: float) -> Run:
    spread = min(spread_max, schedule.shortest_interval(crontab.read(backup.at)) / 4)
    # On a device without the zone's data, a backup at another hour is better than none.
    zone = backup.zone if windows.is_zone(backup.zone) else "UTC"
    return Run(at=backup.at, zone=zone, spread=spread)


def _next_time(run: Run, after: float) -> float:
    scheduled = schedule.next_scheduled_time(run, max(0.0, after))
    return float("inf") if scheduled is None else scheduled
