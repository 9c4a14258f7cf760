"""Fits application metrics into the bandwidth budget: send less often, then widen the windows.

Points are charged when they are recorded, so a backlog is already paid for and drains at once.
"""

import math
from collections.abc import Collection, Iterator
from typing import NamedTuple, Protocol

from msgspec import Struct

from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import BATCH_MAX_BYTES, SeriesKey
from edge.util.units import DAY, HOUR
from node.readings import windows
from node.telemetry.budget import MESSAGE_OVERHEAD_BYTES, BandwidthBudget

WINDOW_LENGTHS = (60, 120, 300, 600, 900, 1800, 3600, 7200, 10_800, 21_600, 43_200, 86_400)
SEND_INTERVALS = (*WINDOW_LENGTHS, 2 * 86_400, 4 * 86_400, 7 * 86_400)
WINDOWS_PER_MESSAGE_MAX = 24
BUDGET_SHARE = 0.75
FLAT_POSTS_BUDGET_SHARE = 0.5
"""Flat posts also go to the workloads' own topics, which need their part of the budget."""
SPEED_UP_MARGIN = 0.9
"""A faster schedule must fit into this part of the allowance, or two would alternate."""
EXCHANGE_BYTES = 2 * MESSAGE_OVERHEAD_BYTES + 220
"""A batch without series and its acknowledgement, with their topics."""
SERIES_SYNTAX_BYTES = 44
POINT_SYNTAX_BYTES = 11
MEAN_DIGITS = 19
CROSSING_BYTES = 14
TIMES_KEY_BYTES = 11
READING_TIMES_BYTES = 10
TYPICAL_HEADER_BYTES = 84
TYPICAL_POINT_BYTES = 26


class MetricsProfile(Protocol):
    """The part of `node.settings.UplinkProfile` that concerns metrics."""

    @property
    def telemetry_every(self) -> float: ...
    @property
    def series_every(self) -> float: ...
    @property
    def telemetry_budget(self) -> float: ...


class SendSchedule(NamedTuple):
    """The seconds in a window, and between two messages."""

    window: int
    every: int


class SeriesUsage(Struct, kw_only=True):
    """The size and the last use of an active series."""

    header_bytes: int
    point_bytes: float
    created_at: float
    used_at: float
    """Seconds since boot."""
    crossings: int = 0
    """How many crossings of limits its newest window has."""
    window: range = range(0)
    """The seconds of the newest window."""
    is_recurring: bool = False
    """Whether it has had another reading, at least a second after its first."""
    posted_with: SeriesKey | None = None
    """A series with an alert rule whose post would be refused without this series."""


class SeriesBudget:
    """Chooses the schedule, and reserves its traffic in the device's budget for all metrics."""

    def __init__(self, profile: MetricsProfile, shared: BandwidthBudget, uptime: float) -> None:
        longest = min(HOUR, profile.telemetry_every)
        window = max((e for e in WINDOW_LENGTHS if e <= longest), default=WINDOW_LENGTHS[0])
        every = max(window, int(min(profile.series_every, SEND_INTERVALS[-1])) // window * window)
        self.normal = SendSchedule(window, every)
        self.schedule = self.normal
        self.has_flat_posts = False
        self.has_series = False
        self.has_timed_rules = False
        """Whether a rule has ``for``. The hub then needs empty batches even before a reading."""
        self.needed = 0.0
        """The ``telemetry_budget`` that would give the active series the normal schedule."""
        self._total = profile.telemetry_budget
        self._shared = shared
        self._debt = 0.0
        self._daily = 0.0
        self._updated_at = uptime

    @property
    def allowance(self) -> float:
        """Return the most bytes a day that application metrics may use."""
        return self._total * self._share

    @property
    def _share(self) -> float:
        return FLAT_POSTS_BUDGET_SHARE if self.has_flat_posts else BUDGET_SHARE

    @property
    def days_in_debt(self) -> float:
        return self._debt / self.allowance

    def charge(self, size: float) -> None:
        self._debt += size

    def update(self, series: Collection[SeriesUsage], uptime: float) -> None:
        """Pay off charges for the time that has passed, and choose the schedule."""
        repaid = self._daily * (uptime - self._updated_at) / DAY
        self._debt = max(0.0, self._debt - repaid)
        self._updated_at = uptime
        self.has_series = bool(series) or self.has_timed_rules
        active = [each for each in series if uptime - each.used_at < self._active_for(each)]
        headers = sum(each.header_bytes for each in active)
        points = sum(each.point_bytes for each in active)
        self.needed = self._needed_budget(headers, points)
        for schedule in self._schedules():
            size = self._upload_size(headers, points, schedule)
            daily = size * DAY / schedule.every
            if daily <= self.allowance * (SPEED_UP_MARGIN if schedule < self.schedule else 1.0):
                break
        self.schedule = schedule
        # Retries, alerts and backdated readings come on top of the schedule.
        extra = max(0.0, self._debt - size)
        self._daily = min(self.allowance, daily + extra * DAY / HOUR)

    def missing_budget(self, count: int) -> float:
        """Return the ``telemetry_budget`` that ``count`` typical series need, in bytes per day.

        Return 0 if the configured budget is already enough.
        """
        needed = self._needed_budget(count * TYPICAL_HEADER_BYTES, count * TYPICAL_POINT_BYTES)
        return needed if needed > self._total else 0.0

    def _needed_budget(self, headers: float, points: float) -> float:
        """Return the ``telemetry_budget``, in bytes per day, that the normal upload schedule needs.

        ``headers`` is the bytes of series headers in one upload, and ``points`` the bytes of data
        in one aggregation window. The result is rounded up to one significant digit, so that small
        changes cause no status report.
        """
        daily = self._upload_size(headers, points, self.normal) * DAY / self.normal.every
        needed = max(1.0, daily / self._share / SPEED_UP_MARGIN)
        step = 10.0 ** math.floor(math.log10(needed))
        return math.ceil(needed / step) * step

    def _upload_size(self, headers: float, points: float, schedule: SendSchedule) -> float:
        size = headers + points * schedule.every / schedule.window
        return size + EXCHANGE_BYTES * max(self.has_series, -(-size // BATCH_MAX_BYTES))

    def reserve(self) -> None:
        self._shared.reserved = self._daily

    def _active_for(self, usage: SeriesUsage) -> float:
        """Return for how many seconds after its last reading a series affects the schedule."""
        if usage.is_recurring:
            return max(HOUR, 2 * self.schedule.every)
        # Zero on a LAN. A slow uplink cannot afford to start many series with narrow windows.
        return self.normal.every - self.normal.window

    def _schedules(self) -> Iterator[SendSchedule]:
        yield self.normal
        for window in WINDOW_LENGTHS[WINDOW_LENGTHS.index(self.normal.window) :]:
            longest = window * WINDOWS_PER_MESSAGE_MAX
            for every in SEND_INTERVALS:
                if self.normal.every <= every <= longest and every % window == 0:
                    yield SendSchedule(window, every)


def header_size(key: SeriesKey) -> int:
    return SERIES_SYNTAX_BYTES + len("".join(key).encode()) + TIMES_KEY_BYTES * is_counter(key.name)


def point_size(key: SeriesKey, value: float) -> int:
    digits = len(repr(value))
    last = MEAN_DIGITS if windows.aggregation_of(key) == "mean" else digits
    return POINT_SYNTAX_BYTES + 2 * digits + last + READING_TIMES_BYTES * is_counter(key.name)


def window_length(at: float, newest: range, wanted: int) -> int:
    """Return the length nearest to ``wanted`` whose window does not overlap the newest one."""
    if int(at) in newest:
        return len(newest)
    fitting = (e for e in WINDOW_LENGTHS if e <= wanted and at // e * e >= newest.stop)
    return max(fitting, default=wanted)
