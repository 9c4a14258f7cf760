"""Turns the points of a counter into its increase in each local hour or day.

The last value of a window counts as read at the window's end. The increase between two readings
is spread evenly over the time between them, so the totals always add up to the counter's increase.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime, time, timedelta, tzinfo
from typing import NamedTuple

from msgspec import Struct

from edge.api.series import Period, TotalRow
from edge.model.metrics import DEFAULT_STALE_AFTER
from edge.telemetry.series import SeriesPoint
from edge.util.units import HOUR

GAP_MIN = DEFAULT_STALE_AFTER
"""Splitting a longer time between two readings makes an estimate."""
GLITCH_MAX = HOUR
"""How long a counter may repeat a wrong value before that counts. Zeros have no such limit."""
RETURN_TOLERANCE = 0.25
"""The share by which a counter may differ from its level after zeros, as with a saved value."""
SPIKE_TOLERANCE = 0.25
"""The share of a jump by which a counter may move during a spike."""
JUMP_MIN = 100
"""A counter that doubles in one step may have been replaced, unless it is this small."""
DECIMALS = 6
"""Rounding hides the error of subtracting large floats."""


class Reading(NamedTuple):
    """A counter's value at a time."""

    at: int
    value: float


class Increase(NamedTuple):
    """The amount by which a counter has risen between ``start`` and a reading."""

    start: int
    reading: Reading
    amount: float
    is_estimated: bool
    is_fall: bool = False


class DeletedRange(NamedTuple):
    """A time range in which an operator has deleted a counter's readings."""

    since: int
    until: int
    is_new_meter: bool = False
    """Whether the readings before and after it are unrelated."""


class Checkpoint(NamedTuple):
    """A counter reading with its period's total so far, from which summing can resume."""

    reading: Reading
    value: float
    is_estimated: bool


class PeriodTotal(Struct, gc=False):
    """The increase of a counter in the time from ``start`` to ``end``."""

    start: int
    end: int
    zone: str
    value: float = 0.0
    is_estimated: bool = False
    checkpoint: Checkpoint | None = None
    """At the last reading in the period that was no fall."""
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


class _PointQueue:
    """A queue of points in time order that can look ahead."""

    def __init__(self, points: Iterable[SeriesPoint]) -> None:
        self._unread = iter(points)
        self._ahead: deque[SeriesPoint] = deque()

    def pop(self) -> SeriesPoint | None:
        return self._ahead.popleft() if self._ahead else next(self._unread, None)

    def skip_spike(self, level: Reading, first: SeriesPoint) -> bool:
        """Remove a false spike of the counter from the queue, and return whether there was one.

        ``level`` is the last accepted reading, and ``first`` the higher point that follows it. It
        is a spike if the next points stay near ``first``, and then return to ``level``. Otherwise
        the queue is left unchanged.
        """
        tolerance = (first.last - level.value) * SPIKE_TOLERANCE
        seen = []
        while point := self.pop():
            seen.append(point)
            if _to_reading(point).at <= _to_reading(first).at:
                continue
            if 0 <= point.last - level.value <= tolerance:
                is_estimated = point.is_approximate or _is_reset(first.last, point.last)
                self._ahead.appendleft(point._replace(is_approximate=is_estimated))
                return True
            is_placeholder = point.last <= 0 and _is_jump(level.value, first.last)
            has_moved = abs(point.last - first.last) > tolerance and not is_placeholder
            if has_moved or point.at - first.at >= GLITCH_MAX:
                break
        self._ahead.extendleft(reversed(seen))
        return False


class _Level:
    """A counter's last accepted reading, and later, lower points that may be a reset or noise."""

    def __init__(self, reading: Reading) -> None:
        self.reading = reading
        self._fallen: list[SeriesPoint] = []
        self._zeros: list[SeriesPoint] = []

    @property
    def seen_until(self) -> int:
        waiting = self._zeros or self._fallen
        return (_to_reading(waiting[-1]) if waiting else self.reading).at

    def add(self, point: SeriesPoint) -> Iterator[Increase]:
        """Process the next point, and yield the increases that are now certain."""
        zeros = self._zeros
        fallen = self._fallen
        if point.last <= 0 < self.reading.value and (not zeros or point.last == zeros[0].last):
            zeros.append(point)
            return
        is_doubtful = bool(fallen) and fallen[0].is_approximate
        if fallen and point.last < self.reading.value:
            if not zeros and point.last == fallen[0].last and not _has_lasted([fallen[0], point]):
                fallen.append(point)
                return
            yield from self._accept_falls(fallen)
            is_doubtful = False
        if zeros and _has_restarted(self.reading, zeros, point):
            yield from self._accept_falls(zeros)
        elif zeros:
            is_doubtful = _has_lasted(zeros) or not _is_near(self.reading.value, point.last)
        if is_doubtful:
            point = point._replace(is_approximate=True)
        self._zeros = []
        self._fallen = [point] if point.last < self.reading.value else []
        if not self._fallen:
            yield _increase(self.reading, point)
            self.reading = _to_reading(point)

    def finish(self) -> Iterator[Increase]:
        """Yield the last increases, treating a long run of final zeros as a counter reset."""
        if self._zeros and _has_lasted(self._zeros):
            for increase in self._accept_falls(self._fallen + self._zeros):
                yield increase._replace(is_estimated=True)

    def _accept_falls(self, points: Iterable[SeriesPoint]) -> Iterator[Increase]:
        for point in points:
            yield _increase(self.reading, point)._replace(is_fall=True)
            self.reading = _to_reading(point)


def find_increases(points: Iterable[SeriesPoint], start: Reading | None) -> Iterator[Increase]:
    """Yield a counter's increases after the reading ``start``, from points ordered by end time.

    A fall is judged by the following points, and ignored if the counter returns to its level. A
    spike is ignored too, but counts until the counter has returned. Zeros may come from a meter
    that is off, so they are judged by the next other value. A repeated negative value is treated
    like zeros.
    """
    queue = _PointQueue(points)
    if start is None:
        if (first := queue.pop()) is None:
            return
        start = _to_reading(first)
    level = _Level(start)
    while point := queue.pop():
        if _to_reading(point).at <= level.seen_until:
            continue
        if not (point.last > level.reading.value > 0 and queue.skip_spike(level.reading, point)):
            yield from level.add(point)
    yield from level.finish()


def _has_restarted(level: Reading, zeros: Sequence[SeriesPoint], point: SeriesPoint) -> bool:
    """Return whether a counter was really reset, and did not just read zero for a while.

    ``level`` is its last reading before the ``zeros``, and ``point`` the first one after them. If
    ``point`` is near ``level``, the counter has merely continued.
    """
    if _is_near(level.value, point.last):
        return False
    # The counter may have risen further in the window in which it fell.
    return point.last < level.value or _is_reset(zeros[0].high, point.last)


def _is_near(level: float, value: float) -> bool:
    return abs(value - level) < level * RETURN_TOLERANCE


def _has_lasted(points: Sequence[SeriesPoint]) -> bool:
    return points[-1].at - points[0].at >= GLITCH_MAX


def skip_leading_zeros(points: Iterable[SeriesPoint], earlier: float) -> Iterator[SeriesPoint]:
    """Yield a counter's points, without any zeros at the start that were not a real reset.

    ``earlier`` is the counter's last known value before these points. The zeros are dropped if the
    next value continues from it, because the jump back would otherwise count as an increase. This
    is needed when the reading before the zeros is no longer available.
    """
    unread = iter(points)
    zeros: list[SeriesPoint] = []
    for point in unread:
        if point.last > 0:
            if not (point.last >= earlier > 0 or _is_near(earlier, point.last)):
                yield from zeros
            yield point
            yield from unread
            return
        zeros.append(point)
    yield from zeros


def mark_deleted(
    increases: Iterable[Increase], ranges: Sequence[DeletedRange]
) -> Iterator[Increase]:
    """Yield the increases, marking those that span a deleted range as estimated.

    An increase that spans the replacement of a meter becomes 0.
    """
    for increase in increases:
        crossed = [e for e in ranges if e.since < increase.reading.at and increase.start < e.until]
        if crossed:
            amount = 0.0 if any(each.is_new_meter for each in crossed) else increase.amount
            yield increase._replace(amount=amount, is_estimated=True)
        else:
            yield increase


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
            total = PeriodTotal(start, end, calendar.name, is_estimated=start < increase.start)
        while True:
            _add_share(total, increase)
            if covered_until <= total.end:
                break
            yield total
            total = calendar.open_period(total.end)
        total.readings += 1
        if not increase.is_fall:
            total.checkpoint = Checkpoint(increase.reading, total.value, total.is_estimated)
    if total is not None:
        total.is_estimated |= covered_until < total.end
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
    seconds = increase.reading.at - increase.start
    overlap = min(total.end, increase.reading.at) - max(total.start, increase.start)
    if overlap > 0:
        total.value += increase.amount * (overlap / seconds)
        total.is_estimated |= increase.is_estimated or (overlap < seconds and seconds > GAP_MIN)


def _increase(level: Reading, point: SeriesPoint) -> Increase:
    reading = _to_reading(point)
    if point.last >= level.value:
        is_estimated = point.is_approximate or _is_jump(level.value, point.last)
        return Increase(level.at, reading, point.last - level.value, is_estimated)
    is_reset = _is_reset(level.value, point.last)
    amount = max(point.high - level.value, 0) + point.last if is_reset else 0.0
    return Increase(level.at, reading, amount, is_estimated=True)


def _is_jump(before: float, after: float) -> bool:
    return after - before > max(before, JUMP_MIN)


def _is_reset(before: float, after: float) -> bool:
    return 0 <= after < before / 2


def _to_reading(point: SeriesPoint) -> Reading:
    return Reading(point.at + point.seconds, point.last)
