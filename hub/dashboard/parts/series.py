"""Searches, sorts and labels the series of application metrics, for the table and the charts."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache

from edge import names
from edge.api.series import SeriesRow
from edge.telemetry.metric_units import unit_of
from hub.dashboard.model.badges import Badge
from hub.dashboard.model.devices import natural_sort_key
from hub.dashboard.parts.charts import format_value

STATE_RANKS = {"above": 0, "below": 0, "missing": 1, "pending": 2, "stale": 3, "ok": 4}
STATE_BADGES: Mapping[str, Badge] = {
    "above": "warning",
    "below": "warning",
    "missing": "warning",
    "pending": "wait",
    "stale": "offline",
    "ok": "ok",
}


def is_alerting(row: SeriesRow) -> bool:
    return STATE_BADGES[row.state] == "warning"


def current_value(row: SeriesRow) -> float | None:
    """Return a series' value, or None if it is stale or an alert rule counts it as missing."""
    return None if row.state == "missing" else row.value


def is_stale(row: SeriesRow) -> bool:
    return current_value(row) is None


def filter_series(
    rows: Iterable[SeriesRow], exact: Iterable[tuple[str, str]], text: str = ""
) -> list[SeriesRow]:
    """Return the series whose fields have the ``exact`` values, and contain each word of a text."""
    matches = list(rows)
    for field, value in exact:
        matches = [each for each in matches if getattr(each, field) == value]
    if words := set(text.lower().split()):
        matches = [each for each in matches if _contains(each, words)]
    return matches


def sort_by_name(rows: Iterable[SeriesRow]) -> list[SeriesRow]:
    """Sort by site, sensor, metric and source."""
    key = cache(natural_sort_key)
    return sorted(rows, key=lambda e: (key(e.site), key(e.sensor), e.metric, key(e.source)))


def sort_by_column(rows: Iterable[SeriesRow], order: str) -> list[SeriesRow]:
    """Sort series by the table column that ``order`` names, and then by name.

    A leading ``-`` means descending, and "" puts series with alerts first. When sorting by value,
    stale values come last.
    """
    name_key = cache(natural_sort_key)
    keys: Mapping[str, Callable[[SeriesRow], tuple[str | float, ...]]] = {
        "site": lambda row: name_key(row.site),
        "sensor": lambda row: name_key(row.sensor),
        "metric": lambda row: name_key(row.metric),
        "value": lambda row: (current_value(row) or 0.0,),
        "updated": lambda row: (-row.at - row.window,),
        "state": lambda row: (STATE_RANKS[row.state],),
    }
    column = order.removeprefix("-") or "state"
    ordered = sorted(sort_by_name(rows), key=keys[column], reverse=order.startswith("-"))
    return sorted(ordered, key=is_stale) if column == "value" else ordered


def source_labels(rows: Sequence[SeriesRow], peers: Iterable[SeriesRow]) -> dict[int, str]:
    """Return, by series ID, the source (the reporting replica) to show in its label, or "".

    The source is shown only where the label would be ambiguous: for a per-device series, or if
    several sources have the same site, sensor and metric. ``peers`` are the series to search for
    those.
    """
    sources: dict[tuple[str, str, str], set[str]] = {_names(each): set() for each in rows}
    for peer in peers:
        if (known := sources.get(_names(peer))) is not None:
            known.add(peer.source)
    return {
        row.id: row.source if len(sources[_names(row)]) > 1 or is_per_device(row) else ""
        for row in rows
    }


def is_per_device(row: SeriesRow) -> bool:
    return names.parts_of(row.source)[1] == "@"


def describe_excursion(row: SeriesRow) -> str:
    """Return a text such as ``above 8 °C``, or "" if the value is within its limits."""
    if row.limit is None:
        return ""
    is_below = row.state == "below" or (row.state == "pending" and (row.value or 0) < row.limit)
    return f"{'below' if is_below else 'above'} {format_value(row.limit, unit_of(row.metric))}"


def _names(row: SeriesRow) -> tuple[str, str, str]:
    return row.site, row.sensor, row.metric


def _contains(row: SeriesRow, words: Iterable[str]) -> bool:
    text = f"{row.source} {row.site} {row.sensor} {row.metric}".lower()
    return all(word in text for word in words)
