"""Aggregates metrics over time windows, keeping each series' lowest and highest value.

A sample is the shortest window. `merge` combines two windows and loses only what each
series allows (`edge.telemetry.keys`). Devices use it to downsample metrics that they
could not send, and the hub to downsample its history.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from edge.telemetry import keys


class Span(NamedTuple):
    """One series over a window; ``last`` holds the mean for ``mean`` series."""

    low: float
    last: float
    high: float


class Stretch(Struct, frozen=True, kw_only=True):
    """The metrics of the ``lasts`` seconds that end at ``at``."""

    at: float
    lasts: float
    series: Mapping[str, Span]


def sample(values: Mapping[str, float], at: float, lasts: float) -> Stretch:
    """Return a window that contains a single reading."""
    return Stretch(at=at, lasts=lasts, series=gathered({}, values))


def gathered(
    before: Mapping[str, Span], values: Mapping[str, float]
) -> dict[str, Span]:
    """Return the series of a sample, updated with one more reading."""
    series = dict(before)
    for key, value in values.items():
        early = series.get(key, Span(value, value, value))
        series[key] = Span(min(early.low, value), value, max(early.high, value))
    return series


def joined(first: Stretch, second: Stretch) -> Stretch:
    """Merge two consecutive windows into one."""
    series = dict(first.series)
    for key, late in second.series.items():
        early = series.get(key)
        series[key] = (
            late if early is None else _merge_series(key, early, late, first, second)
        )
    return Stretch(at=second.at, lasts=first.lasts + second.lasts, series=series)


def kept(window: Stretch) -> Stretch:
    """Remove the series that are not buffered while the hub is unreachable."""
    series = {
        key: span for key, span in window.series.items() if keys.degrade(key) != "drop"
    }
    return Stretch(at=window.at, lasts=window.lasts, series=series)


def moved(window: Stretch, seconds: float) -> Stretch:
    """Shift a window's time by ``seconds``, to convert it to another clock."""
    return replace(window, at=window.at + seconds)


def _merge_series(
    key: str, early: Span, late: Span, first: Stretch, second: Stretch
) -> Span:
    last = late.last
    if keys.degrade(key) == "mean" and first.lasts + second.lasts > 0:
        weighed = early.last * first.lasts + late.last * second.lasts
        last = weighed / (first.lasts + second.lasts)
    return Span(min(early.low, late.low), last, max(early.high, late.high))
