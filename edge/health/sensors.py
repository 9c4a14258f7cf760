"""Application metrics that are beyond a limit, missing, delayed or lost."""

from collections.abc import Iterator
from datetime import UTC, datetime

from edge.api.series import DroppedPoints, HeldBatches
from edge.health.problems import Kind, Problem, Subject, deployment_subject, device_subject
from edge.health.rows import FleetRows, SeriesExcursion
from edge.telemetry.excursions import REPEAT_INTERVAL, format_series
from edge.text_utils import pluralise
from edge.units import HOUR, MINUTE

RECOVERY_TIME = 2 * MINUTE
"""Seconds within the limit until an alert ends, unless the value has crossed it repeatedly."""
LOSS_SHOWN_FOR = HOUR
HOLD_SHOWN_FOR = 5 * MINUTE
"""Longer than a device waits before it sends a batch again."""
DATABASE = Subject("metrics.db")
CLOCK_ADVICE = "check the clocks of the device and the hub"
CAUSES = {
    "size-limit": ("its database is full", "raise metrics_max_size, or lower metrics_retention"),
    "too-many-series": ("the device has too many series", "edgectl metrics forget --help"),
    "wrong-source": ("they name another site or device", "edgectl describe node {node}"),
    "malformed": ("they are malformed", "edgectl describe node {node}"),
    "unreadable": ("it cannot decode them", "upgrade the hub"),
    "too-old": ("they are too old", CLOCK_ADVICE),
    "future": ("their time is in the future", CLOCK_ADVICE),
    "rate-limit": ("the device exceeds its rate limit", "wait, or raise metrics_max_size"),
}
"""Why the hub drops or defers points → explanation and advice."""


def check_limits(rows: FleetRows) -> Iterator[Problem]:
    for row in rows.excursions:
        if is_current(row, rows.now):
            yield limit_problem(row, rows.now)


def is_current(row: SeriesExcursion, now: float) -> bool:
    """Return whether an excursion starts an alert, or keeps its alert open."""
    if _is_firing(row, now):
        return True
    is_end_due = row.notified_until < row.excursion.ended_at
    return row.has_alert and (is_end_due or not _has_recovered(row, now))


def _has_recovered(row: SeriesExcursion, now: float) -> bool:
    excursion = row.excursion
    return now - excursion.ended_at >= (REPEAT_INTERVAL if excursion.is_repeated else RECOVERY_TIME)


def _is_firing(row: SeriesExcursion, now: float) -> bool:
    """Return whether the value is beyond the limit, or has just crossed it once more."""
    excursion = row.excursion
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
    name = format_series(row.key)
    subject = deployment_subject(f"{name} ({limit.name})", row.site)
    return Problem(
        Kind.METRIC_LIMIT,
        subject,
        "warning" if _is_firing(row, now) else "uncertain",
        f"{name} {period} UTC, peak {excursion.peak:g} (rule {limit.rule})",
        f"edgectl metrics {subject.deployment}",
        began_at=excursion.began_at,
        ended_at=ended_at,
    )


def check_silence(rows: FleetRows) -> Iterator[Problem]:
    for row in rows.silent_sensors:
        subject = deployment_subject(format_series(row.key), row.site)
        summary = f"{subject.name} has no readings"
        remedy = "check the sensor, and the names in the alert rule"
        if row.last_at:
            summary += f" since {_format_time(row.last_at)} UTC"
            remedy = "check the sensor and the site's uplink, or forget a removed sensor"
        yield Problem(
            Kind.METRIC_MISSING,
            subject,
            "warning" if row.is_overdue else "uncertain",
            summary,
            f"edgectl metrics {subject.deployment}; {remedy}",
        )


def check_storage(rows: FleetRows) -> Iterator[Problem]:
    """Yield the hub's own losses and delays. A device reports those of its spool as faults."""
    for name, (summary, advice) in sorted(rows.metrics_losses.items()):
        yield Problem(Kind.METRICS_DROPPED, Subject(name), "warning", summary, advice)
    for name, (summary, advice) in sorted(rows.metrics_faults.items()):
        yield Problem(Kind.METRICS_DELAYED, Subject(name), "warning", summary, advice)


def check_intake(rows: FleetRows) -> Iterator[Problem]:
    storage = rows.series_storage
    if storage.error or storage.has_clock_jumped:
        cause = storage.error or "its clock has jumped"
        summary = f"the hub cannot store readings or check their limits: {cause}"
        advice = "check the hub's disk and clock; the devices keep their readings meanwhile"
        yield Problem(Kind.METRICS_DELAYED, DATABASE, "warning", summary, advice)
    if storage.corrupt_at and abs(rows.now - storage.corrupt_at) < LOSS_SHOWN_FOR:
        summary = "the hub's history of readings was corrupt, and was moved to metrics.db.corrupt"
        yield Problem(Kind.METRICS_DROPPED, DATABASE, "warning", summary, "check the hub's disk")
    for dropped in storage.dropped:
        if abs(rows.now - dropped.at) < LOSS_SHOWN_FOR:
            action = f"dropped {pluralise(dropped.points, 'point')}"
            yield from _intake_problem(rows, Kind.METRICS_DROPPED, action, dropped)
    for held in storage.held:
        if abs(rows.now - held.at) < HOLD_SHOWN_FOR:
            yield from _intake_problem(rows, Kind.METRICS_DELAYED, "defers points", held)


def _intake_problem(
    rows: FleetRows, kind: Kind, action: str, entry: DroppedPoints | HeldBatches
) -> Iterator[Problem]:
    device = rows.devices.get(entry.node)
    if entry.reason not in CAUSES or (entry.node and not (device and device.approved)):
        return  # an unapproved device and a recovering hub are problems of their own
    cause, advice = CAUSES[entry.reason]
    summary = f"the hub {action}{f' of {entry.node}' if device else ''}: {cause}"
    subject = device_subject(device) if device else DATABASE
    yield Problem(kind, subject, "warning", summary, advice.format(node=entry.node))


def _format_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%d %H:%M}"
