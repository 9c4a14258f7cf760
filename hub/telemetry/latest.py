"""The current value of each of a device's metrics, and when it expires.

The hub does not know how often a sensor posts or how often a link allows a message, so it learns
the interval of each series. Series expire only when the device's own metrics arrive: silence on a
metered or broken link says nothing about a sensor. Counters and states may be posted only when they
change, so they are retained.
"""

import sys
from collections.abc import Iterable, Mapping

from msgspec import Struct, structs

from edge.documents import Deployment
from edge.model import ReplicaStatus
from edge.model.metrics import DEFAULT_STALE_AFTER
from edge.telemetry.aggregation import SeriesSummary
from edge.telemetry.keys import CUSTOM_METRIC_PREFIX
from edge.util.units import DAY

LIFETIME_MIN = 300.0
"""Seconds that every value stays current, as in Prometheus's default lookback."""
LIFETIME_INTERVALS = 2.5
"""The lifetime of a value in intervals of its series, so that one lost message leaves no gap."""
FORGET_AFTER = 3 * DAY
"""Seconds for which a silent series is remembered; enough to learn a daily job's interval."""
INACTIVE_SERIES_MAX = 256
GAP_TOLERANCE = 0.1
"""The fraction by which equal gaps may differ, besides the rounding to whole messages."""
REGULARITY_MAX = 8
"""Limits the score, so that a series that changes its behaviour is soon reclassified."""
RUNNING_STATES = frozenset({"running", "starting", "pulling", "ready", "unknown"})
"""Includes updates, and functions between two calls."""


class Series(Struct, frozen=True, gc=False, array_like=True):
    """The newest value of one metric."""

    value: float
    at: float
    gap: float = 0.0
    """Seconds between the last two values; 0 if there was only one."""
    interval: float = 0.0
    """The shorter of the last two gaps, so that an outage does not count as the interval."""
    is_expired: bool = False
    """Whether a value is overdue, on the assumption that the series is periodic."""
    regularity: int = 1
    """Rises with equal gaps and falls with unequal ones. The default is for files of 0.4.0."""

    @property
    def is_periodic(self) -> bool:
        return self.gap > 0 and self.regularity > 0


class WorkloadExpiry(Struct, frozen=True, kw_only=True, gc=False):
    """The facts about a workload that decide when its custom metrics expire."""

    is_running: bool = True
    stale_after: float | None = None


class LatestValues(Struct):
    """The series of one device, by metric key."""

    series: dict[str, Series] = {}
    removed_workloads: frozenset[str] = frozenset()
    workloads: Mapping[str, WorkloadExpiry] | None = None
    """By ``deployment/workload``; None until the device's replicas are known."""
    checked_at: float = 0.0

    def current(self) -> dict[str, float]:
        """Return the values that are still valid, without those of removed workloads."""
        has_removed = bool(self.removed_workloads)
        return {
            key: series.value
            for key, series in self.series.items()
            if not (has_removed or series.is_expired) or self.is_current(key)
        }

    def is_current(self, key: str) -> bool:
        """Return whether a metric has a valid value, and its workload was not removed."""
        series = self.series.get(key)
        if series is None or key.rpartition("/")[0] in self.removed_workloads:
            return False
        return not series.is_expired or self._is_retained(key)

    def active_keys(self) -> set[str]:
        """Return the keys of the series that are valid and have not expired.

        Unlike `current`, this leaves out counters and states that are kept without recent updates.
        """
        return {key for key in self.current() if not self.series[key].is_expired}

    def shortest_interval(self, keys: Iterable[str]) -> float:
        """Return the shortest update interval of the series ``keys``, in seconds; 0 if unknown."""
        intervals = (self.series[key].interval for key in keys if key in self.series)
        return min(filter(None, intervals), default=0.0)

    def update(self, key: str, summary: SeriesSummary, at: float, window: float) -> None:
        """Record a series' newest value, and learn its update interval from the time ``at``.

        ``summary`` comes from a message that aggregates ``window`` seconds of values.
        """
        before = self.series.get(key) or Series(summary.last, at)
        gap = max(0.0, at - before.at)
        interval = min(gap, before.gap or gap)
        regularity = _next_regularity(before, summary, gap, window)
        self.series[sys.intern(key)] = Series(
            summary.last, at, gap, interval, regularity=regularity
        )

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
            lifetime = self._lifetime(key)
            if age <= lifetime:
                continue
            # A workload that returns to the device must not find its old state there.
            has_left = _is_custom(key) and self._custom_expiry(key) is None
            if has_left or (age > FORGET_AFTER and not self._is_retained(key)):
                del self.series[key]
            else:
                self.series[key] = structs.replace(series, is_expired=True)
        self.checked_at = now

    def trim(self) -> None:
        """Forget the oldest expired series beyond `INACTIVE_SERIES_MAX`.

        Counters and states, which stay valid without updates, are forgotten last.
        """
        if len(self.series) <= INACTIVE_SERIES_MAX:
            return
        inactive = self.series.keys() - self.active_keys()
        ordered = sorted(inactive, key=lambda e: (self._is_retained(e), self.series[e].at, e))
        for key in ordered[:-INACTIVE_SERIES_MAX]:
            del self.series[key]

    def _custom_expiry(self, key: str) -> WorkloadExpiry | None:
        """Return a custom metric's expiry rules; None if built-in or its workload is gone."""
        if not _is_custom(key):
            return None
        if self.workloads is None:
            return WorkloadExpiry()
        return self.workloads.get(key.rpartition("/")[0])

    def _lifetime(self, key: str) -> float:
        series = self.series[key]
        expiry = self._custom_expiry(key)
        learnt = min(FORGET_AFTER, LIFETIME_INTERVALS * series.interval)
        if expiry and expiry.stale_after:
            return max(LIFETIME_MIN, expiry.stale_after, learnt if series.is_periodic else 0.0)
        return max(LIFETIME_MIN, learnt)

    def _is_retained(self, key: str) -> bool:
        """Return whether a metric stays valid without updates, as a counter or a state does."""
        expiry = self._custom_expiry(key)
        if expiry is None:
            return False
        if key.endswith("_total"):
            return True
        return expiry.is_running and not expiry.stale_after and not self.series[key].is_periodic


def workload_expiries(
    replicas: Iterable[ReplicaStatus], deployments: Mapping[str, Deployment]
) -> dict[str, WorkloadExpiry]:
    """Return the expiry rules of the custom metrics of each workload in a device's report."""
    expiries = {}
    for replica in sorted(replicas, key=lambda each: each.state in RUNNING_STATES):
        deployment = deployments.get(replica.deployment)
        spec = deployment.workloads_by_name.get(replica.workload) if deployment else None
        stale_after = spec.stale_after if spec and spec.stale_after != DEFAULT_STALE_AFTER else None
        expiries[f"{replica.deployment}/{replica.workload}"] = WorkloadExpiry(
            is_running=replica.state in RUNNING_STATES, stale_after=stale_after
        )
    return expiries


def _is_custom(key: str) -> bool:
    return f"/{CUSTOM_METRIC_PREFIX}" in key


def _next_regularity(before: Series, summary: SeriesSummary, gap: float, window: float) -> int:
    """Return a series' new regularity score; above 0 means that it updates at a fixed interval.

    ``gap`` is the time since its previous value. If that matches the previous gap, give or take the
    message's aggregation ``window`` and a tolerance, the score rises by 2. Otherwise it falls by
    only 1, because a single outage causes two mismatches.
    """
    if not before.gap:
        return 0
    if {before.value, summary.low, summary.last, summary.high} == {0, 1}:
        return before.regularity  # a busy switch is in every message, but has no interval
    if abs(gap - before.gap) <= window + GAP_TOLERANCE * gap:
        return min(REGULARITY_MAX, before.regularity + 2)
    return max(-REGULARITY_MAX, before.regularity - 1)
