"""Formats application metrics as table rows, JSON and CSV."""

from collections.abc import Iterable

from edge.api.series import SeriesRow
from edge.telemetry.export import CSV_COLUMNS, point_record
from edge.telemetry.metric_units import with_unit
from edge.tools.ctl.output import tables
from edge.util.csv_text import format_csv

__all__ = ["CSV_COLUMNS", "format_csv", "format_series", "point_record"]


def format_series(rows: Iterable[SeriesRow], now: float, *, is_wide: bool = False) -> str:
    """Format the table of `edgectl metrics`."""
    titles = ("SOURCE", "SENSOR", "METRIC", "VALUE", "AGE", "STATE")
    lines = (
        (
            row.source,
            row.sensor,
            row.metric,
            _format_value(row, row.value),
            tables.format_age(row.at, now),
            _format_state(row, now),
            *(_format_wide_cells(row) if is_wide else ()),
        )
        for row in rows
    )
    return tables.format_table((*titles, "MIN", "MAX", "NODE") if is_wide else titles, lines)


def _format_wide_cells(row: SeriesRow) -> tuple[str, ...]:
    return _format_value(row, row.low), _format_value(row, row.high), row.node


def _format_value(row: SeriesRow, value: float | None) -> str:
    return "" if value is None else with_unit(f"{value:.12g}", row.metric)


def _format_state(row: SeriesRow, now: float) -> str:
    if row.state not in {"above", "below"}:
        return row.state
    return f"{row.state} {_format_value(row, row.limit)} for {tables.format_age(row.since, now)}"
