"""The time axis and the value axis of a chart. Positions are percentages from the top left."""

import math
from collections.abc import Iterator, Sequence
from itertools import groupby

from msgspec import Struct

from hub.dashboard.parts.times import TimeFormatter

VALUE_INTERVALS_MAX = 5
VALUE_MAX = 1e300
"""Larger values are drawn at this height, so that the axis cannot overflow."""
SPAN_MIN = 1e-9
"""The shortest value axis, both absolutely and as a fraction of its values."""
MARGIN = 0.04
"""The fraction of the value axis that stays free at each end."""
EDGE_PERCENT = 3
"""A time label this close to an end of the axis would stick out."""
OFFSET_STEP_MIN = 1800
"""Time zones change their offsets on the hour or half hour."""


class TimeRange(Struct, frozen=True):
    """A range that the viewer can choose, in seconds."""

    length: int
    step: int
    """The time that one point covers."""
    tick: int


DEFAULT_RANGE = "24h"
COUNTER_RANGE = "400d"
"""Only the daily totals of counters are kept this long."""
RANGES = {
    "1h": TimeRange(length=3600, step=60, tick=600),
    "24h": TimeRange(length=86_400, step=300, tick=4 * 3600),
    "7d": TimeRange(length=7 * 86_400, step=1800, tick=86_400),
    "30d": TimeRange(length=30 * 86_400, step=7200, tick=5 * 86_400),
    COUNTER_RANGE: TimeRange(length=400 * 86_400, step=86_400, tick=80 * 86_400),
}


class TimeAxis(Struct, frozen=True):
    """The period that a chart shows."""

    range: TimeRange
    until: int

    @property
    def since(self) -> int:
        return self.until - self.range.length

    def position(self, at: float) -> float:
        return 100 * min(max((at - self.since) / self.range.length, 0.0), 1.0)

    def ticks(self, clock: TimeFormatter, shift: float = 0.0) -> Iterator[tuple[float, str]]:
        """Yield (position in percent of the width, label) for each tick of the time axis.

        Ticks are at round local times, and one at midnight shows the date. ``shift`` moves the
        ticks by that many seconds, such as to the middle of a day's bar.
        """
        start = self.since + clock.utc_offset(self.since)
        end = self.until + clock.utc_offset(self.until)
        for local in range(start + -start % self.range.tick, end, self.range.tick):
            at = clock.from_local(local)
            position = self.position(at + shift)
            if EDGE_PERCENT <= position <= 100 - EDGE_PERCENT:
                yield round(position, 2), clock.axis_label(at)

    def utc_offsets(self, clock: TimeFormatter) -> Iterator[tuple[int, int]]:
        """Yield each offset from UTC in the period, with the time from which it applies."""
        step = max(self.range.step, OFFSET_STEP_MIN)
        times = range(self.since - self.since % step, self.until, step)
        for offset, group in groupby(times, clock.utc_offset):
            yield next(group), offset


class ValueAxis(Struct, frozen=True):
    """An axis from ``first * step`` up to ``last * step``."""

    first: int
    last: int
    step: float

    def position(self, value: float) -> float:
        return 100 * (self.last - _clamp(value) / self.step) / (self.last - self.first)

    def ticks(self, unit: str = "") -> Iterator[tuple[float, str]]:
        """Yield the position and label of each grid line, from the top."""
        for index in range(self.last, self.first - 1, -1):
            value = index * self.step
            yield round(self.position(value), 2), f"{value:,.12g} {unit}".rstrip()


def fit_value_axis(values: Sequence[float], intervals: int = VALUE_INTERVALS_MAX) -> ValueAxis:
    """Return an axis with round steps that covers the values."""
    low = _clamp(min(values, default=0.0))
    high = _clamp(max(values, default=0.0))
    margin = (high - low) * MARGIN
    if high - low < SPAN_MIN * max(abs(high), 1.0):
        margin = max(abs(high) * MARGIN, SPAN_MIN) if high else 1.0
    low = max(low - margin, 0.0) if low >= 0 else low - margin
    high += margin
    least = (high - low) / intervals
    magnitude = 10.0 ** math.floor(math.log10(least))
    step = magnitude * next((each for each in (1, 2, 5) if each * magnitude >= least), 10)
    return ValueAxis(math.floor(low / step), math.ceil(high / step), step)


def _clamp(value: float) -> float:
    return min(max(value, -VALUE_MAX), VALUE_MAX)
