"""The five checks of the soak test. Each yields a sentence for each violation."""

from collections import Counter
from collections.abc import Iterator

from tests.soak.observations import (
    DATAGRAMS,
    MESSAGES,
    ROWS,
    Attempt,
    Diagnosis,
    Observations,
    ServerReport,
    Takeover,
)

GRACE = 30.0
"""Seconds for clients to recover once `ps` is green. TCP's retransmissions need some of them."""
OUTAGE_REPORTED_AFTER = 90.0
RECOVERY_NOTICED_AFTER = 3.0
"""Seconds in which every client makes another attempt."""
QUIET_AFTER = 200.0
"""An alert resolves 120 s after its cause, and a failed backup is repeated within 60 s."""
HISTORY_ALERTS = frozenset({"flapping"})
"""These count the past hour's restarts, of which the soak test causes many."""
OUTAGE_ALERTS = frozenset({"device-gone", "workload-down"})
"""The alerts that say that a service is down. Others may be left over from earlier events."""
GROWTH_ALLOWED = {
    "memory_kib": 8 * 1024,
    "open_files": 8,
    "disk_kib": 8 * 1024,
    "files": 150,
    "firewall_lines": 60,
    "interfaces": 3,
    "containers": 12,  # devices create standby containers when they are idle
    "duplicate_containers": 1,
    "volumes": 2,
    "images": 1,
    "copies": 1,  # of replicated volumes; an old one stays until the new standby has its own
}
"""What caches, bounded logs and a different number of replicas may add."""
PROCESS_METRICS = frozenset({"memory_kib", "open_files"})


def check_data(seen: Observations) -> Iterator[str]:
    """1. No acknowledged row or message is lost, and none is out of reach without an alert.

    A takeover may lose the rows that are younger than the age that it reports for the copy, if the
    diverged volume has them.
    """
    for takeover in seen.takeovers:
        yield from _takeover_losses(seen, takeover)
    excused = frozenset().union(*(each.missing for each in seen.takeovers))
    for audit in seen.audits:
        keys = audit.missing - excused if audit.store == ROWS else audit.missing
        if not keys:
            continue
        missing = f"{len(keys)} acknowledged {audit.store}, such as {min(keys)},"
        if not audit.is_displaced:
            yield f"{missing} are lost"
        elif "data-left-behind" not in audit.alerts:
            yield f"{missing} are out of reach without an alert"


def check_connections(seen: Observations) -> Iterator[str]:
    """2. A long-lived TCP connection continues or is reset, and a UDP sender is heard again."""
    yield from _noticed_restarts(seen)
    if not _has_been_stable(seen):
        return
    limit = seen.placements[-1].at - GRACE * seen.slowdown
    rows = acknowledged(seen, ROWS)
    for connection in seen.connections:
        if connection.ended_at is None:
            missed = [row for row in rows if row.started_at > connection.last_data_at]
            if missed and missed[0].ended_at < limit:
                yield f"the connection of {connection.client} hangs: {len(missed)} rows missed"
    for (work, client), attempts in seen.attempts.items():
        if work == DATAGRAMS and all(each.error for each in attempts if each.ended_at > limit):
            yield f"the UDP sender of {client} is not heard although all replicas are healthy"


def check_stops(seen: Observations) -> Iterator[str]:
    """3. Every planned stop delivers the stop signal and waits for it."""
    if _has_been_stable(seen):
        for (device, slot), count in sorted(vanished_servers(seen).items()):
            yield f"{count} container of {slot} on {device} ended without a complete shutdown"


def check_alerts(seen: Observations) -> Iterator[str]:
    """4. Doctor and the alerts report an outage of 90 s, and go quiet when it is over."""
    for diagnosis in seen.diagnoses:
        outage = outage_length(seen, diagnosis.at)
        if is_within_long_outage(seen, diagnosis):
            if not diagnosis.problems:
                yield f"clients have failed for {outage:.0f} s, and doctor finds no problem"
            if OUTAGE_ALERTS.isdisjoint(diagnosis.alerts):
                yield f"clients have failed for {outage:.0f} s, and no alert reports it"
        elif not is_quiet(diagnosis) and working_time(seen, diagnosis.at) >= QUIET_AFTER:
            remaining = "; ".join((*diagnosis.problems, *diagnosis.alerts))
            yield f"clients have worked for {QUIET_AFTER:.0f} s, but these remain: {remaining}"


def check_growth(seen: Observations) -> Iterator[str]:
    """5. Resource use does not grow with the number of events.

    It has grown if all of the last third of the samples exceed all of the first third.
    """
    for (owner, metric), values in sorted(resource_series(seen).items()):
        third = max(len(values) // 3, 1)
        before, after = max(values[:third]), min(values[-third:])
        if after > before + GROWTH_ALLOWED[metric]:
            yield f"{metric} of {owner} grew from {before} to {after}: {values}"


CHECKS = (check_data, check_connections, check_stops, check_alerts, check_growth)


def violations(seen: Observations, checks=CHECKS) -> list[str]:
    """Run checks, and label each violation with the number of its check."""
    return [f"check {CHECKS.index(each) + 1}: {text}" for each in checks for text in each(seen)]


def acknowledged(seen: Observations, work: str) -> list[Attempt]:
    """Return the successful attempts of one kind of work by all clients, oldest first."""
    lists = (attempts for (kind, _), attempts in seen.attempts.items() if kind == work)
    successes = (each for attempts in lists for each in attempts if not each.error)
    return sorted(successes, key=lambda attempt: attempt.ended_at)


def outage_length(seen: Observations, now: float) -> float:
    """Return the longest time for which some kind of work has failed for all clients."""
    last_successes: dict[str, float] = {}
    for (work, _), attempts in seen.attempts.items():
        successes = (e.ended_at for e in reversed(attempts) if not e.error and e.ended_at <= now)
        last = next(successes, attempts[0].started_at if attempts else now)
        last_successes[work] = max(last, last_successes.get(work, last))
    return now - min(last_successes.values(), default=now)


def is_within_long_outage(seen: Observations, diagnosis: Diagnosis) -> bool:
    """Whether clients kept failing afterwards. If not, doctor may have seen the recovery first."""
    until = diagnosis.at + diagnosis.duration + RECOVERY_NOTICED_AFTER * seen.slowdown
    has_passed = any(each and each[-1].ended_at >= until for each in seen.attempts.values())
    outages = (outage_length(seen, diagnosis.at), outage_length(seen, until))
    return has_passed and min(outages) >= OUTAGE_REPORTED_AFTER


def working_time(seen: Observations, now: float) -> float:
    """Return for how long no row or message has failed. A datagram may get lost."""
    lists = [attempts for (work, _), attempts in seen.attempts.items() if work in {ROWS, MESSAGES}]
    failures = [e.ended_at for attempts in lists for e in attempts if e.error and e.ended_at <= now]
    starts = [attempts[0].started_at for attempts in lists if attempts]
    return now - max([*failures, *starts], default=now)


def is_quiet(diagnosis: Diagnosis) -> bool:
    """Whether neither doctor nor an alert reports a current problem."""
    return not diagnosis.problems and set(diagnosis.alerts) <= HISTORY_ALERTS


def running_servers(seen: Observations) -> Counter[tuple[str, str]]:
    """Count, by (device, slot), the containers that have reported a start and no end."""
    ended = {report.container for report in seen.reports if report.kind != "started"}
    first_reports: dict[str, ServerReport] = {}
    for report in seen.reports:
        first_reports.setdefault(report.container, report)  # a report can arrive twice
    return Counter(
        (report.device, report.slot)
        for report in first_reports.values()
        if report.container not in ended
        and not any(device == report.device and at > report.at for device, at in seen.boots)
    )


def vanished_servers(seen: Observations) -> Counter[tuple[str, str]]:
    """Count the containers that have reported no end, and that `ps` no longer shows."""
    return running_servers(seen) - Counter(seen.placements[-1].servers)


def resource_series(seen: Observations) -> dict[tuple[str, str], list[int]]:
    """Return the samples of each process, and sums over the fleet, because replicas move."""
    series: dict[tuple[str, str], list[int]] = {}
    for sample in seen.resources:
        totals: Counter[tuple[str, str]] = Counter()
        for (owner, metric), value in sample.items():
            totals[owner if metric in PROCESS_METRICS else "the fleet", metric] += value
        for key, value in totals.items():
            series.setdefault(key, []).append(value)
    return series


def _takeover_losses(seen: Observations, takeover: Takeover) -> Iterator[str]:
    """The lag counts back from when the standby noticed the loss, which is after the power cut."""
    copied_at = takeover.lost_at - takeover.lag
    older = takeover.missing & {
        row.key
        for (work, _), attempts in seen.attempts.items()
        for row in attempts
        if work == ROWS and row.ended_at < copied_at
    }
    if older:
        age = f"older than the reported {takeover.lag} s"
        yield f"a takeover lost {len(older)} rows that are {age}, such as {min(older)}"
    if gone := takeover.missing - takeover.diverged:
        yield f"the diverged volume lacks {len(gone)} rows of a takeover, such as {min(gone)}"


def _has_been_stable(seen: Observations) -> bool:
    """Whether `ps` has shown the same healthy replicas for `GRACE`."""
    if not seen.placements or seen.placements[-1].servers is None:
        return False
    newest = seen.placements[-1]
    for placement in reversed(seen.placements):
        if placement.servers != newest.servers:
            return False
        if newest.at - placement.at >= GRACE * seen.slowdown:
            return True
    return False


def _noticed_restarts(seen: Observations) -> Iterator[str]:
    """A restart of a daemon must fail no request and end no connection."""
    for start, end in seen.seamless[-1:]:
        for connection in seen.connections:
            if connection.ended_at is not None and start <= connection.ended_at <= end:
                yield f"the restart ended the connection of {connection.client}"
        for (work, client), attempts in seen.attempts.items():
            errors = [e.error for e in attempts if e.error and start <= e.started_at <= end]
            if errors and work != DATAGRAMS:
                yield f"the restart failed {len(errors)} {work} of {client}: {errors[0]}"
