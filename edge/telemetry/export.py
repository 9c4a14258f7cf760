"""The exported form of application metrics: one record for each point or total."""

from datetime import UTC, datetime, tzinfo

from edge.api.series import PointRow, SeriesRow, TotalRow
from edge.errors import ConfigError
from edge.rollout.windows import load_zone
from edge.telemetry.metric_units import unit_of
from edge.telemetry.series import SeriesPoint

CSV_COLUMNS = ("time", "source", "sensor", "metric", "min", "last", "max", "approximate", "seconds")
TOTAL_COLUMNS = (
    *("date", "site", "source", "sensor", "metric", "total", "unit", "estimated"),
    *("start", "end", "zone"),
)


def point_record(row: SeriesRow, point: PointRow | SeriesPoint) -> dict[str, str | float]:
    """Return the exported fields of a point, with its time in UTC."""
    at = format_time(point.at)
    values = (point.low, point.last, point.high, point.is_approximate, point.seconds)
    return dict(zip(CSV_COLUMNS, (at, row.source, row.sensor, row.metric, *values), strict=True))


def total_record(row: SeriesRow, total: TotalRow) -> dict[str, str | float | None]:
    """Return the exported fields of an hourly or daily total, with times in its own zone."""
    start = _format_local_time(total.start, total.zone)
    end = _format_local_time(total.end, total.zone)
    series = (row.site, row.source, row.sensor, row.metric)
    amount = (total.value, unit_of(row.metric), total.is_estimated)
    values = (start.partition("T")[0], *series, *amount, start, end, total.zone)
    return dict(zip(TOTAL_COLUMNS, values, strict=True))


def require_zone(name: str) -> tzinfo:
    """Load a time zone, or raise `ConfigError`; falling back to UTC could give wrong dates."""
    zone = load_zone(name)
    if zone is None:
        raise ConfigError(f"unknown time zone {name[:64]!r}; install or update tzdata")
    return zone


def format_time(at: float) -> str:
    """Format a time as ISO 8601 in UTC; "?" if it is out of range."""
    try:
        return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"
    except OverflowError, ValueError, OSError:  # a hub may send any number
        return "?"


def _format_local_time(at: float, zone_name: str) -> str:
    zone = require_zone(zone_name)
    try:
        return datetime.fromtimestamp(at, zone).isoformat()
    except OverflowError, ValueError, OSError:
        return "?"
