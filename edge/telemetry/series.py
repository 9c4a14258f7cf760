"""Application metrics as time series, and the two MQTT messages that carry them to the hub.

A device keeps each `SeriesBatch` until a `StoredBatches` message names it. The hub sends that
after its commit. A batch may therefore arrive twice, and storing it again changes nothing.
"""

import re
import zlib
from typing import Annotated, NamedTuple
lazy import unicodedata

from msgspec import Meta, Struct

from edge.util.text_utils import REPLACEMENT_CHARACTER, is_printable
from edge.util.units import DAY, MINUTE

DEFAULT_SERIES_MAX = 128
HIGHEST_SERIES_MAX = 1024
"""The range of the device setting ``series_max``."""
SENSOR_NAME_MAX = 64
PADDED_NAME_MAX = 256
"""The longest fixed-width field whose padding is recognised in a shortened name."""
BATCH_MAX_BYTES = 16 * 1024
READING_AGE_MAX = 14 * DAY
READING_LEAD_MAX = 10 * MINUTE
"""How far a reading's time may be in the future."""
STALE_WINDOWS_MIN = 3
"""A value stays current for at least this many windows, whatever ``stale_after`` says."""
BOUNDARY_TOLERANCE = MINUTE
"""A counter's reading this close to the start of an hour or day is the reading at that start."""
_SHORTENED_NAME = re.compile(r"(.+)~([0-9a-f]{8})~(.*)")

BatchId = Annotated[str, Meta(max_length=32)]


class SeriesKey(NamedTuple):
    """The identity of a series."""

    source: str
    """The replica ID, such as ``cold/mqtt~north``, so that a series continues after a failover.

    Several numbered replicas on a device share a socket, and use ``deployment/workload@device``.
    """
    sensor: str
    """Empty if the reading named no sensor."""
    name: str
    """The metric's name, without the ``app_`` prefix."""

    def normalised(self) -> SeriesKey:
        return self._replace(sensor=normalise_sensor_name(self.sensor))


class SeriesPoint(NamedTuple):
    """The readings of one series in one window."""

    at: int
    """The start of the window, in seconds since the epoch; a multiple of `seconds`."""
    seconds: int
    low: float
    last: float
    high: float
    is_approximate: bool = False
    """Whether the time is an estimate, because the device never learnt the time in that boot."""


class ReadingTimes(Struct, frozen=True, array_like=True, omit_defaults=True, gc=False):
    """When a counter was read, in seconds after the start of a window."""

    last: int
    first: int | None = None
    """The window's first reading, or the one at local midnight; null if that is the last one."""
    first_value: float | None = None
    """That reading's value; null if it is the window's minimum."""


class BatchSeries(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The points of one series in a batch."""

    of: str
    sensor: str = ""
    name: str
    points: tuple[tuple[int, float, float, float], ...]
    """Seconds after the batch's ``at``, then the minimum, the last value and the maximum."""
    times: tuple[ReadingTimes, ...] = ()
    """For a counter, one for each point."""
    retained: tuple[int, ...] = ()
    """The offsets of the points that come only from retained MQTT messages.

    They do not show that the sensor is alive.
    """
    crossings: dict[Annotated[str, Meta(max_length=32)], list[tuple[float, bool]]] = {}
    """A limit such as ``>0.5`` → the offset of each crossing, and whether it went beyond."""

    @property
    def key(self) -> SeriesKey:
        return SeriesKey(self.of, self.sensor, self.name)


class SeriesBatch(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Points from one device. A batch without series only asks for an answer."""

    id: BatchId
    at: int = 0
    """The time from which the points count. In an empty probe, the device's time if it is known."""
    for_s: int = 0
    """The length of each window in seconds."""
    every_s: int = 0
    """Seconds between the device's batches, if that is longer than a window."""
    approximate: bool = False
    backlog: bool = False
    """Whether the device has more points that the hub has not stored."""
    until: int = 0
    """If set, the hub now has all of the device's windows that end by this time."""
    series_max: int = DEFAULT_SERIES_MAX
    """The device's limit on series, to which the hub scales its own limits."""
    series: tuple[BatchSeries, ...] = ()

    @property
    def allowed_series(self) -> int:
        return min(max(self.series_max, DEFAULT_SERIES_MAX), HIGHEST_SERIES_MAX)

    @property
    def interval(self) -> int:
        """Return the seconds until the device's next batch, or 0 if unknown."""
        return min(max(self.every_s, self.for_s, 0), int(READING_AGE_MAX))


class StoredBatches(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The hub's answer: the batches that the device may delete, and the hub's time."""

    ids: tuple[BatchId, ...]
    now: float
    utc_offset: int = 0
    """Seconds by which the site's time zone is ahead of UTC, so that the device knows midnight."""


class SkippedTopic(Struct, frozen=True):
    """An MQTT topic whose messages have given ``collect`` no reading."""

    source: str
    topic: str
    reason: str


def is_sensor_name(name: str) -> bool:
    """Return whether a text may name a sensor."""
    return len(name) <= SENSOR_NAME_MAX and (name.isprintable() or all(map(is_printable, name)))


def normalise_sensor_name(name: str) -> str:
    """Return a sensor name in Unicode NFC, without spaces and NULs around its path segments.

    Devices send their names without this normalisation. An earlier release may have stored a series
    under the raw name, and the hub needs that name to find it.
    """
    parts = (part.strip("\0").strip().strip("\0") for part in _restore_padding(name).split("/"))
    trimmed = "/".join(parts)
    if not trimmed.isascii():
        trimmed = unicodedata.normalize("NFC", trimmed)
    return trimmed if trimmed and is_sensor_name(trimmed) else name


def _restore_padding(name: str) -> str:
    """Recover the original of a sensor name that `collect_payloads.to_sensor_name` has rewritten.

    This works only if the rewrite just replaced NULs or removed trailing padding; the checksum in
    the name confirms the result. Any other name is returned unchanged.
    """
    match = _SHORTENED_NAME.fullmatch(name)
    if match is None:
        return name
    text = (match[1] + match[3]).replace(REPLACEMENT_CHARACTER, "\0")
    longest = PADDED_NAME_MAX if text.endswith(("\0", " ")) else len(text)
    candidates = (text.ljust(length, text[-1]) for length in range(len(text), longest + 1))
    return next((e for e in candidates if f"{zlib.crc32(e.encode()):08x}" == match[2]), name)


def hold_time(stale_after: float, window: float) -> float:
    """Return for how many seconds a value stays current."""
    return max(stale_after, STALE_WINDOWS_MIN * window)
