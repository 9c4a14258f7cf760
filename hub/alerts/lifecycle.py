"""The alert state machine: debounces, groups and resolves the problems that alert rules find.

- A problem (a `DetectedProblem`) must persist for its rule's delay before it starts an alert, and
  be absent for `RESOLVE_DELAY` before it resolves. A flapping condition is therefore one alert.
- Problems of one kind that start within `ALERT_GROUPING_WINDOW` of the first share an alert,
  however many devices they affect. Later ones start a new alert.
- Notifications go out shortly after an alert starts, when its extent is known. An alert that ends
  before then notifies nobody. Subjects that join later are announced together in an update.
- An excursion joins an alert only before its notification, so that none waits for an update.
- An excursion that resumes gets an update only if the latest notification described it as over.
- An occurrence notifies exactly once, even if it was over before the hub learned of it.
- An advisory problem shares no alert with a critical one, so an alert's severity never changes.
- A duplicate, which repeats a problem under its former kind, shares no alert with other problems.
- An outage starts no alert within its grace period, in which the site should recover by itself.

Each step takes the problems at ``now``, reads no clock and returns the next state. Only the alert
list survives a hub restart; the timers start again.
"""

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from msgspec import Struct, field, structs

from edge.api.alerts import CRITICAL_KINDS, AlertKind
from edge.health.sensors import format_heading
from edge.names import deployment_of
from edge.util.text_utils import join_truncated
from hub.alerts.models import Alert, AlertList, DetectedProblem

RESOLVE_DELAY = 120.0
"""Seconds that a problem must be absent before its alert ends; twice a device's reboot time."""
IMMEDIATELY_RESOLVED_KINDS = frozenset({"data-lost", "image-missing", "metric-limit"})
"""Problems that cannot flap, so their alerts end without `RESOLVE_DELAY`."""
SENSOR_KINDS = frozenset({"metric-limit", "metric-missing"})
ALERT_GROUPING_WINDOW = 600.0
"""Problems of one kind that start within this many seconds are grouped into one alert.

Devices that fail together are noticed at different times, because the broker drops each connection
after 1.5 times that device's keepalive interval.
"""
NOTIFY_DELAY = 30.0
"""Seconds from the start of an alert until its notification."""
RECURRENCE_DELAY = 20.0
"""Seconds that an outage which had ended must last again to notify; a restart takes less."""
OUTAGE_KINDS = frozenset({"workload-down", "device-gone"})
UPDATE_INTERVAL = 120.0
"""The least time in seconds from one notification of an alert to its next update."""
REPEATED_UPDATE_INTERVAL = 3600.0
"""The same, for series that have had an update before: those of one alert may flap in turn."""
ENDED_ALERTS_MAX = 100
PAST_OCCURRENCES_MAX = 1000
"""How many occurrences are remembered beyond the detected ones; a report may omit one briefly."""

ProblemKey = tuple[AlertKind, str]
GROUP_SUMMARIES: Mapping[AlertKind, tuple[str, str]] = {
    "device-gone": (
        "devices are down or unreachable, and their replicas run nowhere else",
        "edgectl get nodes",
    ),
    "address-conflict": ("sites have a conflict over their floating address", "edgectl doctor"),
    "address-down": ("sites have no device that holds their floating address", "edgectl doctor"),
    "voter-lost": ("sites lack a voter", "edgectl doctor"),
    "redundancy-lost": ("voters or standbys are down or sick", "edgectl doctor"),
    "work-unplaced": ("replicas cannot be scheduled", "edgectl ps"),
    "data-left-behind": (
        "replicas or volumes have data that was left behind or has diverged",
        "edgectl doctor",
    ),
    "replication-lag": ("replicas lack a recent copy of their volumes", "edgectl doctor"),
    "data-lost": ("volumes have lost data", "edgectl doctor"),
    "backup-stale": ("replicas lack a recent backup", "edgectl doctor"),
    "backup-failed": ("replicas have a problem with their backups", "edgectl doctor"),
    "volume-vanished": ("volumes lost all of their files", "edgectl doctor"),
    "disk-filling": ("devices are low on disk space", "edgectl get nodes -o wide"),
    "flapping": ("devices or replicas are flapping", "edgectl events"),
    "certificate-ending": ("certificates or keys need renewal", "edgectl doctor"),
    "device-sick": ("devices are online, but cannot do their work", "edgectl doctor"),
    "device-cloned": ("device keys are used by two machines", "edgectl doctor"),
    "device-degraded": ("devices report a fault or a fallback", "edgectl doctor"),
    "clock-wrong": ("devices have a wrong clock", "edgectl get nodes"),
    "rollout-failed": ("revisions have failed", "edgectl status"),
    "rollout-stuck": ("rollouts are stuck", "edgectl status"),
    "secret-unsealed": ("secrets are missing where they are needed", "edgectl secret sync"),
    "workload-down": ("workloads have no healthy replica", "edgectl ps"),
    "replica-unhealthy": ("replicas are not healthy", "edgectl ps"),
    "job-failed": ("jobs failed in their last run", "edgectl ps"),
    "job-missed": ("jobs missed a scheduled run", "edgectl doctor"),
    "log-forwarding-failed": ("collectors do not receive all log lines", "edgectl ps"),
    "metric-limit": ("series crossed a limit", "edgectl metrics"),
    "metric-missing": ("series have no recent readings", "edgectl metrics"),
    "metrics-dropped": ("devices or parts of the hub have dropped readings", "edgectl doctor"),
    "metrics-delayed": (
        "devices or parts of the hub have readings that are held up",
        "edgectl doctor",
    ),
    "hub-write-failed": ("the hub cannot store changes", "edgectl doctor"),
    "hub-disk-filling": ("the hub is low on disk space", "edgectl doctor"),
    "image-missing": ("images are missing on the hub", "edgectl get images"),
    "image-store-filling": ("the hub's image store is nearly full", "edgectl get images"),
    "alert-config-invalid": ("the hub cannot use alerts.toml", "edge-hub test-alert"),
    "notifications-failing": ("receivers do not get notifications", "edgectl events"),
    "broker-unreachable": ("the hub is not connected to the broker", "edgectl doctor"),
    "dashboard-down": ("the hub cannot open the dashboard's port", "edgectl doctor"),
    "upgrade-failed": ("devices rolled back an upgrade", "edgectl upgrade status"),
    "upgrade-stuck": ("devices are blocked or stuck in an upgrade", "edgectl upgrade status"),
}
"""Alert kind → summary and advice for an alert that affects several objects."""


class AlertState(Struct, frozen=True, kw_only=True):
    """The alerts and their debounce timers, carried between evaluations."""

    alerts: AlertList = field(default_factory=AlertList)
    pending_since: Mapping[ProblemKey, float] = field(default_factory=dict)
    """When each problem that has not yet raised an alert was first detected."""
    absent_since: Mapping[ProblemKey, float] = field(default_factory=dict)
    """When each problem of an open alert stopped being detected."""
    grace_since: Mapping[ProblemKey, float] = field(default_factory=dict)
    recurred_at: Mapping[ProblemKey, float] = field(default_factory=dict)
    """When each outage of an open alert came back, if that is within `RECURRENCE_DELAY`."""


def update_alerts(state: AlertState, problems: Sequence[DetectedProblem], now: float) -> AlertState:
    """Return the next state of all alerts, given the problems that the rules detect now."""
    current = {(e.kind, e.subject): e for e in _without_repeats(problems, state.alerts)}
    for key in current.keys() & {*state.absent_since, *state.recurred_at}:
        if current[key].is_site_closed and current[key].only_sustains:
            del current[key]  # it had recovered, and is back only because its site has closed
    grace_since = {
        key: now if each.only_sustains else state.grace_since.get(key, now)
        for key, each in current.items()
        if each.grace and (each.starts_grace or key in state.grace_since)
    }
    recovering = {key for key, since in grace_since.items() if now - since < current[key].grace}
    replaced = set(_superseded_keys(state.alerts, current))
    # An earlier outage that ended before its notification must not cut a grace period short.
    superseded = replaced | (recovering & {*state.absent_since} & _unnotified_keys(state.alerts))
    alerting = {(a.kind, s) for a in state.alerts.open for s in a.subjects} - superseded
    absent = {key: state.absent_since.get(key, now) for key in alerting - current.keys()}
    resolved = superseded | {
        key
        for key, since in absent.items()
        if now - since >= RESOLVE_DELAY or key[0] in IMMEDIATELY_RESOLVED_KINDS
    }
    pending = {
        key: state.pending_since.get(key, now)
        for key, each in current.items()
        if key not in alerting and not each.only_sustains
    }
    unexpected = sorted(pending.keys() - recovering)
    due = [current[key] for key in unexpected if now - pending[key] >= current[key].delay]
    recurred_at = _recent_recurrences(state, current, now)
    alerts = [_update(each, current, resolved, recurred_at, now) for each in state.alerts.open]
    over = {(each.kind, each.subject) for each in problems if each.is_over}
    alerts = [_mark_superseded(_keep_advice(each, over), replaced) for each in alerts]
    alerts = _start_or_extend(alerts, due, now)
    ended = [each for each in alerts if each.ended_at and each.is_told]
    updated = AlertList(
        open=tuple(each for each in alerts if not each.ended_at),
        ended=(*reversed(ended), *state.alerts.ended)[:ENDED_ALERTS_MAX],
        occurrences=_remember_occurrences(state.alerts.occurrences, problems, due),
    )
    joined = {(each.kind, each.subject) for each in due}
    return AlertState(
        alerts=updated,
        pending_since={key: since for key, since in pending.items() if key not in joined},
        absent_since={key: since for key, since in absent.items() if key not in resolved},
        grace_since=grace_since,
        recurred_at=recurred_at,
    )


def _keep_advice(alert: Alert, over: Container[ProblemKey]) -> Alert:
    """Mark the alert of a one-off event that is ``over``, but whose volume is still reported."""
    keeps_advice = any((alert.kind, each) in over for each in alert.subjects)
    return structs.replace(alert, keeps_advice=keeps_advice)


def _mark_superseded(alert: Alert, replaced: Container[ProblemKey]) -> Alert:
    """Mark an alert that has ended only because a new one takes its problem over."""
    if alert.ended_at and any((alert.kind, each) in replaced for each in alert.subjects):
        text = f"replaced by a new alert: {alert.text}"
        return structs.replace(alert, text=text, is_superseded=True)
    return alert


def _recent_recurrences(
    state: AlertState, current: Container[ProblemKey], now: float
) -> dict[ProblemKey, float]:
    times = {**state.recurred_at, **dict.fromkeys(state.absent_since, now)}
    return {
        key: at
        for key, at in times.items()
        if key[0] in OUTAGE_KINDS and key in current and abs(now - at) < RECURRENCE_DELAY
    }


def _unnotified_keys(alerts: AlertList) -> set[ProblemKey]:
    return {
        (alert.kind, subject)
        for alert in alerts.open
        for subject in (alert.unannounced if alert.is_told else alert.subjects)
    }


def _without_repeats(
    problems: Iterable[DetectedProblem], alerts: AlertList
) -> Iterator[DetectedProblem]:
    """Yield the problems, changed so that a one-off event does not notify a second time.

    Such a problem has an ``occurrence`` ID, and ``alerts`` remembers the IDs that were notified. A
    repeated one can keep its alert open, but cannot start a new one. It is left out once it is
    over.
    """
    notified = set(alerts.occurrences)
    for problem in problems:
        if problem.occurrence not in notified:
            yield problem
        elif not problem.is_over:
            yield structs.replace(problem, only_sustains=True)


def _superseded_keys(
    alerts: AlertList, current: Mapping[ProblemKey, DetectedProblem]
) -> Iterator[ProblemKey]:
    """Yield the key of each problem that is in an open alert, but now needs a new alert.

    For example, the problem was only an advisory and has become urgent. ``current`` has the
    problems of this evaluation.
    """
    for alert in alerts.open:
        for subject in alert.subjects:
            problem = current.get((alert.kind, subject))
            if problem and not problem.only_sustains and _needs_new_alert(alert, problem):
                yield alert.kind, subject


def _needs_new_alert(alert: Alert, problem: DetectedProblem) -> bool:
    if alert.kind in CRITICAL_KINDS:
        return bool(problem.occurrence) or problem.is_advisory != alert.is_advisory
    if alert.kind == "replication-lag":  # the advisory may have been open for months
        return alert.is_advisory and not problem.is_advisory
    return bool(alert.duplicate_of) and not problem.duplicate_of  # email and chat skipped it


def _remember_occurrences(
    notified: Sequence[str], problems: Iterable[DetectedProblem], due: Iterable[DetectedProblem]
) -> tuple[str, ...]:
    kept = {each.occurrence for each in problems}
    kept.update([each for each in notified if each not in kept][-PAST_OCCURRENCES_MAX:])
    new = (each.occurrence for each in due if each.occurrence)
    return (*(each for each in notified if each in kept), *new)


def _update(
    alert: Alert,
    current: Mapping[ProblemKey, DetectedProblem],
    resolved: set[ProblemKey],
    recurred: Container[ProblemKey],
    now: float,
) -> Alert:
    """Update an open alert: notify when due, and end it once all its problems have resolved."""
    subjects = tuple(each for each in alert.subjects if (alert.kind, each) not in resolved)
    if not subjects:
        is_cancelled = alert.problem_began_at and not alert.problem_ended_at
        text = f"no longer monitored: {alert.text}" if is_cancelled else alert.text
        return structs.replace(alert, text=text, ended_at=now, is_resolving=False)
    active = [current[k] for s in subjects if (k := (alert.kind, s)) in current]
    unannounced = tuple(each for each in alert.unannounced if (alert.kind, each) not in resolved)
    updated = structs.replace(
        alert, subjects=subjects, unannounced=unannounced, is_resolving=not active
    )
    if alert.announced_as_over:
        updated = _queue_resumed_excursions(updated, active, now)
    lasting = {each.subject for each in active if (each.kind, each.subject) not in recurred}
    if _is_notification_due(updated, lasting, now):
        updated = _mark_notified(updated, active, now)
    if active and not any(each.text for each in active):  # their rules cannot run yet
        return structs.replace(updated, is_resolving=alert.is_resolving)
    if active and alert.kind not in CRITICAL_KINDS:
        updated = structs.replace(updated, is_advisory=all(e.is_advisory for e in active if e.text))
    sites = [each.site for each in active if each.site]
    if alert.kind in SENSOR_KINDS and len(sites) == len(subjects):  # every subject's site is known
        updated = structs.replace(updated, sites=tuple(sorted(set(sites))))
    # Subjects that have recovered stay in the alert until they resolve, but not in its summary.
    named = [each.subject for each in active] or subjects
    if len(named) == 1 and not active:
        return updated
    text, advice = summarise_alert(alert.kind, named, active)
    return _with_period(structs.replace(updated, text=text, advice=advice), active)


def _queue_resumed_excursions(
    alert: Alert, problems: Sequence[DetectedProblem], now: float
) -> Alert:
    """Queue an update for the series that were announced as normal, but are beyond a limit now."""
    firing = {each.subject for each in problems if not (each.ended_at or each.only_sustains)}
    resumed = tuple(each for each in alert.announced_as_over if each in firing)
    since = now if resumed and not alert.unannounced else alert.unannounced_since
    return structs.replace(alert, unannounced=resumed, unannounced_since=since)


def _mark_notified(alert: Alert, problems: Sequence[DetectedProblem], now: float) -> Alert:
    # A problem has no text while its rule cannot run, and the alert then keeps its summary.
    over = (e.subject for e in problems if (e.ended_at if e.text else alert.problem_ended_at))
    resumed = set(alert.unannounced).intersection(alert.announced_as_over)
    return structs.replace(
        alert,
        is_told=True,
        notified_at=now,
        unannounced=(),
        announced_as_over=tuple(over),
        announced_as_resumed=tuple(sorted(resumed.union(alert.announced_as_resumed))),
    )


def _with_period(alert: Alert, problems: Sequence[DetectedProblem]) -> Alert:
    """Give an alert the times of its problems, if they have their own."""
    starts = [each.began_at for each in problems if each.began_at]
    if not starts:
        return alert
    ends = [each.ended_at for each in problems]
    return structs.replace(
        alert,
        problem_began_at=min(starts),
        problem_ended_at=max(ends) if all(ends) else 0.0,
        is_resolving=all(each.ended_at and each.only_sustains for each in problems),
    )


def _is_notification_due(alert: Alert, active: set[str], now: float) -> bool:
    if not alert.is_told:
        return bool(active) and now - alert.began_at >= NOTIFY_DELAY
    is_repeated = set(alert.unannounced).issubset(alert.announced_as_resumed)
    interval = REPEATED_UPDATE_INTERVAL if is_repeated else UPDATE_INTERVAL
    return (
        not active.isdisjoint(alert.unannounced)
        and abs(now - alert.unannounced_since) >= NOTIFY_DELAY  # the clock may be set back
        and abs(now - alert.notified_at) >= interval
    )


def _start_or_extend(alerts: list[Alert], due: list[DetectedProblem], now: float) -> list[Alert]:
    """Add newly detected problems to an open alert of the same cause, or start a new alert."""
    result = list(alerts)
    groups: dict[tuple[str, ...], list[DetectedProblem]] = {}
    for problem in due:
        groups.setdefault(_group_key(problem), []).append(problem)
    for problems in groups.values():
        matches = [i for i, each in enumerate(result) if _has_same_cause(each, problems[0], now)]
        if matches:
            result[matches[-1]] = _add_problems(result[matches[-1]], problems, now)
        else:
            alert = _start_alert(problems, now)
            if any(each.id == alert.id for each in result):
                alert = structs.replace(alert, id=f"{alert.id}-{len(result)}")
            result.append(alert)
    return result


def _group_key(problem: DetectedProblem) -> tuple[str, ...]:
    """Return what the problems of one new alert have in common.

    One-off events are kept apart by site and deployment. An event that is over leaves its alert's
    summary, so a lasting one in the same alert would hide it, even from the ended alerts.
    """
    if problem.occurrence:
        return _group_name(problem), problem.site, deployment_of(problem.subject)
    return (_group_name(problem),)


def _group_name(entry: Alert | DetectedProblem) -> str:
    """Return the key by which problems are grouped into one alert; it starts the alert's ID."""
    advisory = "-advisory" if entry.is_advisory else ""
    duplicate = "-duplicate" if entry.duplicate_of else ""
    return f"{entry.kind}{advisory}{duplicate}"


def _start_alert(problems: list[DetectedProblem], now: float) -> Alert:
    first = problems[0]
    empty = Alert(
        id=f"{_group_name(first)}-{now:.0f}",
        kind=first.kind,
        text="",
        began_at=now,
        joined_at=now,
        is_advisory=first.is_advisory,
        duplicate_of=first.duplicate_of,
    )
    alert = _add_problems(empty, problems, now)
    return _mark_notified(alert, problems, now) if first.occurrence else alert


def _has_same_cause(alert: Alert, problem: DetectedProblem, now: float) -> bool:
    if _group_name(alert) != _group_name(problem):
        return False
    if alert.is_told and (problem.kind == "metric-limit" or problem.occurrence):
        return False
    is_near = abs(now - alert.began_at) <= ALERT_GROUPING_WINDOW
    return not alert.ended_at and is_near


def _add_problems(alert: Alert, problems: list[DetectedProblem], now: float) -> Alert:
    names = sorted({*alert.subjects, *(each.subject for each in problems)})
    sites = sorted({*alert.sites, *(each.site for each in problems if each.site)})
    extended = structs.replace(
        alert, subjects=tuple(names), sites=tuple(sites), joined_at=now, is_resolving=False
    )
    if alert.is_told:
        extended = structs.replace(
            extended,
            unannounced=(*alert.unannounced, *(each.subject for each in problems)),
            unannounced_since=alert.unannounced_since if alert.unannounced else now,
        )
    text, advice = summarise_alert(alert.kind, names, problems)
    return _with_period(structs.replace(extended, text=text, advice=advice), problems)


def _format_details(problems: Sequence[DetectedProblem], heading: str = "") -> str:
    """List the problems of reachable sites, then the offline sites."""
    texts = [
        each.text.removeprefix(f"{heading}: ") or each.subject
        for each in problems
        if not each.is_site_offline
    ]
    parts = [join_truncated(texts, separator="; ")] if texts else []
    if offline := [each.site for each in problems if each.is_site_offline]:
        parts.append(
            f"offline sites: {join_truncated(sorted(set(offline)))} ({len(offline)} series)"
        )
    return "; ".join(parts)


def summarise_alert(
    kind: AlertKind, subjects: Sequence[str], problems: Sequence[DetectedProblem]
) -> tuple[str, str]:
    """Return an alert's summary and suggested fix, given the objects that it affects."""
    if len(subjects) == 1 and len(problems) == 1:
        return problems[0].text, problems[0].advice
    summary, advice = GROUP_SUMMARIES[kind]
    needs_details = kind.startswith("metric") or any(each.is_advisory for each in problems)
    if needs_details and len(problems) == len(subjects):  # no other view may have them
        first = min(problems, key=lambda each: each.is_site_offline)
        if kind in SENSOR_KINDS:
            leading = [each for each in problems if each.is_site_offline == first.is_site_offline]
            heading = format_heading((e.site for e in leading), (e.rule for e in leading))
            details = _format_details(problems, heading)
            return f"{heading}: {len(subjects)} {summary}: {details}", first.advice or advice
        return f"{len(subjects)} {summary}: {_format_details(problems)}", first.advice or advice
    if kind == "certificate-ending" and problems:  # `doctor` knows most only from this alert
        advice = problems[0].advice or advice
    return f"{len(subjects)} {summary}: {join_truncated(subjects)}", advice
