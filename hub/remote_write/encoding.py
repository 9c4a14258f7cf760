"""Encodes a request of Prometheus remote write 1.0: Protobuf inside a Snappy block.

https://prometheus.io/docs/specs/prw/remote_write_spec/
"""

import struct
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from edge import __version__
from edge.telemetry.series import SeriesKey
from hub.integrations import metrics

USER_AGENT = {"User-Agent": f"tutti/{__version__}"}
HEADERS = {
    "Content-Encoding": "snappy",
    "Content-Type": "application/x-protobuf",
    "X-Prometheus-Remote-Write-Version": "0.1.0",
}
# Protobuf tags: a field's number and wire type.
TIME_SERIES = LABEL = LABEL_NAME = b"\x0a"
SAMPLE = LABEL_VALUE = b"\x12"
SAMPLE_VALUE = b"\x09"
SAMPLE_TIME = b"\x10"
VARINT_BASE = 0x80
SNAPPY_COPY = 0b10
SNAPPY_LENGTH_MAX = 60
"""The longest literal or copy whose length fits into its tag."""
SNAPPY_OFFSET_MAX = 0xFFFF


class QueuedPoint(NamedTuple):
    """A point to export, as one sample of each of `metrics.APP_METRICS` and `metrics.APP_INFO`."""

    at_ms: int
    series: int
    key: SeriesKey
    values: tuple[float, ...]
    site: str
    last_ms: int
    """The last millisecond of its window."""


def encode_request(points: Iterable[QueuedPoint]) -> bytes:
    """Return the body of a request. The points must be in order of time."""
    by_series = defaultdict(list)
    for point in points:
        by_series[point.key].append(point)
    return _compress([field for each in by_series.values() for field in _encode_points(each)])


def _encode_points(points: Sequence[QueuedPoint]) -> Iterator[bytes]:
    first = points[0]
    labels = _encode_labels(metrics.series_labels(first.key))
    times = [SAMPLE_TIME + _varint(each.at_ms) for each in points]
    for index, metric in enumerate(metrics.APP_METRICS):
        yield from _encode_series(metric.name, labels, times, [e.values[index] for e in points])
    labels = _encode_labels(metrics.series_labels(first.key, first.site))
    yield from _encode_series(metrics.APP_INFO.name, labels, times, [1] * len(points))


def _encode_series(
    name: str, labels: Iterable[bytes], times: Iterable[bytes], values: Iterable[float]
) -> list[bytes]:
    fields = [_label("__name__", name), *labels]
    for time, value in zip(times, values, strict=True):
        fields.append(_field(SAMPLE, SAMPLE_VALUE + struct.pack("<d", value) + time))
    return [TIME_SERIES + _varint(sum(map(len, fields))), *fields]


def _compress(fields: Sequence[bytes]) -> bytes:
    """Compress Protobuf fields into a Snappy block; a repeated field takes three bytes."""
    block = bytearray(_varint(sum(map(len, fields))))
    seen_at: dict[bytes, int] = {}
    position = 0
    for field in fields:
        for start in range(0, len(field), SNAPPY_LENGTH_MAX):
            chunk = field[start : start + SNAPPY_LENGTH_MAX]
            tag = (len(chunk) - 1) << 2
            offset = position - seen_at.get(chunk, position)
            if 0 < offset <= SNAPPY_OFFSET_MAX:
                block += struct.pack("<BH", tag | SNAPPY_COPY, offset)
            else:
                block += bytes((tag,)) + chunk
            seen_at[chunk] = position
            position += len(chunk)
    return bytes(block)


def _encode_labels(labels: Mapping[str, str]) -> list[bytes]:
    return [_label(*each) for each in sorted(labels.items())]


def _label(name: str, value: str) -> bytes:
    return _field(LABEL, _field(LABEL_NAME, name.encode()) + _field(LABEL_VALUE, value.encode()))


def _field(tag: bytes, data: bytes) -> bytes:
    return tag + _varint(len(data)) + data


def _varint(number: int) -> bytes:
    rest, low = divmod(number, VARINT_BASE)
    return bytes((low | VARINT_BASE,)) + _varint(rest) if rest else bytes((low,))
