"""Aggregates the readings of a series in aligned time windows."""

from collections.abc import Iterable
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from edge.telemetry import crossings, keys
from edge.telemetry.crossings import Crossings
from edge.telemetry.series import BOUNDARY_TOLERANCE, SeriesKey
from edge.util.units import DAY

WindowId = tuple[SeriesKey, int, int, str]


class FirstReading(NamedTuple):
    """The reading that a counter's window keeps besides its last one, for exact totals."""

    at: float
    value: float
    utc_offset: int

    @property
    def rank(self) -> float:
        """Return a number that is lowest for a window's reading at local midnight, or its first."""
        time_of_day = (self.at + self.utc_offset) % DAY
        return DAY - time_of_day if time_of_day >= DAY - BOUNDARY_TOLERANCE else time_of_day


class SeriesWindow(Struct, frozen=True, array_like=True, gc=False):
    """The readings of one series in one window. The order of the fields is a stored format."""

    key: SeriesKey
    at: float
    """The time of the newest reading."""
    seconds: int
    low: float
    last: float
    high: float
    count: int = 1
    boot: str = ""
    """The name of the boot, if the time is an estimate."""
    is_retained: bool = False
    """Whether all its readings come from retained MQTT messages."""
    crossings: Crossings | None = None
    first: FirstReading | None = None

    @property
    def start(self) -> int:
        return int(self.at // self.seconds) * self.seconds

    @property
    def end(self) -> int:
        return self.start + self.seconds

    @property
    def id(self) -> WindowId:
        return self.key, self.start, self.seconds, self.boot


def aggregation_of(key: SeriesKey) -> keys.Aggregation:
    return keys.aggregation_of(keys.CUSTOM_METRIC_PREFIX + key.name)


def merge_into(windows: dict[WindowId, SeriesWindow], added: Iterable[SeriesWindow]) -> None:
    for window in added:
        window_id = window.id
        before = windows.get(window_id)
        windows[window_id] = window if before is None else _merge(before, window)


def correct_time(window: SeriesWindow, correction: float | None, seconds: int) -> SeriesWindow:
    """Move readings with an estimated time into a window of at least ``seconds``."""
    if not window.boot:
        return window
    seconds = max(seconds, window.seconds)
    if correction is None:
        return replace(window, seconds=seconds)
    if window.crossings:
        window = replace(window, crossings=crossings.shift(window.crossings, correction))
    if first := window.first:
        window = replace(window, first=first._replace(at=first.at + correction))
    return replace(window, seconds=seconds, at=window.at + correction, boot="")


def _merge(first: SeriesWindow, second: SeriesWindow) -> SeriesWindow:
    newer = second if second.at >= first.at else first
    count = first.count + second.count
    last = newer.last
    low = min(first.low, second.low)
    high = max(first.high, second.high)
    if aggregation_of(first.key) == "mean":
        mean = (first.last * first.count + second.last * second.count) / count
        last = min(high, max(low, mean))  # rounding must not put it beyond the extremes
    is_retained = first.is_retained and second.is_retained
    if first.crossings or second.crossings:
        merged = crossings.merge(first.crossings or {}, second.crossings or {})
        newer = replace(newer, crossings=merged)
    if candidates := [each.first for each in (first, second) if each.first]:
        newer = replace(newer, first=min(candidates, key=lambda each: each.rank))
    return replace(newer, low=low, last=last, high=high, count=count, is_retained=is_retained)
