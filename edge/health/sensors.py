"""Application metrics that are beyond a limit, missing, delayed or lost."""

from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from functools import partial

from edge.api.series import DEFAULT_ZONE, SeriesRow
from edge.health.problems import Kind, Problem, deployment_subject
from edge.health.rows import FleetRows, SeriesExcursion
from edge.model.metrics import AlertRule
from edge.names import workload_of
from edge.rollout.windows import load_zone
from edge.telemetry.excursions import REPEAT_INTERVAL, Excursion, format_series, matches_sensor
from edge.telemetry.metric_units import with_unit
from edge.trust.sites import signed_zone
from edge.util.text_utils import join_truncated
from edge.util.units import MINUTE

RECOVERY_TIME = 2 * MINUTE
"""Seconds within the limit until an alert ends, unless the value has crossed it repeatedly."""
FIRST_READING_TIME = 10 * MINUTE
"""Seconds after a deploy in which a workload need not have recorded anything."""


def check_limits(rows: FleetRows) -> Iterator[Problem]:
    for row in rows.excursions:
        if is_current(row, rows.now):
            yield limit_problem(row, rows)


def is_current(row: SeriesExcursion, now: float) -> bool:
    """Return whether an excursion starts an alert, or keeps its alert open."""
    if _is_firing(row, now):
        return True
    if row.excursion.is_interrupted:
        return False
    is_end_due = row.notified_until < row.excursion.ended_at
    return row.has_alert and (is_end_due or not has_recovered(row.excursion, now))


def has_recovered(excursion: Excursion, now: float) -> bool:
    return now - excursion.ended_at >= (REPEAT_INTERVAL if excursion.is_repeated else RECOVERY_TIME)


def _is_firing(row: SeriesExcursion, now: float) -> bool:
    """Return whether the value is beyond the limit, or has just crossed it once more."""
    excursion = row.excursion
    if excursion.is_interrupted:
        return False
    has_returned = excursion.is_repeated and 0 < row.notified_until <= excursion.last_at
    return not excursion.ended_at or (has_returned and not has_recovered(excursion, now))


def limit_problem(row: SeriesExcursion, rows: FleetRows) -> Problem:
    """Describe an active or finished excursion."""
    now = rows.now
    format_time = partial(_format_time, rows, row.site)
    excursion = row.excursion
    limit = excursion.limit
    ended_at = min(excursion.ended_at, now)  # its last window may still be open
    began_at = excursion.alert_began_at
    is_repeated = excursion.repeated_at > began_at
    threshold = with_unit(f"{limit.value:g}", row.key.name)
    peak = with_unit(f"{excursion.peak:g}", row.key.name)
    state = f"{limit.side} {threshold}{' repeatedly' if is_repeated else ''}"
    period = f"has been {state} since {format_time(began_at)}"
    if ended_at:
        period = f"was {state} from {format_time(began_at)} to {format_time(ended_at)}"
    elif is_repeated:
        period += f", this time since {format_time(excursion.repeated_at)}"
    if excursion.is_approximate:
        period += " (approximate times)"
    if excursion.is_interrupted:
        period += ", when its workload stopped"
    extreme = "lowest" if limit.side == "below" else "peak"
    name = format_series(row.key)
    heading = format_heading([row.site], [limit.rule])
    subject = deployment_subject(f"{name} ({limit.name})", row.site)
    return Problem(
        Kind.METRIC_LIMIT,
        subject,
        "warning" if _is_firing(row, now) else "uncertain",
        f"{heading}: {name} {period}, {extreme} {peak}",
        f"edgectl metrics {subject.deployment}",
        rule=limit.rule,
        began_at=began_at,
        ended_at=ended_at,
    )


def check_silence(rows: FleetRows) -> Iterator[Problem]:
    online = {each.site for each in rows.devices.values() if each.reporting}
    for row in rows.silent_sensors:
        subject = deployment_subject(format_series(row.key), row.site)
        summary = f"{format_heading([row.site], [row.rule])}: {subject.name} has no readings"
        remedy = "check the sensor, and the names in the alert rule"
        if row.last_at:
            summary += f" since {_format_time(rows, row.site, row.last_at)}"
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
            rule=row.rule,
        )


def format_heading(sites: Iterable[str], rules: Iterable[str]) -> str:
    """Return the start of a sensor alert's text: its sites and its rules.

    They come first so that a truncated email subject still shows them.
    """
    parts = (join_truncated(sorted(set(names) - {""})) for names in (sites, rules))
    return ": ".join(filter(None, parts))


def check_rules(rows: FleetRows) -> Iterator[Problem]:
    """Yield a problem for each alert rule that matches no series, and so cannot fire."""
    for workload in rows.workloads:
        deployment = rows.effective.get(workload.deployment.name, workload.deployment)
        spec = deployment.workloads_by_name.get(workload.replicas[0].workload)
        if spec is None or deployment.name not in rows.series:
            continue
        own = [e for e in rows.series[deployment.name] if workload_of(e.source) == spec.name]
        is_new = abs(rows.now - deployment.issued_at) < FIRST_READING_TIME
        awaited = {name for e in spec.collect for name in e.values} - {e.metric for e in own}
        for name, rule in spec.alerts.items():
            if is_new and (not own or rule.metric in awaited):
                continue
            if mismatch := _describe_mismatch(rule, own):
                subject = deployment_subject(f"{deployment.name}/{spec.name} {name}")
                summary = f"alert rule {name} of {deployment.name}/{spec.name} {mismatch}"
                advice = f"edgectl metrics {deployment.name}, and compare the names in the rule"
                yield Problem(Kind.RULE_UNMATCHED, subject, "notice", summary, advice)


def _describe_mismatch(rule: AlertRule, series: Sequence[SeriesRow]) -> str:
    sensors = {each.sensor for each in series if each.metric == rule.metric}
    if not sensors:
        known = join_truncated(sorted({each.metric for each in series})) or "none yet"
        return f"matches no series: there is no metric {rule.metric} (recorded: {known})"
    unmatched = [p for p in rule.sensors if not any(matches_sensor(p, each) for each in sensors)]
    return f"matches no sensor {join_truncated(unmatched)} with {rule.metric}" if unmatched else ""


def check_storage(rows: FleetRows) -> Iterator[Problem]:
    """Yield the hub's own losses and delays. A device reports those of its spool as faults."""
    yield from rows.series_problems


def _format_time(rows: FleetRows, site: str, at: float) -> str:
    """Format a time in a site's zone. Each time names its zone, which changes in the summer."""
    name = signed_zone(rows.ledger, site) or rows.time_zones.get(site, DEFAULT_ZONE)
    zone = load_zone(name) or UTC
    return f"{datetime.fromtimestamp(at, zone):%Y-%m-%d %H:%M %Z}"
