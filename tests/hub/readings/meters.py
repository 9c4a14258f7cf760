"""Builds the readings of meters, and lists their totals."""

from edge.telemetry.series import SeriesPoint
from hub.readings import increases, totals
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
    found = increases.find_increases(map(increases.to_counter_point, points), None)
    periods = totals.sum_periods(found, calendar)
    until = until or points[-1].at + points[-1].seconds
    return list(totals.list_rows(periods, calendar, since, until))


def describe(rows):
    return " ".join("-" if e.value is None else f"{'~' * e.is_estimated}{e.value:g}" for e in rows)


def inverter(days):
    """Return half-hourly values that rise by 10 from 06:00 to 18:00, and are 0 at night."""
    return [
        8000 + 10 * day + 10 * (n - 12) / 24 if 12 <= n <= 36 else 0
        for day in range(days)
        for n in range(48)
    ]
