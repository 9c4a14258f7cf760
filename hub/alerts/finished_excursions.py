"""Raises one alert, already ended, for an excursion that was over before it could be notified."""

import hashlib
from collections.abc import Sequence

from msgspec.structs import replace

from edge.documents import Maintenance
from edge.health import FleetRows, Problem, sensors
from edge.health.rows import SeriesExcursion
from edge.util.text_utils import join_truncated
from edge.util.units import MINUTE
from hub.alerts.lifecycle import ENDED_ALERTS_MAX
from hub.alerts.models import Alert, AlertList

SEPARATE_ALERTS_MAX = 20
"""The most in one evaluation, so that a backlog does not push other alerts out of the outbox."""
LATE_AFTER = 2 * MINUTE


def report_excursions(
    alerts: AlertList, rows: FleetRows
) -> tuple[AlertList, list[SeriesExcursion]]:
    """Return the new alert list, and the excursions to mark as notified once that is stored."""
    firing = {name for each in alerts.open if each.is_told for name in each.subjects}
    windows = rows.ledger.newest(Maintenance)
    notified = []
    finished = []
    for row in rows.excursions:
        excursion = row.excursion
        problem = sensors.limit_problem(row, rows)
        ended_at = 0.0 if row.is_incomplete else excursion.ended_at
        if problem.subject.name in firing and sensors.is_current(row, rows.now):
            until = max(row.notified_until, ended_at or excursion.began_at)
            if until > row.notified_until or not row.has_alert:
                notified.append(replace(row, notified_until=until, has_alert=True))
        elif row.notified_until < ended_at and not problem.needs_attention:
            notified.append(replace(row, notified_until=ended_at, has_alert=False))
            is_deleted = problem.subject.deployment not in rows.ledger.deployments
            is_known = excursion.is_interrupted and row.notified_until
            if not (is_deleted or is_known) and not _is_silenced(problem, windows.get(row.site)):
                finished.append((problem, ended_at))
    groups = [finished[:-SEPARATE_ALERTS_MAX], *([e] for e in finished[-SEPARATE_ALERTS_MAX:])]
    known = {each.id for each in alerts.ended}
    created = (_create_alert(group, rows.now) for group in reversed(groups) if group)
    ended = (*(each for each in created if each.id not in known), *alerts.ended)
    return replace(alerts, ended=ended[:ENDED_ALERTS_MAX]), notified


def _is_silenced(problem: Problem, window: Maintenance | None) -> bool:
    if window is None:
        return False
    return window.issued_at - MINUTE <= problem.began_at and problem.ended_at <= window.until


def _create_alert(group: Sequence[tuple[Problem, float]], now: float) -> Alert:
    """The ID depends only on the excursions' subjects and ends, so a retry creates no second."""
    identity = repr([(problem.subject.name, ended_at) for problem, ended_at in group])
    problems = [problem for problem, _ in group]
    text = join_truncated((each.summary for each in problems), separator="; ")
    ended_at = max(each.ended_at for each in problems)
    return Alert(
        id=f"metric-limit-{hashlib.sha256(identity.encode()).hexdigest()[:16]}",
        kind="metric-limit",
        text=f"{text} (reported late)" if now - ended_at > LATE_AFTER else text,
        advice=problems[0].advice,
        began_at=now,
        joined_at=now,
        ended_at=now,
        reported_at=now,
        problem_began_at=min(each.began_at for each in problems),
        problem_ended_at=ended_at,
        subjects=tuple(sorted({each.subject.name for each in problems})),
        sites=tuple(sorted({each.subject.site for each in problems})),
        is_told=True,
    )
