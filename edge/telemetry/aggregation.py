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


class SeriesSummary(NamedTuple):
    """One metric's values over a time window; for averaged metrics ``last`` is the mean."""

    low: float
    last: float
    high: float


class MetricsWindow(Struct, frozen=True, kw_only=True):
    """The metrics of one time window, which is ``lasts`` seconds long and ends at ``at``."""

    at: float
    lasts: float
    series: Mapping[str, SeriesSummary]


def window_from_sample(values: Mapping[str, float], at: float, lasts: float) -> MetricsWindow:
    """Return a window that contains a single reading."""
    return MetricsWindow(at=at, lasts=lasts, series=add_metrics_sample({}, values))


def add_metrics_sample(
    before: Mapping[str, SeriesSummary], values: Mapping[str, float]
) -> dict[str, SeriesSummary]:
    """Return the per-metric summaries, updated with one more reading of each metric."""
    series = dict(before)
    for key, value in values.items():
        early = series.get(key, SeriesSummary(value, value, value))
        series[key] = SeriesSummary(min(early.low, value), value, max(early.high, value))
    return series


def merge_windows(first: MetricsWindow, second: MetricsWindow) -> MetricsWindow:
    """Merge two consecutive windows into one."""
    series = dict(first.series)
    for key, late in second.series.items():
        early = series.get(key)
        series[key] = late if early is None else _merge_series(key, early, late, first, second)
    return MetricsWindow(at=second.at, lasts=first.lasts + second.lasts, series=series)


def without_unbuffered_metrics(window: MetricsWindow) -> MetricsWindow:
    """Remove the metrics that a device does not buffer while the hub is unreachable."""
    series = {k: each for k, each in window.series.items() if keys.aggregation_of(k) != "drop"}
    return replace(window, series=series)


def shift_window_time(window: MetricsWindow, seconds: float) -> MetricsWindow:
    """Shift a window's time by ``seconds``, to convert it to another clock."""
    return replace(window, at=window.at + seconds)


def _merge_series(
    key: str, early: SeriesSummary, late: SeriesSummary, first: MetricsWindow, second: MetricsWindow
) -> SeriesSummary:
    last = late.last
    if keys.aggregation_of(key) == "mean" and first.lasts + second.lasts > 0:
        weighed = early.last * first.lasts + late.last * second.lasts
        last = weighed / (first.lasts + second.lasts)
    return SeriesSummary(min(early.low, late.low), last, max(early.high, late.high))
