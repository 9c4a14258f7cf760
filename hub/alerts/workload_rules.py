"""Alert rules for workloads without a healthy replica, and for failed and missed jobs."""

from collections.abc import Iterable, Iterator

from msgspec import structs

from edge import placement, workload_health
from edge.api.nodes import ReplicaRow
from edge.services import log_policy
from edge.workload_health import WorkloadInput, WorkloadProblem
from hub.alerts.inputs import AlertInput
from hub.alerts.models import DetectedProblem
from hub.api import rows

OUTAGE_ALERT_DELAY = 30.0
"""Seconds without a healthy replica before an alert; a restart or a failover takes less."""
FIRST_PULL_ALERT_DELAY = 600.0
"""The delay for a new deployment that is still pulling its image, and has no users yet."""


def check_workloads(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield workloads that are down, and jobs that failed or missed a run.

    If an unreachable device may still be running them, `device-gone` is the alert to start.
    """
    view = snapshot.view
    replicas = rows.replica_rows(view)
    fleet = WorkloadInput(
        now=snapshot.now,
        replicas=[_mark_crashing(row, snapshot) for row in replicas],
        deployments=view.ledger.deployments,
        device_states={
            e.name: snapshot.device_connectivity(e).state for e in view.statuses.values()
        },
    )
    problems = list(workload_health.find_problems(fleet))
    reported = {row.slot for problem in problems for row in problem.replicas}
    yield from _unhealthy_replicas((e for e in replicas if e.slot not in reported), snapshot)
    yield from _log_forwarding(replicas, snapshot)
    for problem in problems:
        sites = {row.site for row in problem.replicas}
        yield DetectedProblem(
            kind=problem.kind,
            subject=problem.subject,
            site=min(sites) if len(sites) == 1 else "",
            text=problem.summary,
            advice=problem.advice,
            delay=_delay(problem, snapshot.now),
            only_sustains=not problem.is_confirmed or sites <= snapshot.maintenance_sites,
        )


def _unhealthy_replicas(
    replicas: Iterable[ReplicaRow], snapshot: AlertInput
) -> Iterator[DetectedProblem]:
    """Yield the replicas that are left running although their health check fails."""
    for row in (each for each in replicas if each.wanted and each.is_marked_unhealthy):
        subject = f"{row.deployment}/{row.replica}"
        yield DetectedProblem(
            kind="replica-unhealthy",
            subject=subject,
            site=row.site,
            text=f"{subject} on {row.node} is {row.reason or 'unhealthy'}",
            advice=f"edgectl ps {row.deployment}",
            delay=OUTAGE_ALERT_DELAY,
            only_sustains=row.site in snapshot.maintenance_sites,
        )


def _log_forwarding(
    replicas: Iterable[ReplicaRow], snapshot: AlertInput
) -> Iterator[DetectedProblem]:
    """Yield the collectors whose device cannot copy logs, or has lost lines recently."""
    for row in replicas:
        if problem := row.reason.partition(log_policy.PROBLEM_PREFIX)[2]:
            subject = f"{row.deployment}/{row.replica}"
            yield DetectedProblem(
                kind="log-forwarding-failed",
                subject=subject,
                site=row.site,
                text=f"{subject} on {row.node}: {problem}",
                advice=f"edgectl ps {row.deployment}",
                only_sustains=row.site in snapshot.maintenance_sites,
            )


def check_unmatched(snapshot: AlertInput) -> Iterator[DetectedProblem]:
    """Yield per-device and per-site workloads that match no device, and so have no replicas."""
    for each in snapshot.view.placement.unmatched:
        name = f"{each.deployment}/{each.workload}"
        yield DetectedProblem(
            kind="workload-down",
            subject=name,
            text=f"{name} has no replica: {placement.explain(each)}",
            advice=f"edgectl describe deployment {each.deployment}",
            delay=OUTAGE_ALERT_DELAY,
        )


def _mark_crashing(row: ReplicaRow, snapshot: AlertInput) -> ReplicaRow:
    """Count a replica that has just restarted as unhealthy, as a crash loop is briefly up."""
    if row.healthy and not row.job and f"{row.slot} on {row.node}" in snapshot.just_restarted:
        return structs.replace(row, healthy=False, reason="it keeps restarting")
    return row


def _delay(problem: WorkloadProblem, now: float) -> float:
    if problem.kind == "job-failed":
        return 0.0
    is_new = all(_is_starting_first(each, now) for each in problem.replicas)
    return FIRST_PULL_ALERT_DELAY if is_new else OUTAGE_ALERT_DELAY


def _is_starting_first(row: ReplicaRow, now: float) -> bool:
    """Return whether a new deployment's replica pulls its image, or has only just got it."""
    is_fresh = not row.restarts and now - row.since <= OUTAGE_ALERT_DELAY
    is_starting = row.state == "pulling" or (row.state == "starting" and is_fresh)
    return is_starting and row.revision == row.term == 1
