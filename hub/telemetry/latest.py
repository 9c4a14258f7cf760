"""The current value of each of a device's metrics, and when it expires.

The hub does not know how often a sensor posts or how often a link allows a message, so it learns
the interval of each series. Series expire only when the device's own metrics arrive: silence on a
metered or broken link says nothing about a sensor.
"""

import sys
from collections.abc import Iterable

from msgspec import Struct, structs

from edge.units import DAY

LIFETIME_MIN = 300.0
"""Seconds that every value stays current, as in Prometheus's default lookback."""
LIFETIME_INTERVALS = 2.5
"""The lifetime of a value in intervals of its series, so that one lost message leaves no gap."""
FORGET_AFTER = 3 * DAY
"""Seconds for which a silent series is remembered; enough to learn a daily job's interval."""
INACTIVE_SERIES_MAX = 256


class Series(Struct, frozen=True, gc=False, array_like=True):
    """The newest value of one metric."""

    value: float
    at: float
    gap: float = 0.0
    """Seconds between the last two values; 0 if there was only one."""
    interval: float = 0.0
    """The shorter of the last two gaps, so that an outage does not count as the interval."""
    is_expired: bool = False


class LatestValues(Struct):
    """The series of one device, by metric key."""

    series: dict[str, Series] = {}
    removed_workloads: frozenset[str] = frozenset()
    checked_at: float = 0.0

    def current(self) -> dict[str, float]:
        """Return the values that have not expired, without those of removed workloads."""
        removed = tuple(f"{each}/" for each in self.removed_workloads)
        return {
            key: series.value
            for key, series in self.series.items()
            if not series.is_expired and not key.startswith(removed)
        }

    def update(self, key: str, value: float, at: float) -> None:
        """Record a new value of a series."""
        before = self.series.get(key) or Series(value, at)
        gap = max(0.0, at - before.at)
        self.series[sys.intern(key)] = Series(value, at, gap, min(gap, before.gap or gap))

    def set_workloads(self, workloads: Iterable[str]) -> None:
        """Hide the series of all other workloads, whose last message may still be on its way."""
        known = frozenset(key.rpartition("/")[0] for key in self.series)
        self.removed_workloads = known - {"", *workloads}

    def expire(self, now: float) -> None:
        """Expire the overdue series that have had no value since the previous call."""
        for key, series in tuple(self.series.items()):
            if self.checked_at <= series.at <= now:
                continue
            age = abs(now - series.at)  # the clock may have been set back
            if age > FORGET_AFTER:
                del self.series[key]
            elif age > max(LIFETIME_MIN, LIFETIME_INTERVALS * series.interval):
                self.series[key] = structs.replace(series, is_expired=True)
        self.checked_at = now

    def trim(self) -> None:
        """Forget the oldest series that are not current, if there are too many."""
        if len(self.series) <= INACTIVE_SERIES_MAX:
            return
        inactive = self.series.keys() - self.current().keys()
        oldest_first = sorted(inactive, key=lambda key: (self.series[key].at, key))
        for key in oldest_first[:-INACTIVE_SERIES_MAX]:
            del self.series[key]
