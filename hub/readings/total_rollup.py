"""Reads the totals of counters in their sites' time zones, and decides when to store their days."""

import math
from collections import deque
from collections.abc import Callable
from itertools import islice
from sqlite3 import Connection

from edge.api.series import Period, TotalRow
from edge.util.units import DAY, HOUR
from hub.readings import tables, time_zones, total_tables, totals
from hub.readings.increases import DeletedRange
from hub.readings.total_tables import Counter
from hub.readings.totals import Calendar

DAYS_KEPT = 400
STORE_INTERVAL = HOUR
"""How long a counter's days may stay outdated. A read calculates that part from the points."""
POINTS_PER_TRANSACTION = 20_000
"""A transaction ends after about this many points, so that reads need not wait."""
COUNTER_COST = 50
"""The statements for one counter take about as long as this many points."""


def days_kept(retention: float) -> int:
    """Return for how many days daily totals are kept: one more than the retention covers."""
    return max(DAYS_KEPT, math.ceil(retention / DAY)) + 1


class TotalsRollup:
    """Reads and stores the hourly and daily totals of counters, on the database thread."""

    def __init__(self, get_zone: Callable[[str], str]) -> None:
        self._get_zone = get_zone
        self._expired_before = 0

    def read(
        self,
        connection: Connection,
        series: int,
        per: Period,
        span: tuple[int, int],
        limit: int | None,
    ) -> list[TotalRow]:
        """Return a series' hourly or daily totals in ``span``; none if it is not a counter."""
        counter = total_tables.read_counter(connection, series)
        if counter is None:
            return []
        since, until = span
        calendar = self._calendar(counter, per)
        read = total_tables.read_days if per == "day" else total_tables.read_hours
        periods = read(connection, counter, calendar, since)
        return list(islice(totals.list_rows(periods, calendar, since, until), limit))

    def list_due(self, connection: Connection, now: float) -> deque[Counter]:
        """Return the counters whose daily totals are due to be stored, most outdated first."""
        due_before = max(now - STORE_INTERVAL, tables.oldest_bucket_end(connection) or 0)
        counters = total_tables.read_counters(connection)
        due = (each for each in counters if self._valid_until(each) < due_before)
        return deque(sorted(due, key=self._valid_until))

    def store_next(self, connection: Connection, due: deque[Counter]) -> None:
        """Store the daily totals of the first few counters, and remove those from ``due``."""
        cost = 0
        while due and cost < POINTS_PER_TRANSACTION:
            # It may have been forgotten since it was listed.
            if counter := total_tables.read_counter(connection, due.popleft().series):
                calendar = self._calendar(counter, "day")
                cost += COUNTER_COST + total_tables.store_days(connection, counter, calendar)

    def delete_range(self, connection: Connection, series: int, deleted: DeletedRange) -> None:
        """Delete a series' points in a time range, and correct its totals if it is a counter."""
        counter = total_tables.read_counter(connection, series)
        if counter is None:
            tables.delete_range(connection, series, deleted.since, deleted.until)
            return
        calendar = self._calendar(counter, "day")
        total_tables.store_days(connection, counter, calendar)
        stored = counter._replace(zone=calendar.name, outdated_since=None)
        total_tables.delete_range(connection, stored, calendar, deleted)

    def expire(self, connection: Connection, before: int) -> None:
        if before != self._expired_before:
            total_tables.delete_days(connection, before)
            self._expired_before = before

    def _valid_until(self, counter: Counter) -> int:
        return counter.valid_until(self._calendar(counter, "day"))

    def _calendar(self, counter: Counter, per: Period) -> Calendar:
        return time_zones.load_calendar(per, self._get_zone(counter.site))
