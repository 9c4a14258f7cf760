"""Decides which part of a series' history belongs to its present site.

A per-site source such as ``cold/mqtt~north`` never changes its site. Any other series continues
when its device or replica moves, and a device may send a former site's backlog from the new one.
"""

import math
from collections.abc import Sequence

from edge import names
from edge.telemetry.series import SeriesPoint
from hub.readings.records import ReceivedPoints, StoredSeries

WHOLE_HISTORY = 1
"""The earliest `StoredSeries.site_since`, because 0 means unknown."""


def next_site_since(
    before: StoredSeries, after: StoredSeries, received: Sequence[ReceivedPoints], now: float
) -> int:
    """Return the time from which a series' points belong to its present site, which may see them.

    ``before`` and ``after`` are the series before and after the points in ``received`` were stored.
    The time moves forward if the series changes its site, or if points from another site arrive
    late. It is 0 for a per-site series, which never moves.
    """
    if _is_per_site(after):
        return 0
    since = before.site_since
    if not since and all(part.has_never_moved for part in received):
        since = WHOLE_HISTORY
    if not since or before.site != after.site:
        since = max(math.ceil(now), _end(before.newest), _end(after.newest))
    foreign = (point for part in received if part.site != after.site for point in part.points)
    return max([since, *map(_end, foreign)])


def readable_since(series: StoredSeries | None, site: str) -> int | None:
    """Return the time from which a site may see a series; None if it may not see it at all."""
    if series is None or series.site != site:
        return None
    if _is_per_site(series):
        return 0
    has_own_reading = 0 < series.site_since <= series.last_seen_at - series.newest.seconds
    return series.site_since if has_own_reading else None


def _is_per_site(series: StoredSeries) -> bool:
    return bool(names.site_and_number(series.key.source)[0])


def _end(point: SeriesPoint) -> int:
    return point.at + point.seconds
