"""Encodes a request of Prometheus remote write 1.0: Protobuf inside a Snappy block.

https://prometheus.io/docs/specs/prw/remote_write_spec/
"""

import struct
from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from edge import __version__
from edge.telemetry.series import SeriesKey
from hub.integrations import metrics

HEADERS = {
    "Content-Encoding": "snappy",
    "Content-Type": "application/x-protobuf",
    "User-Agent": f"tutti/{__version__}",
    "X-Prometheus-Remote-Write-Version": "0.1.0",
}
# Protobuf tags: a field's number and wire type.
TIME_SERIES = LABEL = LABEL_NAME = b"\x0a"
SAMPLE = LABEL_VALUE = b"\x12"
SAMPLE_VALUE = b"\x09"
SAMPLE_TIME = b"\x10"
VARINT_BASE = 0x80
SNAPPY_LITERAL = b"\xfc"
"""Starts uncompressed data. Its length minus one follows in four bytes."""


class QueuedPoint(NamedTuple):
    """A point to export, as one sample of each of `metrics.APP_METRICS`."""

    at_ms: int
    series: int
    key: SeriesKey
    values: tuple[float, ...]


def encode_request(points: Iterable[QueuedPoint]) -> bytes:
    """Return the body of a request. The points must be in order of time."""
    by_series = defaultdict(list)
    for point in points:
        by_series[point.key].append(point)
    data = b"".join(_encode_series(*each) for each in by_series.items())
    if not data:
        return _varint(0)
    return _varint(len(data)) + SNAPPY_LITERAL + struct.pack("<I", len(data) - 1) + data


def _encode_series(key: SeriesKey, points: list[QueuedPoint]) -> bytes:
    labels = b"".join(_label(*each) for each in sorted(metrics.series_labels(key).items()))
    times = [SAMPLE_TIME + _varint(each.at_ms) for each in points]
    encoded = b""
    for index, metric in enumerate(metrics.APP_METRICS):
        samples = b"".join(
            _field(SAMPLE, SAMPLE_VALUE + struct.pack("<d", point.values[index]) + time)
            for point, time in zip(points, times, strict=True)
        )
        encoded += _field(TIME_SERIES, _label("__name__", metric.name) + labels + samples)
    return encoded


def _label(name: str, value: str) -> bytes:
    return _field(LABEL, _field(LABEL_NAME, name.encode()) + _field(LABEL_VALUE, value.encode()))


def _field(tag: bytes, data: bytes) -> bytes:
    return tag + _varint(len(data)) + data


def _varint(number: int) -> bytes:
    rest, low = divmod(number, VARINT_BASE)
    return bytes((low | VARINT_BASE,)) + _varint(rest) if rest else bytes((low,))
