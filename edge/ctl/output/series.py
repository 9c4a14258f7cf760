"""Formats application metrics as table rows, JSON and CSV."""

import csv
import io
import re
from collections.abc import Iterable

from edge.api.series import PointRow, SeriesRow
from edge.ctl.output import tables
from edge.text_utils import replace_unprintable
from edge.units import format_number

CSV_COLUMNS = ("time", "source", "sensor", "metric", "min", "last", "max", "approximate", "seconds")
_FORMULA_START = re.compile(r'(^|;)(?=[\s"]*[-+=@])')
"""Where a spreadsheet would begin a formula. In many locales, a semicolon starts a new cell."""


def format_series(rows: Iterable[SeriesRow], now: float, *, is_wide: bool = False) -> str:
    """Format the table of `edgectl metrics`."""
    titles = ("SOURCE", "SENSOR", "METRIC", "VALUE", "AGE", "STATE")
    lines = (
        (
            row.source,
            row.sensor,
            row.metric,
            _format_value(row.value),
            tables.format_age(row.at, now),
            _format_state(row, now),
            *((_format_value(row.low), _format_value(row.high), row.node) if is_wide else ()),
        )
        for row in rows
    )
    return tables.format_table((*titles, "MIN", "MAX", "NODE") if is_wide else titles, lines)


def _format_value(value: float | None) -> str:
    return "" if value is None else f"{value:.12g}"


def _format_state(row: SeriesRow, now: float) -> str:
    if row.state not in {"above", "below"}:
        return row.state
    return f"{row.state} {_format_value(row.limit)} for {tables.format_age(row.since, now)}"


def point_record(row: SeriesRow, point: PointRow) -> dict[str, str | float]:
    """Return the exported fields of a point, with its time in UTC."""
    at = f"{tables.format_time(point.at).replace(' ', 'T')}Z"
    values = (point.low, point.last, point.high, point.is_approximate, point.seconds)
    return dict(zip(CSV_COLUMNS, (at, row.source, row.sensor, row.metric, *values), strict=True))


def format_csv(lines: Iterable[Iterable[str | float]]) -> str:
    """Format CSV lines, in which no text can become a spreadsheet formula."""
    output = io.StringIO()
    csv.writer(output, lineterminator="\n").writerows(map(_format_cell, each) for each in lines)
    return output.getvalue()


def _format_cell(value: str | float) -> str:
    if isinstance(value, str):
        return _FORMULA_START.sub(r"\1'", replace_unprintable(value))
    return str(value).lower() if isinstance(value, bool) else format_number(value)
