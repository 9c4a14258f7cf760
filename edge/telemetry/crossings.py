"""The exact times at which a sensor's readings crossed an alert limit.

Readings are aggregated into windows, whose minimum and maximum do not show how long a value was
beyond the limit.
"""

from collections.abc import Iterable
from itertools import groupby

CROSSINGS_MAX = 6
"""For one limit in one window: enough for the first, the longest and the last excursion."""
LIMITS_MAX = 16
"""For one series. Further limits are timed in whole windows."""

Crossing = tuple[float, bool]
"""A reading's time, and whether it is beyond the limit."""
Crossings = dict[str, list[Crossing]]
"""By `MetricLimit.condition`, oldest first."""


def merge(first: Crossings, second: Crossings) -> Crossings:
    conditions = list(first | second)[:LIMITS_MAX]
    return {e: _prune([*first.get(e, ()), *second.get(e, ())]) for e in conditions}


def update(stored: Crossings, received: Crossings) -> Crossings:
    """Return the stored limit crossings, with the period that ``received`` covers replaced.

    The two are not just merged, because the device may have dropped some of that period's crossings
    since it first sent them.
    """
    kept = dict(stored)
    for condition, new in received.items():
        old = stored.get(condition, ())
        kept[condition] = [each for each in old if not new[0][0] <= each[0] <= new[-1][0]]
    return merge(kept, received)


def shift(crossings: Crossings, seconds: float) -> Crossings:
    return {name: [(e[0] + seconds, e[1]) for e in each] for name, each in crossings.items()}


def select(crossings: Crossings, since: float, until: float) -> Crossings:
    selected = {k: [e for e in each if since <= e[0] < until] for k, each in crossings.items()}
    return {condition: each for condition, each in selected.items() if each}


def newest_time(crossings: Crossings) -> float:
    return max((each[-1][0] for each in crossings.values()), default=0.0)


def _prune(crossings: Iterable[Crossing]) -> list[Crossing]:
    """Return the limit crossings in time order, reduced to at most `CROSSINGS_MAX`.

    A crossing in the same direction as the previous one is dropped. If there are still too many,
    the shortest periods beyond the limit are dropped, but never the first or the last crossing.
    """
    ordered = sorted(crossings, key=lambda each: each[0])
    kept: list[Crossing] = []
    for _, repeats in groupby(ordered, lambda each: each[1]):
        kept.append(next(repeats))
        if len(kept) > CROSSINGS_MAX:
            starts = (index for index in range(1, len(kept) - 2) if kept[index][1])
            shortest = min(starts, key=lambda index: kept[index + 1][0] - kept[index][0])
            del kept[shortest : shortest + 2]
    return kept
