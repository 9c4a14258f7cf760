"""Withdraws the current value of each series whose readings cannot reach the hub."""

from collections.abc import Container, Iterable

from msgspec.structs import replace

from edge.api.series import SeriesRow

ALERTING_STATES = frozenset({"above", "below", "missing"})


def mark_unreachable(
    rows: Iterable[SeriesRow], lost_devices: Container[str], *, has_broker: bool
) -> list[SeriesRow]:
    """Return the series, with those of lost devices stale. Without a broker, all are."""
    return [_as_stale(e) if e.node in lost_devices or not has_broker else e for e in rows]


def _as_stale(row: SeriesRow) -> SeriesRow:
    """Return a series without its current value. An alert stays."""
    if row.state in ALERTING_STATES:
        return replace(row, value=None, low=None, high=None)
    return replace(row, value=None, low=None, high=None, state="stale", limit=None)
