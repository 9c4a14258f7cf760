"""Follows the excursions of one series whose points may arrive out of order.

Points that arrive in order are evaluated at once, without reading the history. Others only mark a
range, which is replayed from the history when the devices have delivered their backlogs.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from edge.telemetry.crossings import Crossings
from edge.telemetry.excursions import REPEAT_INTERVAL, Excursion, ExcursionTracker, MetricLimit
from edge.telemetry.series import SeriesPoint, hold_time
from edge.util.units import HOUR, MINUTE
from hub.readings.alert_rules import LimitPeriods
from hub.readings.records import SeriesChange, StoredSeries

BACKLOG_TIMEOUT = HOUR
"""Seconds to wait for a device that falls silent in the middle of its backlog."""
FORMER_OWNER_TIMEOUT = 5 * MINUTE
"""Seconds to wait for the device that recorded a series before a failover; it may be dead."""
BACKLOG_PAUSE_MAX = 2 * MINUTE
"""A longer pause in a backlog may be another outage."""
DELIVERY_TIME = 2 * MINUTE
"""Seconds to close, send and commit a window."""
CATCH_UP_TIME = 15 * MINUTE
"""Seconds for a device to notice that the hub is back, or to continue its backlog."""


class DeviceUpload(Struct, frozen=True):
    """The last batch of a device."""

    received_at: float = 0.0
    has_backlog: bool = False
    complete_until: float = 0.0
    """The batch's ``until``: the hub has all windows that end by then."""
    send_every: int = 0

    def delivered_by(self, due_at: float, send_every: float, receiving_since: float) -> float:
        """Return the time by which this device's readings from before ``due_at`` should arrive.

        ``send_every`` is its upload interval in seconds. It gets extra time if it has a backlog, or
        has sent nothing since the hub began to receive messages (``receiving_since``).
        """
        if self.has_backlog:
            due_at = max(due_at, self.received_at + CATCH_UP_TIME)
        if self.received_at < receiving_since:
            due_at = max(due_at, receiving_since + CATCH_UP_TIME)
        return due_at + send_every + DELIVERY_TIME


class HistoryGap(Struct):
    """A period for which a device may still have points. No value holds across it."""

    since: float
    until: float
    seen_at: float
    timeout: float
    """How long a replay waits for the device; 0 after that has passed."""


class StoredExcursion(Struct, frozen=True):
    """An excursion, and what was notified of it, as in `SeriesExcursion`."""

    excursion: Excursion
    notified_until: float = 0.0
    has_alert: bool = False


class SeriesWatch(Struct, omit_defaults=True):
    """The state of one series. It is empty, and not stored, while nothing happens."""

    trackers: dict[str, ExcursionTracker] = {}
    """By the name of their limit."""
    gaps: dict[str, HistoryGap] = {}
    """By device name."""
    changed: tuple[float, float] | None = None
    """The range to replay."""
    moved_at: float = 0.0
    """Since when its replica has been on another device than that of its newest point, or 0."""

    @property
    def is_waiting(self) -> bool:
        return any(gap.timeout for gap in self.gaps.values())

    def may_change(self, excursion: Excursion) -> bool:
        """Return whether a backlog or a replay may still change an excursion's past."""
        ends = [gap.until for gap in self.gaps.values() if gap.timeout]
        if ends:
            return excursion.began_at <= max(ends) + REPEAT_INTERVAL
        return self.changed is not None

    def open_gaps(self, change: SeriesChange, backlogs: Collection[str], now: float) -> None:
        """Note that the former owner, and the devices in ``backlogs``, may have more points."""
        previous = change.previous
        since = min(change.points[0].at, previous.newest.at) if previous else 0.0
        # A sensor that was silent at the new device too reports only changes, so its value holds.
        was_silent = 0 < self.moved_at <= change.points[0].at
        if previous and previous.node != change.series.node and not was_silent:
            gap = HistoryGap(since, change.series.newest.at, now, FORMER_OWNER_TIMEOUT)
            self.gaps.setdefault(previous.node, gap)
        for node in backlogs:
            gap = self.gaps.setdefault(node, HistoryGap(since, now, now, BACKLOG_TIMEOUT))
            if now - gap.seen_at > BACKLOG_PAUSE_MAX and node == change.series.node:
                gap.until = now
            gap.seen_at = now
            gap.timeout = BACKLOG_TIMEOUT

    def close_gaps(self, uploads: Mapping[str, DeviceUpload], now: float, since: float) -> None:
        """Stop waiting for finished and silent devices. The hub has been receiving ``since``."""
        for node, gap in tuple(self.gaps.items()):
            upload = uploads.get(node, DeviceUpload())
            seen_at = max(gap.seen_at, upload.received_at, since)
            is_newer = upload.received_at >= gap.seen_at or upload.complete_until >= gap.until
            if upload.complete_until and is_newer:
                del self.gaps[node]
                if not gap.timeout:
                    self._mark_changed(gap.since, gap.until)
            elif now - seen_at >= gap.timeout:
                gap.timeout = 0.0

    def add_points(
        self, change: SeriesChange, limits: Mapping[str, LimitPeriods], now: float
    ) -> None:
        points = change.points
        extremes = (min(each.low for each in points), max(each.high for each in points))
        for limit in (each for periods in limits.values() for _, each in periods if each):
            if any(map(limit.is_crossed_by, extremes)):
                self.trackers.setdefault(limit.name, ExcursionTracker(limit))
        if not self.trackers and not self.changed:
            return
        newest_at = change.previous.newest.at if change.previous else points[0].at - 1
        if self.is_waiting or points[0].at <= newest_at:
            self._mark_changed(min(points[0].at, newest_at), points[-1].at)
        points = [each for each in points if each.at > newest_at]
        if self.is_waiting:  # an old point would start an alert for what may be long over
            points = [e for e in points if now - e.at <= 2 * e.seconds + change.series.send_every]
        for name, periods in limits.items():
            if tracker := self.trackers.get(name):
                self._feed(tracker, periods, points, change.crossings)

    def advance(
        self, series: StoredSeries, until: float, limits: Mapping[str, LimitPeriods]
    ) -> None:
        """Notify a series' limit trackers that it has had no new reading up to ``until``.

        A value beyond a limit thus counts as having lasted until then. ``limits`` has each limit's
        settings over time, by its name.
        """
        for name, tracker in self.trackers.items():
            if tracker.newest == series.newest:
                if until > series.newest.at + series.newest.seconds:
                    self._select_limit(tracker, limits[name], until, until)
                is_final = until >= tracker.known_until(may_hold=True) and not self.is_waiting
                tracker.advance(until, may_hold=is_final or self._may_hold(tracker, until))

    def interrupt(self, series: StoredSeries, upload: DeviceUpload) -> None:
        """End the excursions of a series that no replica records. Its backlog may still arrive."""
        end = series.newest.at + series.newest.seconds
        for tracker in self.trackers.values():
            if active := tracker.active:
                tracker.excursions[-1] = replace(active, ended_at=end, is_interrupted=True)
            if upload.complete_until > end:
                tracker.pending = None

    def replay(
        self,
        periods: LimitPeriods,
        points: Iterable[SeriesPoint],
        crossings: Mapping[int, Crossings],
        stored: Sequence[StoredExcursion],
    ) -> list[StoredExcursion]:
        """Return what replaces ``stored``, given all points from `replay_start` on.

        Excursions away from the changed range stay as they are: they had the rules of their time.
        """
        limit = _slowest_limit(periods)
        resolved_at = self.trackers.get(limit.name, ExcursionTracker(limit)).resolved_at
        tracker = self.trackers[limit.name] = ExcursionTracker(limit, resolved_at=resolved_at)
        notified = {each.excursion.began_at for each in stored if each.notified_until}
        self._feed(tracker, periods, points, crossings, notified)
        changed_since, until = self.changed or (0.0, 0.0)
        since = changed_since
        until += _reach(limit, tracker.newest.seconds if tracker.newest else 0)
        for old in (each.excursion for each in stored):
            if old.overlaps(since, until):
                since = min(since, old.began_at)
                until = max(until, old.ended_at or old.last_at)
        fresh = [each for each in tracker.excursions if each.overlaps(since, until)]
        if fresh:
            since = min(since, fresh[0].began_at)
            until = max(until, fresh[-1].ended_at or fresh[-1].last_at)
        result = [each for each in stored if not each.excursion.overlaps(since, until)]
        result += (_keep_notifications(each, stored, changed_since) for each in fresh)
        result.sort(key=lambda each: each.excursion.began_at)
        tracker.excursions = [each.excursion for each in result[-1:]]
        return result

    def replay_start(
        self, periods: LimitPeriods, window: int, stored: Iterable[StoredExcursion]
    ) -> float:
        """Return a time before any excursion that the changed range can affect."""
        changed_since = self.changed[0] if self.changed else 0.0
        since = changed_since - _reach(_slowest_limit(periods), window) - REPEAT_INTERVAL
        earlier = (e.excursion for e in stored if e.excursion.overlaps(since, since))
        return min((min(e.began_at, since) for e in earlier), default=since) - max(window, HOUR)

    def compact(self) -> None:
        """Drop what later points cannot change."""
        self.trackers = {name: each for name, each in self.trackers.items() if not each.is_idle}
        for tracker in self.trackers.values():
            del tracker.excursions[:-1]

    def _feed(
        self,
        tracker: ExcursionTracker,
        periods: LimitPeriods,
        points: Iterable[SeriesPoint],
        crossings: Mapping[int, Crossings],
        notified: Collection[float] = (),
    ) -> None:
        for point in points:
            if self._select_limit(tracker, periods, point.at, point.at + point.seconds):
                may_hold = self._may_hold(tracker, point.at)
                own = crossings.get(point.at)
                tracker.add(point, own, may_hold=may_hold, is_notified=point.at in notified)
            if tracker.pending and tracker.pending.began_at in notified:  # `for` may be longer now
                tracker.confirm()

    def _select_limit(
        self, tracker: ExcursionTracker, periods: LimitPeriods, start: float, end: float
    ) -> bool:
        """Switch to the limit that applied at the end of a window; return False if none did."""
        since, limit = next((each for each in reversed(periods) if each[0] < end), periods[0])
        if limit != tracker.limit:
            until = min(since, start)
            tracker.advance(until, may_hold=self._may_hold(tracker, until))
        if limit:
            tracker.set_limit(limit)
        else:
            tracker.pending = None
        return limit is not None

    def _may_hold(self, tracker: ExcursionTracker, until: float) -> bool:
        if tracker.newest is None or not self.gaps:
            return True
        since = tracker.newest.at + tracker.newest.seconds
        return not any(gap.since < until and since < gap.until for gap in self.gaps.values())

    def _mark_changed(self, since: float, until: float) -> None:
        before = self.changed or (since, until)
        self.changed = (min(since, before[0]), max(until, before[1]))


def _slowest_limit(periods: LimitPeriods) -> MetricLimit:
    return max((limit for _, limit in periods if limit), key=lambda each: _reach(each, 0))


def _reach(limit: MetricLimit, window: int) -> float:
    """Return over how many seconds one point can decide whether there is an excursion."""
    hold = hold_time(limit.stale_after, window) if limit.duration else 0.0
    return window + limit.duration + hold


def _keep_notifications(
    new: Excursion, stored: Iterable[StoredExcursion], changed_since: float
) -> StoredExcursion:
    """Carry notifications over, but not to an excursion that silence had hidden in another."""
    result = StoredExcursion(new)
    for old in stored:
        known_until = max(old.notified_until, min(old.excursion.last_at, changed_since))
        if old.notified_until and new.overlaps(old.excursion.began_at, known_until):
            result = StoredExcursion(new, old.notified_until, old.has_alert or result.has_alert)
    return result
