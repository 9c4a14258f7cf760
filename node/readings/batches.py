"""Packs windows into batches that fit into one MQTT message each."""

from collections.abc import Iterable, Iterator
from itertools import groupby

import msgspec

from edge.telemetry.series import BATCH_MAX_BYTES, BatchSeries, SeriesBatch, SeriesKey
from node.readings.windows import SeriesWindow

BATCH_HEADER_MAX_BYTES = 160
_Points = dict[SeriesKey, list[tuple[int, float, float, float]]]


def pack_batches(windows: Iterable[SeriesWindow]) -> Iterator[SeriesBatch]:
    """Yield batches without an ID."""
    ordered = sorted(windows, key=lambda each: (_batch_kind(each), each.key, each.at))
    for (seconds, is_approximate), group in groupby(ordered, _batch_kind):
        members = list(group)
        at = min(each.start for each in members)
        for points in _split_by_size(members, at):
            series = tuple(_batch_series(key, each) for key, each in points.items())
            yield SeriesBatch(
                id="", at=at, for_s=seconds, approximate=is_approximate, series=series
            )


def _batch_kind(window: SeriesWindow) -> tuple[int, bool]:
    return window.seconds, bool(window.boot)


def _batch_series(key: SeriesKey, points: Iterable[tuple[int, float, float, float]]) -> BatchSeries:
    return BatchSeries(of=key.source, sensor=key.sensor, name=key.name, points=tuple(points))


def _split_by_size(windows: Iterable[SeriesWindow], at: int) -> Iterator[_Points]:
    points: _Points = {}
    size = BATCH_HEADER_MAX_BYTES
    for key, group in groupby(windows, lambda each: each.key):
        header_size = len(msgspec.json.encode(_batch_series(key, ()))) + 1
        size += header_size
        for window in group:
            point = (window.start - at, window.low, window.last, window.high)
            point_size = len(msgspec.json.encode(point)) + 1
            size += point_size
            if size > BATCH_MAX_BYTES:
                yield points
                points = {}
                size = BATCH_HEADER_MAX_BYTES + header_size + point_size
            points.setdefault(key, []).append(point)
    yield points
