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
from edge.telemetry.excursions import (
    Excursion,
    ExcursionTracker,
    format_series,
    matching_limits,
    matching_rules,
)
from edge.telemetry.series import SERIES_PER_DEVICE_MAX, SeriesKey, SeriesPoint
from edge.units import MINUTE
from node.readings import windows
from node.readings.pipeline import ReadingPipeline
from node.readings.recorder import Reading
from node.readings.windows import SeriesWindow, WindowId

WATCHED_SERIES_MAX = 2 * SERIES_PER_DEVICE_MAX
"""Silence ends no excursion, so sensors with ever new names would otherwise fill the memory."""
SENT_CROSSINGS_MAX = 3
"""In one window of a series."""


class _WatchedSeries(Struct):
    trackers: dict[str, ExcursionTracker] = {}
    """By the name of their limit. They have the windows that end by ``closed_until``."""
    closed_until: float = 0.0
    open_windows: dict[WindowId, SeriesWindow] = {}
    latest: dict[str, Excursion] = {}
    """The newest excursion of each limit, counting the open windows too."""
    is_send_due: bool = False
    """Whether an open window has changed an alert, so that the hub needs it once it closes."""
    crossed: frozenset[str] = frozenset()
    """The limits that the newest reading is beyond."""
    crossings: int = 0
    """How often that has changed since a window last closed."""

    def apply_rules(self, workload: Workload | None, key: SeriesKey) -> None:
        before = self.trackers
        self.trackers = {}
        for limit in matching_limits(workload, key) if workload else ():
            self.trackers[limit.name] = before.get(limit.name) or ExcursionTracker(limit)
            self.trackers[limit.name].set_limit(limit)

    def close_windows(self, until: float) -> None:
        for window in sorted(self.open_windows.values(), key=lambda each: each.at):
            if window.end <= until:
                del self.open_windows[window.id]
                for tracker in self.trackers.values():
                    _add_window(tracker, window)
        self.closed_until = max(self.closed_until, until)
        self.crossings = 0
        for tracker in self.trackers.values():
            tracker.advance(until)
            del tracker.excursions[:-1]

    def find_latest(self) -> dict[str, Excursion]:
        latest = {}
        for name, tracker in self.trackers.items():
            preview = replace(tracker, excursions=list(tracker.excursions))
            for window in sorted(self.open_windows.values(), key=lambda each: each.at):
                _add_window(preview, window)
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
        self._workloads: Mapping[str, Workload] = {}
        self._series: dict[SeriesKey, _WatchedSeries] = {}
        self._booted_at = 0.0
        pipeline.recorder.listeners.append(self._add_readings)

    def update(self, workloads: Mapping[str, Workload]) -> None:
        """Close windows, and apply the rules of the workloads, which are keyed by source."""
        self._reset_after_clock_step()
        has_new_rules = workloads != self._workloads
        self._workloads = workloads
        if has_new_rules:  # a full device looks up all its series for each refused reading
            self._pipeline.recorder.find_rule = lru_cache(WATCHED_SERIES_MAX)(self._find_rule)
        until = self._pipeline.sender.closed_until()
        for key, series in self._series.items():
            if until > series.closed_until:
                series.close_windows(until)
                if series.is_send_due:
                    series.is_send_due = False
                    self._pipeline.sender.send_now(key)
            elif not has_new_rules:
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

    def _find_rule(self, key: SeriesKey) -> str:
        workload = self._workloads.get(key.source)
        return next((name for name, _ in matching_rules(workload, key)), "") if workload else ""

    def _add_readings(self, readings: Sequence[Reading]) -> None:
        self._reset_after_clock_step()
        now = self._pipeline.recorder.clock.now()
        seconds = self._pipeline.budget.schedule.window
        for key, value, at in readings:
            if key.source not in self._workloads:
                continue
            series = self._find_series(key)
            window = SeriesWindow(key, min(at or now, now), seconds, value, value, value)
            if series.trackers and window.end > series.closed_until:
                windows.merge_into(series.open_windows, [window])
                self._track_crossings(key, series, value)
                self._report_changes(key, series)

    def _track_crossings(self, key: SeriesKey, series: _WatchedSeries, value: float) -> None:
        """A door reports only once that it is open, and the device may fail before ``for`` ends."""
        limits = (each.limit for each in series.trackers.values())
        crossed = frozenset(each.name for each in limits if each.is_crossed_by(value))
        if crossed != series.crossed:
            series.crossed = crossed
            series.crossings += 1
            self._pipeline.record_crossing(key, may_send=series.crossings <= SENT_CROSSINGS_MAX)

    def _find_series(self, key: SeriesKey) -> _WatchedSeries:
        """Return a series, and make it the last to be evicted."""
        series = self._series.pop(key, None)
        if series is None:
            series = _WatchedSeries(closed_until=self._pipeline.sender.closed_until())
            series.apply_rules(self._workloads[key.source], key)
        self._series[key] = series
        if len(self._series) > WATCHED_SERIES_MAX:
            del self._series[next(iter(self._series))]
        return series

    def _report_changes(self, key: SeriesKey, series: _WatchedSeries) -> None:
        """Emit and send each new excursion. Its changes are sent at most twice in a window."""
        before = series.latest
        series.latest = series.find_latest()
        for name, new in series.latest.items():
            old = before.get(name)
            if old is None or old.began_at != new.began_at:
                limit = new.limit
                text = f"{format_series(key)} is {limit.side} {limit.value:g} (rule {limit.rule})"
                self.emit_event("metric-limit", key.source, text)
            elif series.is_send_due or bool(old.ended_at) == bool(new.ended_at):
                continue
            self._pipeline.sender.send_now(key)
            series.is_send_due = True

    def _reset_after_clock_step(self) -> None:
        """A step would otherwise count towards ``for``, or make new readings look backdated."""
        clock = self._pipeline.recorder.clock
        booted_at = clock.now() - clock.sources.uptime()
        if abs(booted_at - self._booted_at) > MINUTE:
            self._series.clear()
        self._booted_at = booted_at


def _add_window(tracker: ExcursionTracker, window: SeriesWindow) -> None:
    tracker.add(SeriesPoint(window.start, window.seconds, window.low, window.last, window.high))
    if tracker.excursions:  # a local alert ends as soon as its excursion does
        tracker.resolved_at = tracker.excursions[-1].ended_at
