"""Application metrics that are beyond a limit, missing, delayed or lost."""

from collections.abc import Iterator
from datetime import UTC, datetime

from edge.health.problems import Kind, Problem, deployment_subject
from edge.health.rows import FleetRows, SeriesExcursion
from edge.telemetry.excursions import REPEAT_INTERVAL, format_series
from edge.units import MINUTE

RECOVERY_TIME = 2 * MINUTE
"""Seconds within the limit until an alert ends, unless the value has crossed it repeatedly."""


def check_limits(rows: FleetRows) -> Iterator[Problem]:
    for row in rows.excursions:
        if is_current(row, rows.now):
            yield limit_problem(row, rows.now)


def is_current(row: SeriesExcursion, now: float) -> bool:
    """Return whether an excursion starts an alert, or keeps its alert open."""
    if _is_firing(row, now):
        return True
    if row.excursion.is_interrupted:
        return False
    is_end_due = row.notified_until < row.excursion.ended_at
    return row.has_alert and (is_end_due or not _has_recovered(row, now))


def _has_recovered(row: SeriesExcursion, now: float) -> bool:
    excursion = row.excursion
    return now - excursion.ended_at >= (REPEAT_INTERVAL if excursion.is_repeated else RECOVERY_TIME)


def _is_firing(row: SeriesExcursion, now: float) -> bool:
    """Return whether the value is beyond the limit, or has just crossed it once more."""
    excursion = row.excursion
    if excursion.is_interrupted:
        return False
    has_returned = excursion.is_repeated and 0 < row.notified_until <= excursion.last_at
    return not excursion.ended_at or (has_returned and not _has_recovered(row, now))


def limit_problem(row: SeriesExcursion, now: float) -> Problem:
    """Describe an active or finished excursion."""
    excursion = row.excursion
    limit = excursion.limit
    ended_at = min(excursion.ended_at, now)  # its last window may still be open
    state = f"{limit.side} {limit.value:g}{' repeatedly' if excursion.is_repeated else ''}"
    period = f"has been {state} since {_format_time(excursion.began_at)}"
    if ended_at:
        period = f"was {state} from {_format_time(excursion.began_at)} to {_format_time(ended_at)}"
    elif excursion.repeated_at:
        period += f", this time since {_format_time(excursion.repeated_at)}"
    period += " UTC (approximate times)" if excursion.is_approximate else " UTC"
    if excursion.is_interrupted:
        period += ", when its workload stopped"
    extreme = "lowest" if limit.side == "below" else "peak"
    name = format_series(row.key)
    subject = deployment_subject(f"{name} ({limit.name})", row.site)
    return Problem(
        Kind.METRIC_LIMIT,
        subject,
        "warning" if _is_firing(row, now) else "uncertain",
        f"{name} {period}, {extreme} {excursion.peak:g} (rule {limit.rule})",
        f"edgectl metrics {subject.deployment}",
        began_at=excursion.began_at,
        ended_at=ended_at,
    )


def check_silence(rows: FleetRows) -> Iterator[Problem]:
    online = {each.site for each in rows.devices.values() if each.reporting}
    for row in rows.silent_sensors:
        subject = deployment_subject(format_series(row.key), row.site)
        summary = f"{subject.name} has no readings"
        remedy = "check the sensor, and the names in the alert rule"
        if row.last_at:
            summary += f" since {_format_time(row.last_at)} UTC"
            remedy = "check the sensor, or forget a removed sensor"
        is_offline = bool(row.site) and row.site not in online
        if is_offline:
            summary += f": site {row.site} is offline"
            remedy = "check the site's power and uplink"
        yield Problem(
            Kind.METRIC_MISSING,
            subject,
            "warning" if row.is_overdue else "uncertain",
            summary,
            f"edgectl metrics {subject.deployment}; {remedy}",
            code="site-offline" if is_offline else "",
        )


def check_storage(rows: FleetRows) -> Iterator[Problem]:
    """Yield the hub's own losses and delays. A device reports those of its spool as faults."""
    yield from rows.series_problems


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M}"
