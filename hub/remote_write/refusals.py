"""Decides how to split a refused request, to save its good points with few requests.

Prometheus refuses a whole request for one sample. Without an out-of-order window, it also refuses
whatever is older than a series' newest sample, so the parts keep the order of time.
"""

import re
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from typing import Literal, NamedTuple

from edge.util.units import HOUR
from hub.remote_write.encoding import QueuedPoint

SAMPLE_AGE_MAX = HOUR
"""By default, Prometheus refuses samples that are this much older than its newest."""
SERIES_GROUPS = 10
"""Finds one refused series of 1,000 in 30 requests, and needs about one for each if all are."""
TOO_OLD = re.compile(r"too.old|out.of.bounds")
OUT_OF_ORDER = re.compile(r"out.of.order")
DUPLICATE = re.compile(r"duplicate.(sample|timestamp)")
BACKLOG_CAUSES = frozenset({"too-old", "out-of-order"})

Points = Sequence[QueuedPoint]


class Refusal(NamedTuple):
    """The reason why a remote write receiver has permanently refused a request."""

    cause: Literal["too-large", "too-old", "out-of-order", "duplicate", "other"]
    summary: str


def split_request(points: Points, refusal: Refusal, refused: AbstractSet[int]) -> list[Points]:
    """Split the points of a refused request into smaller requests to retry; [] means give up.

    The points are split by series or by time, depending on the cause of the refusal. ``refused``
    has the IDs of the series that were refused before. A request with only such series is not split
    by series.
    """
    if refusal.cause == "too-large":
        return _partition(points, lambda each: (each.at_ms, each.series), 2)
    series = {each.series for each in points}
    if refusal.cause != "too-old" and len(series) > 1 and not series <= refused:
        return _partition(points, lambda each: (each.series,), SERIES_GROUPS)
    if refusal.cause == "other":
        return []
    return _partition(points, lambda each: (each.at_ms,), 2)


def is_backlog(points: Points, refusal: Refusal, now: float, *, is_late: bool) -> bool:
    """Return whether points were refused as too old for the receiver's out-of-order window."""
    if refusal.cause not in BACKLOG_CAUSES:
        return False
    applies_to_all = refusal.cause == "too-old" or len({each.series for each in points}) == 1
    return is_late or (applies_to_all and not move_to_window_ends(points, now))


def move_to_window_ends(points: Points, now: float) -> dict[QueuedPoint, QueuedPoint]:
    """Map each point to a copy whose timestamp is the end of its aggregation window, not the start.

    Prometheus refuses samples that are over an hour old. If a device uploads hourly, its first
    window starts a few seconds too early for that, but ends in time. Points whose window also ends
    too early are left out.
    """
    return {
        each: each._replace(at_ms=min(each.last_ms, int(now * 1000)))
        for each in points
        if each.last_ms > (now - SAMPLE_AGE_MAX) * 1000
    }


def _partition(
    points: Points, key: Callable[[QueuedPoint], tuple[int, ...]], count: int
) -> list[Points]:
    """Split points by ``key`` into up to ``count`` ordered groups; none if all keys are equal."""
    keys = sorted(set(map(key, points)))
    numbers = {each: index * count // len(keys) for index, each in enumerate(keys)}
    groups: list[list[QueuedPoint]] = [[] for _ in range(count)]
    for point in points:
        groups[numbers[key(point)]].append(point)
    return [each for each in groups if 0 < len(each) < len(points)]
