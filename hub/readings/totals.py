"""Sums the increases of a counter into a total for each local hour or day.

An exact total is the difference of the readings at the period's start and end. Where such a reading
is missing, the increase is spread evenly over time, and the totals on both sides are estimates.
"""

from collections.abc import Iterable, Iterator
from datetime import datetime, time, timedelta, tzinfo
from typing import NamedTuple

from msgspec import Struct

from edge.api.series import Period, TotalRow
from edge.telemetry.series import BOUNDARY_TOLERANCE
from edge.util.units import HOUR
from hub.readings.increases import Increase, Reading

DECIMALS = 6
"""Rounding hides the error of subtracting large floats."""


class Checkpoint(NamedTuple):
    """A counter reading with its period's total so far, from which summing can resume."""

    reading: Reading
    value: float
    is_estimated: bool
    is_provisional: bool = False
    """Whether later readings may still change the total up to this one."""


class PeriodTotal(Struct, gc=False):
    """The increase of a counter in the time from ``start`` to ``end``."""

    start: int
    end: int
    zone: str
    value: float = 0.0
    is_estimated: bool = False
    checkpoint: Checkpoint | None = None
    """At the last reading in the period that was no fall, and is the last of its window."""
    readings: int = 0
    """How many this calculation has added."""


class Calendar(NamedTuple):
    """Divides time into the local hours or days of a time zone."""

    per: Period
    name: str
    zone: tzinfo

    def period_at(self, at: int) -> tuple[int, int]:
        """Return the start and end of the period that contains a time."""
        local = datetime.fromtimestamp(at, self.zone)
        if self.per == "hour":
            start = at - local.minute * 60 - local.second
            return start, start + int(HOUR)
        midnight = datetime.combine(local.date(), time(), self.zone)
        end = int((midnight + timedelta(days=1)).timestamp())
        return int(midnight.timestamp()), max(end, at + 1)

    def open_period(self, at: int) -> PeriodTotal:
        """Return a total of 0 for the time from ``at`` to the end of its hour or day.

        It is marked as estimated unless ``at`` is the start of that hour or day.
        """
        start, end = self.period_at(at)
        return PeriodTotal(at, end, self.name, is_estimated=at != start)


def sum_periods(
    increases: Iterable[Increase], calendar: Calendar, resumed: PeriodTotal | None = None
) -> Iterator[PeriodTotal]:
    """Sum a counter's increases into consecutive hourly or daily totals, and yield them.

    The first and last totals are marked as estimated if the readings cover only a part of their
    period. ``resumed`` is a partial total from an earlier calculation, to which the first increases
    are added. That total keeps its own time zone, even if ``calendar`` has another.
    """
    total = resumed
    covered_until = resumed.checkpoint.reading.at if resumed and resumed.checkpoint else 0
    for increase in increases:
        covered_until = increase.reading.at
        if total is None:
            start, end = calendar.period_at(increase.start)
            is_partial = increase.start - start > BOUNDARY_TOLERANCE
            total = PeriodTotal(start, end, calendar.name, is_estimated=is_partial)
        while True:
            _add_share(total, increase)
            if covered_until <= total.end:
                break
            yield total
            total = calendar.open_period(total.end)
        total.readings += 1
        if not (increase.is_fall or increase.is_inner):
            total.checkpoint = Checkpoint(
                increase.reading, total.value, total.is_estimated, increase.is_provisional
            )
    if total is not None:
        total.is_estimated |= total.end - covered_until > BOUNDARY_TOLERANCE
        yield total


def list_rows(
    totals: Iterable[PeriodTotal], calendar: Calendar, since: int, until: int
) -> Iterator[TotalRow]:
    """Yield a row for each hour or day that starts in [since, until), blank if it has no total.

    If ``since`` is 0, the rows begin with the first total.
    """
    listed_until = calendar.period_at(since - 1)[1] if since else None
    for total in totals:
        if listed_until is not None:
            yield from _blank_rows(calendar, listed_until, min(total.start, until))
        if total.start >= until:
            return
        if total.start >= since:
            yield TotalRow(
                start=total.start,
                end=total.end,
                zone=total.zone,
                value=round(total.value, DECIMALS),
                is_estimated=total.is_estimated,
            )
        if total.end >= since:
            listed_until = total.end
    if listed_until is not None:
        yield from _blank_rows(calendar, listed_until, until)


def _blank_rows(calendar: Calendar, start: int, until: int) -> Iterator[TotalRow]:
    while start < until:
        end = calendar.period_at(start)[1]
        yield TotalRow(start=start, end=end, zone=calendar.name, value=None)
        start = end


def _add_share(total: PeriodTotal, increase: Increase) -> None:
    share = _share_before(increase, total.end) - _share_before(increase, total.start)
    if share > 0:
        total.value += increase.amount * share
        total.is_estimated |= increase.is_estimated or (share < 1 and increase.amount > 0)


def _share_before(increase: Increase, boundary: int) -> float:
    """Return the part of an increase that belongs before the boundary of two periods."""
    before = boundary - increase.start
    after = increase.reading.at - boundary
    if min(before, after) <= BOUNDARY_TOLERANCE:
        return 1.0 if after <= before else 0.0
    return before / (before + after)
