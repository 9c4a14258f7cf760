"""Checks a replica's new revision against the alert rules that its rollout names in ``fail_on``.

- Only readings of the new containers count. If a reading's sender is unknown, as with MQTT, it
  counts once no other container of the workload has run for `LATE_READING_GRACE`.
- A rule that fires fails the revision, unless it was firing before the update.
- The bake time starts at each rule's first reading. It does not end while the readings are stale,
  or while a value that crossed its limit during the bake time may still make the rule fire.

Times are CLOCK_BOOTTIME, so a wrong wall clock has no effect.
"""

import math
from collections.abc import Iterator

from msgspec import Struct, field

from edge.model import Workload
from edge.telemetry.excursions import ExcursionTracker, describe_excursion, matching_limits
from edge.telemetry.series import SeriesKey, SeriesPoint

LATE_READING_GRACE = 5.0
"""Seconds in which a broker or the socket's queue may still deliver an old container's readings."""


class RuleWatch(Struct, kw_only=True):
    """Checks the sensor readings of one replica's new revision against the ``fail_on`` rules."""

    version: int
    workload: Workload
    rules: tuple[str, ...]
    """The names of the workload's rules in ``fail_on``."""
    healthy_for: float
    since: float
    """Readings with an earlier time are not the new revision's, whoever sends them."""
    ignored: tuple[str, ...] = ()
    """The rules that were firing before the update."""
    new_containers: frozenset[str] = frozenset()
    _alone_since: float = -math.inf
    """When the last old container ended; infinity while one runs."""
    _first_at: dict[str, float] = field(default_factory=dict)
    _last_at: dict[str, float] = field(default_factory=dict)
    _trackers: dict[tuple[SeriesKey, str], ExcursionTracker] = field(default_factory=dict)
    """Only those of the series that are beyond a limit, or have made a rule fire."""

    def observe(self, new: frozenset[str], now: float, *, has_old: bool) -> None:
        """Record which containers run the new revision, so that only their readings count.

        ``new`` has their IDs. ``has_old`` is whether a container of an older revision still runs,
        which could be the sender of a reading without a container ID.
        """
        self.new_containers = new
        self._alone_since = math.inf if has_old else min(self._alone_since, now)
        for name, tracker in tuple(self._trackers.items()):
            tracker.advance(now)
            if not tracker.excursions and now > tracker.known_until(may_hold=True):
                del self._trackers[name]

    def accepts(self, container: str, at: float) -> bool:
        """Return whether a reading comes from the new revision; ``container`` is "" if unknown."""
        if at < self.since:
            return False
        if container:
            return container in self.new_containers
        return at >= self._alone_since + LATE_READING_GRACE

    def add(self, key: SeriesKey, value: float, at: float) -> bool:
        """Check a sensor reading of the new revision against the rules' limits.

        Return whether that changed the result: a rule has fired, or the set of rules that await
        readings differs.
        """
        before = (self.awaited_rules(at), self.find_failure())
        for limit in matching_limits(self.workload, key):
            if limit.rule not in self.rules:
                continue
            self._first_at.setdefault(limit.rule, at)
            self._last_at[limit.rule] = max(at, self._last_at.get(limit.rule, at))
            tracker = self._trackers.pop((key, limit.name), None) or ExcursionTracker(limit)
            if not tracker.excursions and (tracker.newest is None or tracker.newest.at <= at):
                tracker.add(SeriesPoint(at, 0, value, value, value))  # type: ignore[arg-type]
            if limit.rule not in self.ignored and (tracker.pending or tracker.excursions):
                self._trackers[key, limit.name] = tracker
        return before != (self.awaited_rules(at), self.find_failure())

    def find_failure(self) -> str:
        """Describe a rule that has fired, with its value, or return ""."""
        for (key, _), tracker in self._trackers.items():
            for excursion in tracker.excursions:
                name = f"{self.workload.name}/{excursion.limit.rule}"
                return f"alert rule {name} fired: {describe_excursion(key, excursion)}"
        return ""

    def awaited_rules(self, now: float) -> tuple[str, ...]:
        """Return the alert rules that need more readings before they can pass or fail."""
        undecided = {
            tracker.limit.rule
            for tracker in self._trackers.values()
            if tracker.pending and tracker.pending.began_at <= self._ends_at() <= now
        }
        return tuple(e for e in self.rules if e in undecided or now >= self._stale_at(e))

    def has_passed(self, now: float) -> bool:
        return now >= self._ends_at() and not (self.awaited_rules(now) or self.find_failure())

    def deadlines(self) -> Iterator[float]:
        """Yield the times at which the rules' result can change without a new reading."""
        yield self._ends_at()
        yield from map(self._stale_at, self.rules)
        pending = (each.pending for each in self._trackers.values() if each.pending)
        yield from (each.began_at + each.limit.duration for each in pending)

    def _ends_at(self) -> float:
        return max(self._first_at.get(each, math.inf) for each in self.rules) + self.healthy_for

    def _stale_at(self, rule: str) -> float:
        missing_for = self.workload.alerts[rule].missing_for or math.inf
        return self._last_at.get(rule, -math.inf) + min(missing_for, self.workload.stale_after)
