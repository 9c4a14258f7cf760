"""Finds excursions: the periods in which a series was beyond an alert rule's limit.

The hub and the devices share these rules:

- If the rule has no ``for``, any reading beyond the limit starts an excursion.
- With ``for``, all readings must be beyond the limit for that long. The last value of an
  aggregation window is assumed to continue until the next point, or until it is stale. The duration
  is measured between the exact crossings that the device reported, or else in whole windows.
- Only a reading within the limit ends an excursion. A lack of readings does not.
- Excursions at most `REPEAT_INTERVAL` apart are merged, so that a value which hovers at the limit
  does not cause a flood of alerts.
"""

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Literal

from msgspec import Struct
from msgspec.structs import replace

from edge.model import Workload
from edge.model.metrics import AlertRule
from edge.telemetry.crossings import Crossing, Crossings
from edge.telemetry.series import SeriesKey, SeriesPoint, hold_time, normalise_sensor_name
from edge.util.units import MINUTE

REPEAT_INTERVAL = 15 * MINUTE

Side = Literal["above", "below"]


class MetricLimit(Struct, frozen=True):
    """One side of an alert rule."""

    rule: str
    side: Side
    value: float
    duration: float
    stale_after: float

    @property
    def name(self) -> str:
        """Return the limit's identity, which an edit of its numbers does not change."""
        return f"{self.rule} {self.side}"

    @property
    def condition(self) -> str:
        return f"{'>' if self.side == 'above' else '<'}{float(self.value)}"

    def is_crossed_by(self, value: float) -> bool:
        return value > self.value if self.side == "above" else value < self.value

    def worst(self, *values: float) -> float:
        return max(values) if self.side == "above" else min(values)


class Excursion(Struct, frozen=True):
    """A period beyond a limit. Its times are window boundaries."""

    limit: MetricLimit
    began_at: float
    last_at: float
    """The start of the newest window with a reading beyond the limit."""
    peak: float
    ended_at: float = 0.0
    is_repeated: bool = False
    """Whether the value was within the limit in between."""
    is_approximate: bool = False
    """Whether the device had to estimate the time of one of its points."""
    is_interrupted: bool = False
    """Whether it ended because its workload stopped, and not with a reading."""
    repeated_at: float = 0.0
    """When the value last crossed the limit again, or 0."""
    reopened_at: float = 0.0
    """When it did so after its alert had ended, or 0. The peak counts from then."""
    crossed_at: float = 0.0
    """The exact time from which ``for`` counts, or 0 if it is unknown."""

    @property
    def alert_began_at(self) -> float:
        return self.reopened_at or self.began_at

    def overlaps(self, since: float, until: float) -> bool:
        return self.began_at <= until and (not self.ended_at or self.ended_at >= since)


class ExcursionTracker(Struct):
    """Turns the points of one series, oldest first, into the excursions beyond one limit."""

    limit: MetricLimit
    excursions: list[Excursion] = []
    """Oldest first. Only the last one can still change."""
    pending: Excursion | None = None
    """An excursion that has not yet lasted for the limit's duration."""
    newest: SeriesPoint | None = None
    resolved_at: float = 0.0
    """The end of the last excursion whose alert has ended. The caller sets it."""

    @property
    def active(self) -> Excursion | None:
        return next((each for each in self.excursions[-1:] if not each.ended_at), None)

    @property
    def is_idle(self) -> bool:
        """Return whether a new tracker would treat later points the same."""
        since = self.newest.at - REPEAT_INTERVAL if self.newest else 0.0
        is_recent = any(each.ended_at >= since for each in self.excursions[-1:])
        return not (self.pending or self.active or is_recent)

    def set_limit(self, limit: MetricLimit) -> None:
        """Apply an edited rule to later points. An active excursion lasts until one ends it."""
        if limit.value != self.limit.value:
            self.pending = None
        self.limit = limit

    def add(
        self,
        point: SeriesPoint,
        crossings: Crossings | None = None,
        *,
        may_hold: bool = True,
        is_notified: bool = False,
    ) -> None:
        """Add a series' next point, and start, extend or end its excursion beyond the limit.

        ``crossings`` has the exact times at which readings crossed a limit in the point's window.

        Pass ``may_hold=False`` if points before this one may be missing. The previous value is then
        not assumed to have continued through the gap.

        Pass ``is_notified=True`` if a notification was already sent for an excursion that begins in
        this window. That excursion is then kept, however short the crossings show it to be.
        """
        self.advance(point.at, may_hold=may_hold)
        if self.known_until(may_hold=may_hold) < point.at:
            self.pending = None
        self.newest = point
        last = self.excursions[-1] if self.excursions else None
        if last and last.is_interrupted and last.ended_at == point.at:
            self.excursions[-1] = replace(last, ended_at=0.0, is_interrupted=False)
        if not self.active:
            limit = self.limit
            own = (crossings or {}).get(limit.condition)
            if own and limit.duration and own[-1][1] == limit.is_crossed_by(point.last):
                self._follow_crossings(point, own, is_notified=is_notified)
            else:
                self._update_pending(point)
        if active := self.active:
            self.excursions[-1] = self._extend(active, point)

    def advance(self, until: float, *, may_hold: bool = True) -> None:
        """Let time pass without a point. All windows before ``until`` must have been added."""
        known_until = min(until, self.known_until(may_hold=may_hold))
        new = self.pending
        if new and known_until - (new.crossed_at or new.began_at) >= self.limit.duration:
            self.confirm()

    def confirm(self) -> None:
        """Make the pending excursion active."""
        new = self.pending
        if new is None:
            return
        self.pending = None
        if self.excursions and new.began_at - self.excursions[-1].ended_at <= REPEAT_INTERVAL:
            old = self.excursions.pop()
            if old.last_at < self.resolved_at <= new.began_at:
                new = replace(new, reopened_at=new.began_at)
            else:
                peak = self.limit.worst(old.peak, new.peak)
                new = replace(new, reopened_at=old.reopened_at, peak=peak)
            new = replace(new, repeated_at=new.began_at)
            new = replace(new, began_at=old.began_at, is_repeated=True)
            new = replace(new, is_approximate=old.is_approximate or new.is_approximate)
        self.excursions.append(new)

    def known_until(self, *, may_hold: bool) -> float:
        if self.newest is None:
            return 0.0
        window = self.newest.seconds
        hold = hold_time(self.limit.stale_after, window)
        return self.newest.at + window + (hold if may_hold else 0.0)

    def _follow_crossings(
        self, point: SeriesPoint, crossings: Sequence[Crossing], *, is_notified: bool
    ) -> None:
        peak = self.limit.worst(point.low, point.high)
        for at, is_beyond in crossings:
            self.advance(at)
            if is_notified:
                self.confirm()
            if self.active or not is_beyond:
                self.pending = None
            elif not self.pending:
                self.pending = Excursion(self.limit, point.at, point.at, peak, crossed_at=at)
        if self.pending:
            self.pending = self._extend(self.pending, point)

    def _update_pending(self, point: SeriesPoint) -> None:
        limit = self.limit
        peak = limit.worst(point.low, point.high)
        if not limit.duration and limit.is_crossed_by(peak):
            self.pending = Excursion(limit, point.at, point.at, peak)
            self.confirm()
        elif limit.is_crossed_by(point.low) and limit.is_crossed_by(point.high):
            pending = self.pending or Excursion(limit, point.at, point.at, peak)
            self.pending = self._extend(pending, point)
        elif limit.is_crossed_by(point.last):
            pending = Excursion(limit, point.at + point.seconds, point.at, peak)
            self.pending = self._extend(pending, point)
        else:
            self.pending = None

    def _extend(self, excursion: Excursion, point: SeriesPoint) -> Excursion:
        limit = self.limit
        peak = limit.worst(point.low, point.high)
        if point.is_approximate:
            excursion = replace(excursion, is_approximate=True)
        if not limit.is_crossed_by(peak):
            return replace(excursion, ended_at=point.at)
        return replace(
            excursion,
            limit=limit,
            last_at=point.at,
            peak=limit.worst(excursion.peak, peak),
            ended_at=0.0 if limit.is_crossed_by(point.last) else point.at + point.seconds,
        )


def matches_sensor(pattern: str, sensor: str) -> bool:
    """Return whether a sensor name matches a pattern, ignoring padding and accent encoding."""
    if matches_pattern(pattern, sensor):
        return True
    return matches_pattern(normalise_sensor_name(pattern), normalise_sensor_name(sensor))


def matches_pattern(pattern: str, sensor: str) -> bool:
    """Match a name against a pattern in which only ``*`` is special."""
    return fnmatchcase(sensor, pattern.replace("[", "[[]").replace("?", "[?]"))


def matching_rules(workload: Workload, key: SeriesKey) -> Iterator[tuple[str, AlertRule]]:
    """Yield the alert rules that apply to a series, with their names."""
    for name, rule in workload.alerts.items():
        patterns = rule.sensors or ("*",)
        if rule.metric == key.name and any(matches_sensor(e, key.sensor) for e in patterns):
            yield name, rule


def matching_limits(workload: Workload, key: SeriesKey) -> Iterator[MetricLimit]:
    for name, rule in matching_rules(workload, key):
        if rule.above is not None:
            yield MetricLimit(name, "above", rule.above, rule.duration, workload.stale_after)
        if rule.below is not None:
            yield MetricLimit(name, "below", rule.below, rule.duration, workload.stale_after)


def describe_excursion(key: SeriesKey, excursion: Excursion) -> str:
    """Describe a value beyond its limit: ``freezer-1 temp_c reached -9, above -15``."""
    series = " ".join(filter(None, (key.sensor, key.name)))
    limit = excursion.limit
    return f"{series} reached {excursion.peak:g}, {limit.side} {limit.value:g}"


def format_series(key: SeriesKey) -> str:
    """Name a series in an alert or event: ``cold/mqtt~north freezer-1 temp_c``."""
    return " ".join(filter(None, key))
