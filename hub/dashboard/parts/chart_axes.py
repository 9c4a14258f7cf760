"""The time axis and the value axis of a chart. Positions are percentages from the top left."""

import math
from collections.abc import Iterator, Sequence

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


class TimeRange(Struct, frozen=True):
    """A range that the viewer can choose, in seconds."""

    length: int
    step: int
    """The time that one point covers."""
    tick: int


DEFAULT_RANGE = "24h"
RANGES = {
    "1h": TimeRange(length=3600, step=60, tick=600),
    "24h": TimeRange(length=86_400, step=300, tick=4 * 3600),
    "7d": TimeRange(length=7 * 86_400, step=1800, tick=86_400),
    "30d": TimeRange(length=30 * 86_400, step=7200, tick=5 * 86_400),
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

    def ticks(self, clock: TimeFormatter) -> Iterator[tuple[float, str]]:
        """Yield the position and label of round local times; midnight shows its date."""
        first = self.since + -(self.since + clock.utc_offset) % self.range.tick
        for at in range(first, self.until, self.range.tick):
            if EDGE_PERCENT <= self.position(at) <= 100 - EDGE_PERCENT:
                yield round(self.position(at), 2), clock.axis_label(at)


class ValueAxis(Struct, frozen=True):
    """An axis from ``first * step`` up to ``last * step``."""

    first: int
    last: int
    step: float

    def position(self, value: float) -> float:
        return 100 * (self.last - _clamp(value) / self.step) / (self.last - self.first)

    def ticks(self) -> Iterator[tuple[float, str]]:
        """Yield the position and label of each grid line, from the top."""
        for index in range(self.last, self.first - 1, -1):
            value = index * self.step
            yield round(self.position(value), 2), f"{value:,.12g}"


def fit_value_axis(values: Sequence[float]) -> ValueAxis:
    """Return an axis with round steps that covers the values."""
    low = _clamp(min(values, default=0.0))
    high = _clamp(max(values, default=0.0))
    margin = (high - low) * MARGIN
    if high - low < SPAN_MIN * max(abs(high), 1.0):
        margin = max(abs(high) * MARGIN, SPAN_MIN) if high else 1.0
    low = max(low - margin, 0.0) if low >= 0 else low - margin
    high += margin
    least = (high - low) / VALUE_INTERVALS_MAX
    magnitude = 10.0 ** math.floor(math.log10(least))
    step = magnitude * next((each for each in (1, 2, 5) if each * magnitude >= least), 10)
    return ValueAxis(math.floor(low / step), math.ceil(high / step), step)


def _clamp(value: float) -> float:
    return min(max(value, -VALUE_MAX), VALUE_MAX)
