"""Packs windows into batches that fit into one MQTT message each."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby

import msgspec

from edge.telemetry.crossings import Crossings
from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import BATCH_MAX_BYTES, BatchSeries, ReadingTimes, SeriesBatch, SeriesKey
from node.readings.schedule import TIMES_KEY_BYTES
from node.readings.windows import SeriesWindow

BATCH_HEADER_MAX_BYTES = 160
RETAINED_MARK_MAX_BYTES = 25
CROSSINGS_KEY_BYTES = 13
_Points = dict[SeriesKey, list[SeriesWindow]]


def pack_batches(windows: Iterable[SeriesWindow]) -> Iterator[SeriesBatch]:
    """Yield batches without an ID."""
    ordered = sorted(windows, key=lambda each: (_batch_kind(each), each.key, each.at))
    for (seconds, is_approximate), group in groupby(ordered, _batch_kind):
        members = list(group)
        at = min(each.start for each in members)
        for points in _split_by_size(members, at):
            series = tuple(_batch_series(key, each, at) for key, each in points.items())
            yield SeriesBatch(
                id="", at=at, for_s=seconds, approximate=is_approximate, series=series
            )


def _batch_kind(window: SeriesWindow) -> tuple[int, bool]:
    return window.seconds, bool(window.boot)


def _batch_series(key: SeriesKey, windows: Sequence[SeriesWindow], at: int) -> BatchSeries:
    return BatchSeries(
        of=key.source,
        sensor=key.sensor,
        name=key.name,
        points=tuple(_to_point(each, at) for each in windows),
        times=tuple(map(_to_times, windows)) if is_counter(key.name) else (),
        retained=tuple(each.start - at for each in windows if each.is_retained),
        crossings=_to_crossings(windows, at),
    )


def _to_crossings(windows: Iterable[SeriesWindow], at: int) -> Crossings:
    offsets: Crossings = {}
    for window in windows:
        for condition, crossings in (window.crossings or {}).items():
            offsets.setdefault(condition, []).extend((int(e[0] - at), e[1]) for e in crossings)
    return offsets


def _to_point(window: SeriesWindow, at: int) -> tuple[int, float, float, float]:
    return window.start - at, window.low, window.last, window.high


def _to_times(window: SeriesWindow) -> ReadingTimes:
    last = int(window.at) - window.start
    first = window.first
    if first is None or not window.start <= first.at < int(window.at):
        return ReadingTimes(last)
    value = None if first.value == window.low else first.value
    return ReadingTimes(last, int(first.at) - window.start, value)


def _split_by_size(windows: Iterable[SeriesWindow], at: int) -> Iterator[_Points]:
    points: _Points = {}
    size = BATCH_HEADER_MAX_BYTES
    for key, group in groupby(windows, lambda each: each.key):
        header_size = len(msgspec.json.encode(_batch_series(key, (), at))) + 1
        header_size += TIMES_KEY_BYTES * is_counter(key.name)
        size += header_size
        for window in group:
            point_size = len(msgspec.json.encode(_to_point(window, at))) + 1
            if is_counter(key.name):
                point_size += len(msgspec.json.encode(_to_times(window))) + 1
            if window.is_retained:
                point_size += RETAINED_MARK_MAX_BYTES
            if offsets := _to_crossings([window], at):
                point_size += CROSSINGS_KEY_BYTES + len(msgspec.json.encode(offsets))
            size += point_size
            if size > BATCH_MAX_BYTES:
                yield points
                points = {}
                size = BATCH_HEADER_MAX_BYTES + header_size + point_size
            points.setdefault(key, []).append(window)
    yield points
