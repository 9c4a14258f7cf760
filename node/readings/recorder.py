"""Validates readings from any source, and adds them to their windows."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from edge.telemetry.metric_units import is_counter
from edge.telemetry.series import SENSOR_NAME_MAX, SeriesKey, is_sensor_name
from edge.util.units import DAY, HOUR, MINUTE
from node.readings import schedule
from node.readings.schedule import SeriesBudget, SeriesUsage
from node.readings.store import ReadingStore
from node.readings.windows import FirstReading, SeriesWindow
from node.telemetry import custom_metrics

ONE_SECOND_WINDOWS_MAX = 50_000
"""While the time is unknown, so are the windows' edges, and readings are kept by the second.

After this many, flash wear matters more: an extreme may then appear one window late.
"""
POINT_SIZE_SMOOTHING = 0.05
ONE_OFF_KEPT_FOR = MINUTE
"""After this time, a new series can replace one that was seen only once."""
EVICTION_PERIOD = HOUR
"""The shortest time in which all series can be replaced.

Ever new names would otherwise use up the bandwidth budget and the hub's limit on series.
"""
ROOM_SEARCH_PAUSE = 1.0
"""A search for room visits every series, and one message can have thousands of new names."""
TOO_MANY_SERIES = "too many series: the device has reached its setting series_max"
TOO_MANY_BACKDATED = "too many backdated readings for the buffer or the bandwidth budget: try later"
TIME_HINT = "give seconds since 1970, less than 14 days ago and less than 10 minutes ahead"


class Reading(NamedTuple):
    """One value of a series. Without ``at``, it has the time of receipt."""

    key: SeriesKey
    value: float
    at: float | None = None
    sender: int = 0
    """The PID of the process that has posted it, or 0."""
    is_retained: bool = False
    """For the recorder's listeners: whether it is a retained message, whose age is unknown."""


class Recorder:
    """The entry point for the readings of the socket and of MQTT subscriptions."""

    def __init__(self, store: ReadingStore, budget: SeriesBudget) -> None:
        self.clock = store.clock
        self.series_max = store.series_max
        self.listeners: list[Callable[[Sequence[Reading]], None]] = []
        """Each is called with the accepted readings, whose ``at`` is by `clock`."""
        self.series_refused_at: float | None = None
        """The uptime when a reading was last refused because of the limit on series."""
        self.find_rule: Callable[[SeriesKey], str] = lambda _: ""
        """Returns the name of an alert rule for a series, or ""."""
        self.mark_crossings: Callable[[SeriesWindow], SeriesWindow] = lambda window: window
        """Is called with the window of each accepted reading, before that is stored."""
        self.refused_with_rule: dict[SeriesKey, float] = {}
        """The refused series that have a rule, with the uptime of their last refusal."""
        self._store = store
        self._budget = budget
        self._series: dict[SeriesKey, SeriesUsage] = {}
        self._one_second_windows = 0
        self._next_eviction_at = 0.0
        self._full_until = 0.0
        for window in store.buffer.values():
            self._track_series(window.key, window.last)
            self._track_window(window)
            self._series[window.key].is_recurring |= window.count > 1
        self.update_schedule()

    @property
    def sources(self) -> set[str]:
        return {key.source for key in self._series}

    def record(self, readings: Sequence[Reading], *, is_retained: bool = False) -> str:
        """Store all readings and return "", or store none and return the reason."""
        timed = []
        for reading in readings:
            if problem := _check_reading(reading):
                return problem
            timestamp = self.clock.timestamp(reading.at)
            if timestamp is None:
                return f"invalid time {reading.at}: {TIME_HINT}"
            timed.append((reading, *timestamp))
        if not all(self._has_room_at(at) for _, at, _ in timed):
            return TOO_MANY_BACKDATED
        if not self._admit_series(readings):
            self.series_refused_at = self.clock.sources.uptime()
            return TOO_MANY_SERIES
        added = [self.mark_crossings(self._to_window(*each)) for each in timed]
        if is_retained:
            added = [replace(each, is_retained=True) for each in added]
        self._charge_new_windows(added)
        self._store.add(added)
        for window in added:
            crossings = self._store.buffer[window.id].crossings or {}
            self._series[window.key].crossings = sum(map(len, crossings.values()))
        accepted = [
            Reading(window.key, window.last, window.at, reading.sender, is_retained)
            for reading, window in zip(readings, added, strict=True)
        ]
        for listener in self.listeners:
            listener(accepted)
        return ""

    def update_schedule(self) -> None:
        self._forget_series(silent_for=DAY)
        oldest = self.clock.sources.uptime() - HOUR
        refusals = self.refused_with_rule.items()
        self.refused_with_rule = {k: at for k, at in refusals if at > oldest and self.find_rule(k)}
        self._budget.update(self._series.values(), self.clock.sources.uptime())

    def _has_room_at(self, at: float) -> bool:
        """Only readings at arbitrary times can create windows faster than the schedule allows."""
        if abs(at - self.clock.now()) <= 2 * self._budget.schedule.window:
            return True
        has_room = len(self._store.buffer) < self._store.buffer_max // 4
        return has_room and self._budget.days_in_debt < 1

    def _admit_series(self, readings: Sequence[Reading]) -> bool:
        keys = {each.key for each in readings}
        has_new = not keys <= self._series.keys()
        with_rule = next(filter(self.find_rule, sorted(keys)), None)
        is_full = len(self._series) >= self.series_max
        if has_new and is_full and not with_rule and self.clock.sources.uptime() < self._full_until:
            return False
        if has_new and len(keys | self._series.keys()) > self.series_max:
            self._forget_series(silent_for=HOUR)
            self._evict_one_off_series(keys)
            if with_rule:
                self._evict_series_without_rule(keys)
            if len(keys | self._series.keys()) > self.series_max:
                if with_rule:
                    self._note_refusal(with_rule)
                elif len(keys) == 1:
                    self._full_until = self.clock.sources.uptime() + ROOM_SEARCH_PAUSE
                return False
        for reading in readings:
            self._track_series(reading.key, float(reading.value))
            self._series[reading.key].posted_with = with_rule
            self.refused_with_rule.pop(reading.key, None)
        if has_new:
            self.update_schedule()
        return True

    def _forget_series(self, silent_for: float) -> None:
        oldest = self.clock.sources.uptime() - max(silent_for, self._budget.schedule.every)
        self._series = {key: each for key, each in self._series.items() if each.used_at > oldest}

    def _evict_one_off_series(self, needed: set[SeriesKey]) -> None:
        uptime = self.clock.sources.uptime()
        excess = len(needed | self._series.keys()) - self.series_max
        oldest = uptime - ONE_OFF_KEPT_FOR
        evictable = [
            key
            for key, usage in self._series.items()
            if not usage.is_recurring and usage.used_at <= oldest and key not in needed
        ]
        if 0 < excess <= len(evictable) and uptime >= self._next_eviction_at:
            self._next_eviction_at = uptime + excess * EVICTION_PERIOD / self.series_max
            for key in evictable[:excess]:
                del self._series[key]

    def _evict_series_without_rule(self, needed: set[SeriesKey]) -> None:
        """Make room for the ``needed`` series by dropping series that have no alert rule.

        The newest go first, because they have the shortest history.
        """
        excess = len(needed | self._series.keys()) - self.series_max
        evictable = [
            key
            for key, usage in self._series.items()
            if key not in needed and not self.find_rule(usage.posted_with or key)
        ]
        if 0 < excess <= len(evictable):
            for key in evictable[-excess:]:
                del self._series[key]

    def _note_refusal(self, key: SeriesKey) -> None:
        if key in self.refused_with_rule or len(self.refused_with_rule) < self.series_max:
            self.refused_with_rule[key] = self.clock.sources.uptime()

    def _track_series(self, key: SeriesKey, value: float) -> None:
        uptime = self.clock.sources.uptime()
        size = schedule.point_size(key, value)
        if usage := self._series.get(key):
            usage.used_at = uptime
            usage.is_recurring |= uptime >= usage.created_at + 1
            size += usage.crossings * schedule.CROSSING_BYTES
            usage.point_bytes += (size - usage.point_bytes) * POINT_SIZE_SMOOTHING
        else:
            header = schedule.header_size(key)
            self._series[key] = SeriesUsage(
                header_bytes=header, point_bytes=size, created_at=uptime, used_at=uptime
            )

    def _track_window(self, window: SeriesWindow) -> None:
        usage = self._series[window.key]
        if not window.boot and window.end > usage.window.stop:
            usage.window = range(window.start, window.end)

    def _to_window(self, reading: Reading, at: float, boot: str) -> SeriesWindow:
        at = at * 1000 // 1 / 1000  # more digits would only enlarge the spool
        seconds = self._budget.schedule.window
        if not boot:
            seconds = schedule.window_length(at, self._series[reading.key].window, seconds)
        elif self._one_second_windows < ONE_SECOND_WINDOWS_MAX:
            seconds = 1
        value = float(reading.value)
        window = SeriesWindow(reading.key, at, seconds, value, value, value, boot=boot)
        if is_counter(reading.key.name):
            window = replace(window, first=FirstReading(at, value, self._store.utc_offset))
        self._track_window(window)
        return window

    def _charge_new_windows(self, added: Sequence[SeriesWindow]) -> None:
        for key, _, seconds, _ in {each.id for each in added if each.id not in self._store.buffer}:
            size = self._series[key].point_bytes
            if seconds == 1:
                self._one_second_windows += 1
                size /= self._budget.schedule.window
            self._budget.charge(size)


def _check_reading(reading: Reading) -> str:
    if not is_sensor_name(reading.key.sensor):
        name = reading.key.sensor[:SENSOR_NAME_MAX]
        return f"invalid sensor name {name!a}: use at most {SENSOR_NAME_MAX} printable characters"
    return custom_metrics.check_metric(reading.key.name, reading.value)
