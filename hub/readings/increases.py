"""Turns the points of a counter into its increases, without resets, glitches and false jumps."""

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple

from edge.telemetry.series import BOUNDARY_TOLERANCE, SeriesPoint
from edge.util.units import DAY, HOUR

GLITCH_MAX = HOUR
"""How long a counter may repeat a wrong value before that counts. Zeros have no such limit."""
RETURN_TOLERANCE = 0.25
"""The share by which a counter may differ from its level after zeros, as with a saved value."""
SPIKE_TOLERANCE = 0.25
"""The share of a jump by which a counter may move during a spike."""
JUMP_MIN = 100
"""A counter that doubles in one step may have been replaced, unless it is this small."""
JUMP_JUDGED_WITHIN = 2 * DAY
"""For how long after a jump the counter's readings can show that it was real."""
JUMP_DURATION_MAX = 7 * DAY
GAP_PACE_FACTOR = 10
"""A real jump takes at most a week at the counter's pace, plus ten times the gap before it."""


class Reading(NamedTuple):
    """A counter's value at a time."""

    at: int
    value: float


class CounterPoint(NamedTuple):
    """The readings of a counter in the window that starts at ``at``."""

    at: int
    reading: Reading
    """The last one."""
    high: float
    is_approximate: bool
    earlier: Sequence[Reading] = ()

    @property
    def last(self) -> float:
        return self.reading.value


def to_counter_point(point: SeriesPoint, readings: Sequence[Reading] = ()) -> CounterPoint:
    """Combine a point with those of its readings whose times are known, oldest first.

    Release 0.6.0 kept no times. Its last value counts as read at the end of the window, which is an
    estimate unless the window is short.
    """
    if readings and readings[-1].value == point.last:
        return CounterPoint(point.at, readings[-1], point.high, point.is_approximate, readings[:-1])
    reading = Reading(point.at + point.seconds, point.last)
    is_approximate = point.is_approximate or point.seconds > BOUNDARY_TOLERANCE
    return CounterPoint(point.at, reading, point.high, is_approximate)


class Increase(NamedTuple):
    """The amount by which a counter has risen between ``start`` and a reading."""

    start: int
    reading: Reading
    amount: float
    is_estimated: bool
    is_fall: bool = False
    is_inner: bool = False
    """Whether a later reading follows in the same window."""
    is_jump: bool = False
    is_from_zero: bool = False
    """Whether the counter was at or near zero before."""
    is_provisional: bool = False
    """Whether it is or follows a jump that later readings may still show to be real."""


class DeletedRange(NamedTuple):
    """A time range in which an operator has deleted a counter's readings."""

    since: int
    until: int
    is_new_meter: bool = False
    """Whether the readings before and after it are unrelated."""


class _PointQueue:
    """A queue of points in time order that can look ahead."""

    def __init__(self, points: Iterable[CounterPoint]) -> None:
        self._unread = iter(points)
        self._ahead: deque[CounterPoint] = deque()

    def pop(self) -> CounterPoint | None:
        return self._ahead.popleft() if self._ahead else next(self._unread, None)

    def put_back(self, point: CounterPoint) -> None:
        self._ahead.appendleft(point)

    def skip_spike(self, level: Reading, first: CounterPoint) -> bool:
        """Remove a false spike of the counter from the queue, and return whether there was one.

        ``level`` is the last accepted reading, and ``first`` the higher point that follows it. It
        is a spike if the next points stay near ``first``, and then return to ``level``. Otherwise
        the queue is left unchanged.
        """
        tolerance = (first.last - level.value) * SPIKE_TOLERANCE
        seen = []
        while point := self.pop():
            seen.append(point)
            if point.reading.at <= first.reading.at:
                continue
            if 0 <= point.last - level.value <= tolerance:
                is_estimated = point.is_approximate or _is_reset(first.last, point.last)
                self._ahead.appendleft(point._replace(is_approximate=is_estimated))
                return True
            is_placeholder = point.last <= 0 and is_jump(level.value, first.last)
            has_moved = abs(point.last - first.last) > tolerance and not is_placeholder
            if has_moved or point.at - first.at >= GLITCH_MAX:
                break
        self._ahead.extendleft(reversed(seen))
        return False

    def skip_dip(self, level: Reading, first: CounterPoint) -> bool:
        """Remove a false restart of the counter from the queue, and return whether there was one.

        ``first`` is far below ``level``, the last accepted reading. It is no restart if the counter
        soon jumps back to ``level``. Otherwise the queue is left unchanged.
        """
        seen = [first]
        while point := self.pop():
            if _is_near(level.value, point.last) and is_jump(seen[-1].last, point.last):
                self._ahead.appendleft(point._replace(is_approximate=True))
                return True
            seen.append(point)
            if point.at - first.at >= GLITCH_MAX:
                break
        self._ahead.extendleft(reversed(seen[1:]))
        return False


class _Level:
    """A counter's last accepted reading, and later, lower points that may be a reset or noise."""

    def __init__(self, reading: Reading) -> None:
        self.reading = reading
        self._fallen: list[CounterPoint] = []
        self._zeros: list[CounterPoint] = []

    @property
    def seen_until(self) -> int:
        waiting = self._zeros or self._fallen
        return (waiting[-1].reading if waiting else self.reading).at

    @property
    def has_zeros(self) -> bool:
        return bool(self._zeros)

    def add(self, point: CounterPoint) -> Iterator[Increase]:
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
            yield from _split_at_readings(self.reading, point)
            self.reading = point.reading

    def finish(self) -> Iterator[Increase]:
        """Yield the last increases, treating a long run of final zeros as a counter reset."""
        if self._zeros and _has_lasted(self._zeros):
            for increase in self._accept_falls(self._fallen + self._zeros):
                yield increase._replace(is_estimated=True)

    def _accept_falls(self, points: Iterable[CounterPoint]) -> Iterator[Increase]:
        for point in points:
            yield _fall(self.reading, point)
            self.reading = point.reading


def find_increases(points: Iterable[CounterPoint], start: Reading | None) -> Iterator[Increase]:
    """Yield a counter's increases after the reading ``start``, from points ordered by last reading.

    A fall is judged by the following points, and ignored if the counter returns to its level. A
    spike is ignored too, but counts until the counter has returned. Zeros may come from a meter
    that is off, so they are judged by the next other value. A repeated negative value is treated
    like zeros. A jump that the counter cannot have made adds nothing.
    """
    return _discard_jumps(_follow_level(points, start))


def _follow_level(points: Iterable[CounterPoint], start: Reading | None) -> Iterator[Increase]:
    queue = _PointQueue(points)
    if start is None:
        if (first := queue.pop()) is None:
            return
        start = first.reading
        if first.earlier and first.earlier[0].value > 0:
            start = first.earlier[0]
            queue.put_back(first)
    level = _Level(start)
    while point := queue.pop():
        value = level.reading.value
        if point.reading <= (level.seen_until, value):
            continue
        if point.last > value > 0 and queue.skip_spike(level.reading, point):
            continue
        if 0 < point.last < value / 2 and level.has_zeros and queue.skip_dip(level.reading, point):
            continue
        yield from level.add(point)
    yield from level.finish()


def _discard_jumps(increases: Iterator[Increase]) -> Iterator[Increase]:
    """Yield the increases, with an amount of 0 for each jump that is not shown to be real."""
    ahead: deque[Increase] = deque()
    is_provisional = False
    while increase := ahead.popleft() if ahead else next(increases, None):
        if increase.is_jump:
            until = increase.reading.at + JUMP_JUDGED_WITHIN
            while (not ahead or ahead[-1].reading.at < until) and (later := next(increases, None)):
                ahead.append(later)
            if not _is_real_jump(increase, (each for each in ahead if each.start < until)):
                increase = increase._replace(amount=0.0)
                is_provisional |= not ahead or ahead[-1].reading.at < until
        yield increase._replace(is_provisional=True) if is_provisional else increase


def _is_real_jump(jump: Increase, following: Iterable[Increase]) -> bool:
    """Return whether the counter goes on at a pace that fits a jump, or restarts with another."""
    seconds = JUMP_DURATION_MAX + GAP_PACE_FACTOR * (jump.reading.at - jump.start)
    risen = 0.0
    for increase in following:
        risen += 0.0 if increase.is_jump else increase.amount
        pace = risen / max(increase.reading.at - jump.reading.at, HOUR)
        is_back = _is_near(jump.reading.value, increase.reading.value)
        has_restarted = increase.is_jump and increase.is_from_zero and not is_back
        if has_restarted or pace * seconds >= jump.amount:
            return True
    return False


def _has_restarted(level: Reading, zeros: Sequence[CounterPoint], point: CounterPoint) -> bool:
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


def _has_lasted(points: Sequence[CounterPoint]) -> bool:
    return points[-1].at - points[0].at >= GLITCH_MAX


def skip_leading_zeros(points: Iterable[CounterPoint], earlier: float) -> Iterator[CounterPoint]:
    """Yield a counter's points, without any zeros at the start that were not a real reset.

    ``earlier`` is the counter's last known value before these points. The zeros are dropped if the
    next value continues from it, because the jump back would otherwise count as an increase. This
    is needed when the reading before the zeros is no longer available.
    """
    unread = iter(points)
    zeros: list[CounterPoint] = []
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


def _split_at_readings(level: Reading, point: CounterPoint) -> Iterator[Increase]:
    """Yield the increase up to each reading of a point that has not fallen, except for glitches."""
    readings = [level]
    for reading in point.earlier:
        if reading.at >= level.at and readings[-1].value <= reading.value <= point.last:
            readings.append(reading)
    for before, after in pairwise([*readings, point.reading]):
        has_jumped = is_jump(before.value, after.value)
        yield Increase(
            before.at,
            after,
            after.value - before.value,
            is_estimated=point.is_approximate or has_jumped,
            is_inner=after.at < point.reading.at,
            is_jump=has_jumped,
            is_from_zero=before.value <= JUMP_MIN,
        )


def _fall(level: Reading, point: CounterPoint) -> Increase:
    if point.last == level.value:  # the fallen value is repeated
        return Increase(level.at, point.reading, 0.0, point.is_approximate, is_fall=True)
    is_reset = _is_reset(level.value, point.last)
    amount = max(point.high - level.value, 0) + point.last if is_reset else 0.0
    has_jumped = is_reset and is_jump(0, point.last)
    return Increase(
        level.at, point.reading, amount, is_estimated=True, is_fall=True, is_jump=has_jumped
    )


def is_jump(before: float, after: float) -> bool:
    return after - before > max(before, JUMP_MIN)


def _is_reset(before: float, after: float) -> bool:
    return 0 <= after < before / 2
