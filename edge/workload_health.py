"""Finds workloads without a healthy replica, and failed or missed jobs.

`edgectl doctor` and the hub's alerts both apply these rules to the API's replica rows.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Literal

from msgspec import Struct

from edge.api.nodes import JobRow, ReplicaRow
from edge.documents import Deployment
from edge.model import Run, Workload
from edge.runs import schedule
from edge.runs.history import FAILED_OUTCOMES
from edge.units import MINUTE

DOWN_DEVICE_STATES = frozenset({"dead", "leaving"})
"""Device states in which its replicas are known not to run. In others they may still run."""
FUNCTION_FAILURES_TOLERATED = 2
"""Consecutive failed runs that are not yet a function's fault: any caller can send bad input."""
RUN_START_MAX = 2 * MINUTE
"""Seconds that a run may take to start on a slow device before its job counts as unhealthy."""
CRASH_LOOP_RESTARTS, CRASH_LOOP_UPTIME = 3, 30.0
"""After this many restarts, a replica must stay healthy for these seconds to be trusted."""
START_TIME_TOLERANCE = 5.0
"""Seconds by which a run may seem to start early, because reported times are rounded."""


class WorkloadInput(Struct, frozen=True, kw_only=True):
    """The input of the workload rules."""

    now: float
    replicas: Sequence[ReplicaRow]
    deployments: Mapping[str, Deployment]
    device_states: Mapping[str, str]
    """Device name → one of `edge.api.nodes.NODE_STATES`."""


class WorkloadProblem(Struct, frozen=True, kw_only=True):
    """A workload that is down, or a job that failed or missed a run."""

    kind: Literal["workload-down", "job-failed", "job-missed"]
    subject: str
    summary: str
    advice: str
    replicas: tuple[ReplicaRow, ...]
    is_confirmed: bool = True
    """False if a device is unreachable but may be running, so that nothing may be wrong."""


def find_problems(fleet: WorkloadInput) -> Iterator[WorkloadProblem]:
    """Yield the problems of all workloads that should run, sorted by workload."""
    by_workload: dict[tuple[str, str], list[ReplicaRow]] = {}
    for row in current_replicas(fleet.replicas):
        by_workload.setdefault((row.deployment, row.workload), []).append(row)
    for (name, workload_name), rows in sorted(by_workload.items()):
        deployment = fleet.deployments.get(name)
        if deployment is None:
            continue
        # After a rollback, a workload may run that the newest revision does not have.
        workload = next((e for e in deployment.workloads if e.name == workload_name), None)
        run = workload.run if workload else None
        is_job = run is not None or any(row.job for row in rows)
        if not is_job or (run and run.is_function):
            yield from _outages(fleet, rows, workload)
        for row in (each for each in rows if is_job and each.wanted):
            if not is_tolerated_failure(row, fleet.deployments):
                yield from _failed_run(fleet, row)
            if workload and run and run.at and not workload.hours:
                yield from _missed_run(fleet, row, run, deployment)


def current_replicas(rows: Sequence[ReplicaRow]) -> list[ReplicaRow]:
    """Drop an unreachable device's replicas that have failed over or are no longer assigned."""
    healthy = {(row.deployment, row.replica) for row in rows if row.healthy}
    return [
        row
        for row in rows
        if row.state != "unknown" or (row.wanted and (row.deployment, row.replica) not in healthy)
    ]


def is_tolerated_failure(row: ReplicaRow, deployments: Mapping[str, Deployment]) -> bool:
    """Return whether a replica is a function whose last run failed, but not yet repeatedly."""
    deployment = deployments.get(row.deployment)
    if not (deployment and row.job and 0 < row.job.failures <= FUNCTION_FAILURES_TOLERATED):
        return False
    return any(e.name == row.workload and e.run and e.run.is_function for e in deployment.workloads)


def _outages(
    fleet: WorkloadInput, rows: list[ReplicaRow], workload: Workload | None
) -> Iterator[WorkloadProblem]:
    """Yield an outage for each site without a healthy replica, as callers stay in their site."""
    name = f"{rows[0].deployment}/{rows[0].workload}"
    by_site: dict[str, list[ReplicaRow]] = {}
    for row in (each for each in rows if each.site):
        by_site.setdefault(row.site, []).append(row)
    is_per_site = len(by_site) > 1 and not (workload and workload.reach == "fleet")
    for site, group in sorted(by_site.items()) if is_per_site else [("", rows)]:
        wanted = [row for row in group if row.wanted]  # none if it was stopped on purpose
        if not wanted or any(_is_available(row, fleet.now) for row in group):
            continue
        first = wanted[0]
        at_site = f" at {site}" if site else ""
        place = f" on {first.node}" if first.node else ""
        cause = f"{first.replica}{place} is {first.state}"
        cause += f": {first.reason}" if first.reason else ""
        yield WorkloadProblem(
            kind="workload-down",
            subject=f"{name}{at_site}",
            summary=f"{name} has no healthy replica{at_site}: {cause}",
            advice=f"edgectl ps {first.deployment}",
            replicas=tuple(wanted),
            is_confirmed=_is_confirmed(fleet, wanted),
        )


def is_starting_run(row: ReplicaRow, now: float) -> bool:
    """Return whether a job is starting a run, as a busy function does most of the time."""
    if row.job is None or row.state != "starting":
        return False
    return now - max(row.since, row.job.ended_at) <= RUN_START_MAX


def is_crash_looping(row: ReplicaRow, now: float) -> bool:
    """Return whether a healthy service is probably only between two crashes.

    Without a health check, a container counts as healthy after one second.
    """
    is_recent = abs(now - row.since) < CRASH_LOOP_UPTIME
    return row.healthy and row.job is None and row.restarts >= CRASH_LOOP_RESTARTS and is_recent


def _is_available(row: ReplicaRow, now: float) -> bool:
    """Return whether a replica accepts work. A function does so even after a failed run."""
    has_failed_run = row.job is not None and row.state == "failed"
    return row.healthy or row.old_running or has_failed_run or is_starting_run(row, now)


def _is_confirmed(fleet: WorkloadInput, rows: Iterable[ReplicaRow]) -> bool:
    unreachable = (row.node for row in rows if row.state == "unknown")
    return all(fleet.device_states.get(node) in DOWN_DEVICE_STATES for node in unreachable)


def _failed_run(fleet: WorkloadInput, row: ReplicaRow) -> Iterator[WorkloadProblem]:
    """Yield a job whose last run failed, until a later run succeeds."""
    job = row.job or JobRow()
    # A rollback returns to a revision whose run is done, and a skipped step need not run.
    is_obsolete = row.state == "done" or job.turn == "passed over"
    if row.state != "failed" and (job.outcome not in FAILED_OUTCOMES or is_obsolete):
        return
    name = f"{row.deployment}/{row.workload}"
    reason = f": {row.reason}" if row.state == "failed" and row.reason else ""
    reason = reason or (": it was interrupted" if job.outcome == "interrupted" else "")
    yield WorkloadProblem(
        kind="job-failed",
        subject=f"{row.deployment}/{row.replica}",
        summary=f"the last run of job {name} failed on {row.node}{reason}",
        advice=f"edgectl runs {name}",
        replicas=(row,),
        is_confirmed=_is_confirmed(fleet, (row,)),
    )


def _missed_run(
    fleet: WorkloadInput, row: ReplicaRow, run: Run, deployment: Deployment
) -> Iterator[WorkloadProblem]:
    """Yield a job with a scheduled run that can no longer start, until a later run starts.

    This uses the schedule instead of the device's events, because a dead device sends none.
    """
    job = row.job or JobRow()
    started_at = _overrun_start(row, run)
    last_run_at = started_at or max(job.ended_at, row.ended) or row.since
    missed = _next_run(run, max(last_run_at, deployment.issued_at) // MINUTE * MINUTE)
    if missed is None:
        return
    now = fleet.now
    if job.next_at and row.state != "unknown":
        now = min(now, job.next_at - 1)  # the device's report says nothing about later runs
        expected = schedule.next_scheduled_time(run, now - run.spread)
        if (
            row.revision != deployment.version
            and not 0 <= job.next_at - (expected or 0) <= run.spread
        ):
            return  # the device still follows the schedule of an older revision
    due_at, deadline = missed
    is_skipped = bool(started_at) and (row.state == "running" or due_at < job.ended_at)
    if now <= (due_at if is_skipped else deadline) + schedule.jitter(run, row.node):
        return
    name = f"{row.deployment}/{row.workload}"
    due = schedule.format_local_time(due_at, run.zone)
    place = f" on {row.node}" if row.node else ""
    cause = ": the previous run had not finished" if is_skipped else ""
    yield WorkloadProblem(
        kind="job-missed",
        subject=f"{row.deployment}/{row.replica}",
        summary=f"job {name}{place} missed its run of {due} {run.zone}{cause}",
        advice=f"edgectl ps {row.deployment}",
        replicas=(row,),
        is_confirmed=_is_confirmed(fleet, (row,)),
    )


def _overrun_start(row: ReplicaRow, run: Run) -> float:
    """Return the start of a run that is active or outlasted the schedule's interval, or 0.

    The device skips the runs that are due meanwhile. The time excludes the device's jitter.
    """
    job = row.job or JobRow()
    offset = START_TIME_TOLERANCE - schedule.jitter(run, row.node)
    if row.state == "running":
        return max(row.since, job.ended_at) + offset
    if job.took <= MINUTE or row.ended > job.ended_at:  # short, or another device ran it since
        return 0.0
    started_at = job.ended_at - job.took + offset
    due_at = schedule.next_scheduled_time(run, started_at)
    following = due_at and schedule.next_scheduled_time(run, due_at)
    return started_at if due_at and following and job.took > following - due_at else 0.0


@lru_cache(maxsize=1024)  # a job may run on thousands of devices
def _next_run(run: Run, after: float) -> tuple[float, float] | None:
    """Return the next scheduled time, and the latest time at which that run may start."""
    due_at = schedule.next_scheduled_time(run, after)
    if due_at is None:
        return None
    following = schedule.next_scheduled_time(run, due_at)
    return due_at, min(due_at + run.late, following or due_at + run.late)
