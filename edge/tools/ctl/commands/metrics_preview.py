"""Describes what `edgectl metrics forget` is about to delete."""

import time
from collections.abc import Iterator, Mapping, Sequence
from itertools import chain

from edge.api.series import PointRow, SeriesRow
from edge.telemetry.export import format_time
from edge.telemetry.metric_units import is_counter
from edge.tools.ctl.hub.api import HubClient
from edge.tools.ctl.output import series, tables
from edge.util.text_utils import pluralise, replace_unprintable
from edge.util.units import DAY, format_number

WINDOWS_AT_EACH_END = 5
"""Of a long range, only this many windows are listed at its start and at its end."""


def describe_deletion(
    hub: HubClient, rows: Sequence[SeriesRow], spans: Mapping[str, tuple[int, int]]
) -> Iterator[str]:
    """Yield lines that list the series, or their readings if ``spans`` has each site's range."""
    if not spans:
        yield from series.format_series(rows, time.time()).splitlines()
        return
    for row in rows:
        since, until = spans[row.site]
        pages = hub.read_point_pages(row.id, since, until) if row.window else ()  # 0 if all expired
        points = list(chain.from_iterable(pages))
        name = replace_unprintable(" ".join(filter(None, (row.source, row.sensor, row.metric))))
        summary = f"{name}: {pluralise(len(points), 'window')} of readings"
        if is_counter(row.metric) and (days := _count_days(hub, row, since, until)):
            summary += f"; changes or deletes {pluralise(days, 'daily total')}"
        yield summary
        if points:
            yield from (f"  {line}" for line in _format_points(points).splitlines())


def _count_days(hub: HubClient, row: SeriesRow, since: int, until: int) -> int:
    pages = hub.read_total_pages(row.id, "day", max(0, since - 2 * int(DAY)), until)
    return sum(each.value is not None and each.end > since for each in chain.from_iterable(pages))


def _format_points(points: Sequence[PointRow]) -> str:
    lines = [(format_time(e.at), *map(format_number, (e.low, e.last, e.high))) for e in points]
    hidden = len(lines) - 2 * WINDOWS_AT_EACH_END
    if hidden > 1:
        lines[WINDOWS_AT_EACH_END:-WINDOWS_AT_EACH_END] = [(f"({hidden} more)", "", "", "")]
    return tables.format_table(("TIME", "MIN", "LAST", "MAX"), lines)
