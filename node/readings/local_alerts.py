"""Checks limits on the device, so that workloads can react offline and the hub learns early.

The windows and rules are those of the hub. The state is in memory, so a restart or a failover
starts each ``for`` again. Only the hub checks backdated readings and ``missing_for``, and notifies.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import lru_cache

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from edge.model import Workload
from edge.telemetry.crossings import Crossings
from edge.telemetry.excursions import (
    Excursion,
    ExcursionTracker,
    format_series,
    matching_limits,
    matching_rules,
)
from edge.telemetry.series import SeriesKey, SeriesPoint
from edge.util.units import MINUTE
from node.readings import windows
from node.readings.pipeline import ReadingPipeline
from node.readings.recorder import Reading
from node.readings.windows import SeriesWindow, WindowId

WATCHED_SERIES_FACTOR = 2
"""Silence ends no excursion, so sensors with ever new names would otherwise fill the memory."""
URGENT_CROSSINGS_MAX = 6
FLAPPING_PAUSE = 5 * MINUTE
"""A series with more crossings and no such pause must not use up the others' writes and traffic."""


class _WatchedSeries(Struct):
    trackers: dict[str, ExcursionTracker] = {}
    """By the name of their limit. They have the windows that end by ``closed_until``."""
    closed_until: float = 0.0
    open_windows: dict[WindowId, SeriesWindow] = {}
    latest: dict[str, Excursion] = {}
    """The newest excursion of each limit, counting the open windows too."""
    changed_at: float = 0.0
    """When an alert changed, or 0. The hub needs the window of that time once it closes."""
    read_at: float = 0.0
    is_beyond: dict[str, bool] = {}
    """For the newest reading, by the condition of each limit."""
    crossed_at: float = 0.0
    crossings: int = 0
    """The number since the last `FLAPPING_PAUSE`."""
    has_urgent_crossing: bool = False

    def find_crossings(self, value: float, at: float, stale_after: float) -> Crossings:
        """Apply a reading taken at time ``at``, and return the alert limits that it has crossed.

        Crossings in both directions count. The first reading counts as crossing every limit,
        because the hub may still have an outdated state for the series. After more than
        ``stale_after`` seconds without a reading, a limit that is still exceeded is returned again.
        """
        if at < self.read_at:
            return {}
        before = self.is_beyond
        limits = (each.limit for each in self.trackers.values())
        self.is_beyond = {each.condition: each.is_crossed_by(value) for each in limits}
        if any(state != before.get(name, False) for name, state in self.is_beyond.items()):
            self.crossings = 1 if at - self.crossed_at >= FLAPPING_PAUSE else self.crossings + 1
            self.crossed_at = at
            self.has_urgent_crossing |= self.crossings <= URGENT_CROSSINGS_MAX
        is_stale = at - self.read_at > stale_after
        self.read_at = at
        return {
            condition: [(at, is_beyond)]
            for condition, is_beyond in self.is_beyond.items()
            if is_beyond != before.get(condition) or (is_beyond and is_stale)
        }

    def apply_rules(self, workload: Workload | None, key: SeriesKey) -> None:
        before = self.trackers
        self.trackers = {}
        for limit in matching_limits(workload, key) if workload else ():
            self.trackers[limit.name] = before.get(limit.name) or ExcursionTracker(limit)
            self.trackers[limit.name].set_limit(limit)
        if not self.trackers:  # another device may record the next readings
            self.is_beyond = {}

    def close_windows(self, until: float) -> None:
        for window in sorted(self.open_windows.values(), key=lambda each: each.at):
            if window.end <= until:
                del self.open_windows[window.id]
                for tracker in self.trackers.values():
                    _add_window(tracker, window)
        self.closed_until = max(self.closed_until, until)
        for tracker in self.trackers.values():
            tracker.advance(until)
            del tracker.excursions[:-1]

    def find_latest(self, now: float) -> dict[str, Excursion]:
        latest = {}
        for name, tracker in self.trackers.items():
            preview = replace(tracker, excursions=list(tracker.excursions))
            for window in sorted(self.open_windows.values(), key=lambda each: each.at):
                _add_window(preview, window)
            preview.advance(now)
            if preview.excursions:
                latest[name] = preview.excursions[-1]
        return latest


class LocalAlerts:
    """Listens to the recorder. Its owner calls `update` every few seconds."""

    def __init__(
        self, pipeline: ReadingPipeline, emit_event: Callable[[str, str, str], object]
    ) -> None:
        self._pipeline = pipeline
        self.emit_event = emit_event
        self.on_fire: Callable[[SeriesKey, Excursion], None] = lambda *_: None
        """Is called each time that a rule begins to fire, also if that emits no event."""
        self._workloads: Mapping[str, Workload] = {}
        self._series: dict[SeriesKey, _WatchedSeries] = {}
        self._watched_max = WATCHED_SERIES_FACTOR * pipeline.recorder.series_max
        self._booted_at = 0.0
        pipeline.recorder.mark_crossings = self._add_reading
        pipeline.recorder.listeners.append(self._report_readings)

    def update(self, workloads: Mapping[str, Workload]) -> None:
        """Close windows, and apply the rules of the workloads, which are keyed by source."""
        self._reset_after_clock_step()
        has_new_rules = workloads != self._workloads
        self._workloads = workloads
        if has_new_rules:  # a full device looks up all its series for each refused reading
            self._pipeline.recorder.find_rule = lru_cache(self._watched_max)(self._find_rule)
            rules = (rule for each in workloads.values() for rule in each.alerts.values())
            self._pipeline.budget.has_timed_rules = any(rule.duration for rule in rules)
        until = self._pipeline.sender.closed_until()
        for key, series in self._series.items():
            if until > series.closed_until:
                series.close_windows(until)
                if 0 < series.changed_at <= until:
                    series.changed_at = 0.0
                    self._pipeline.sender.send_now(key)
            elif not (has_new_rules or any(series.is_beyond.values())):
                continue
            series.apply_rules(workloads.get(key.source), key)
            self._report_changes(key, series)

    def encode_active(self, source: str) -> bytes:
        """Return the body of ``GET /alerts``."""
        alerts = [
            {
                "rule": each.limit.rule,
                "sensor": key.sensor,
                "metric": key.name,
                "state": each.limit.side,
                "limit": each.limit.value,
                "peak": each.peak,
                "since": each.alert_began_at,
            }
            for key in sorted(self._series)
            for each in self._series[key].latest.values()
            if key.source == source and not each.ended_at
        ]
        return msgspec.json.encode(alerts)

    def find_firing_rules(self, source: str, read_since: float) -> set[str]:
        """Return the names of the alert rules that are firing for one replica's readings.

        ``source`` identifies the replica. Series without a reading since ``read_since`` are
        ignored.
        """
        return {
            each.limit.rule
            for key, series in self._series.items()
            if key.source == source and series.read_at >= read_since
            for each in series.latest.values()
            if not each.ended_at
        }

    def _find_rule(self, key: SeriesKey) -> str:
        workload = self._workloads.get(key.source)
        return next((name for name, _ in matching_rules(workload, key)), "") if workload else ""

    def _add_reading(self, reading: SeriesWindow) -> SeriesWindow:
        """Check one reading against the alert limits; return it with the limits that it crossed."""
        workload = self._workloads.get(reading.key.source)
        if workload is None:
            return reading
        self._reset_after_clock_step()
        series = self._find_series(reading.key)
        if crossings := series.find_crossings(reading.last, reading.at, workload.stale_after):
            reading = replace(reading, crossings=crossings)
        at = min(reading.at, self._pipeline.recorder.clock.now())
        window = replace(reading, at=at, seconds=self._pipeline.budget.schedule.window, boot="")
        if series.trackers and window.end > series.closed_until:
            windows.merge_into(series.open_windows, [window])
        return reading

    def _report_readings(self, readings: Sequence[Reading]) -> None:
        """Report the alerts that these readings have changed, and save limit crossings to disk.

        A door sensor, for example, reports only once that it is open. That reading must survive if
        the device fails before the rule's ``for`` duration has passed. A series that keeps crossing
        its limit is saved only for the first few crossings.
        """
        for key in sorted({each.key for each in readings} & self._series.keys()):
            series = self._series[key]
            if series.has_urgent_crossing and series.open_windows:
                self._pipeline.record_crossing(key)
            series.has_urgent_crossing = False
            self._report_changes(key, series)

    def _find_series(self, key: SeriesKey) -> _WatchedSeries:
        """Return a series, and make it the last to be evicted."""
        series = self._series.pop(key, None)
        if series is None:
            series = _WatchedSeries(closed_until=self._pipeline.sender.closed_until())
            series.apply_rules(self._workloads[key.source], key)
        self._series[key] = series
        if len(self._series) > self._watched_max:
            del self._series[next(iter(self._series))]
        return series

    def _report_changes(self, key: SeriesKey, series: _WatchedSeries) -> None:
        """Emit and send each new excursion. Its changes are sent at most twice in a window."""
        before = series.latest
        now = self._pipeline.recorder.clock.now()
        series.latest = series.find_latest(now)
        for name, new in series.latest.items():
            old = before.get(name)
            if not new.ended_at and (old is None or old.ended_at):
                self.on_fire(key, new)
            if old is None or old.began_at != new.began_at:
                limit = new.limit
                text = f"{format_series(key)} is {limit.side} {limit.value:g} (rule {limit.rule})"
                self.emit_event("metric-limit", key.source, text)
                if series.crossings > URGENT_CROSSINGS_MAX:
                    self._pipeline.store.protect(key)
            elif series.changed_at or bool(old.ended_at) == bool(new.ended_at):
                continue
            self._pipeline.sender.send_now(key)
            series.changed_at = now

    def _reset_after_clock_step(self) -> None:
        """A step would otherwise count towards ``for``, or make new readings look backdated."""
        clock = self._pipeline.recorder.clock
        booted_at = clock.now() - clock.sources.uptime()
        if abs(booted_at - self._booted_at) > MINUTE:
            self._series.clear()
        self._booted_at = booted_at


def _add_window(tracker: ExcursionTracker, window: SeriesWindow) -> None:
    point = SeriesPoint(window.start, window.seconds, window.low, window.last, window.high)
    tracker.add(point, window.crossings)
    if tracker.excursions:  # a local alert ends as soon as its excursion does
        tracker.resolved_at = tracker.excursions[-1].ended_at
