"""Jobs and functions whose last run failed, and jobs that missed a run."""

from collections.abc import Iterator
from functools import lru_cache

from edge.api.nodes import JobRow, ReplicaRow
from edge.documents import Deployment
from edge.health.problems import Kind, Problem, replica_subject
from edge.health.rows import FleetRows
from edge.model import Run, substitution
from edge.model.conditions import is_stopped
from edge.model.workloads import DEFAULT_LATE
from edge.runs import schedule
from edge.runs.history import FAILED_OUTCOMES
from edge.util.units import MINUTE

FUNCTION_FAILURES_TOLERATED = 2
"""Consecutive failed runs that are not yet a function's fault: any caller can send bad input."""
FUNCTION_SUCCESS_AGE_MAX = 15 * MINUTE
"""Seconds for which a successful run excuses such failures."""
RUN_START_MAX = 2 * MINUTE
"""Seconds that a run may take to start on a slow device before its job counts as unhealthy."""
START_TIME_TOLERANCE = 5.0
"""Seconds by which a run may seem to start early, because reported times are rounded."""


def check_runs(rows: FleetRows) -> Iterator[Problem]:
    for workload in (each for each in rows.workloads if each.is_job):
        spec = workload.spec
        for row in (each for each in workload.replicas if each.wanted):
            if rows.has_site_stop(row) and not is_stopped(row):
                continue  # `deployments.check_site_stops` reports it
            if not is_tolerated_failure(row, rows):
                yield from _failed_run(rows, row)
            elif row.state == "failed":
                name = row.full_workload_name
                summary = f"the last run of function {name} failed on {row.node}: {row.reason}"
                advice = f"edgectl runs {name}"
                yield Problem(
                    Kind.FUNCTION_RUN_FAILED, replica_subject(row), "notice", summary, advice
                )
            if spec and spec.run and spec.run.at and not (spec.hours or is_stopped(row)):
                own = rows.ledger.site_values(row.site)
                run = substitution.workload_at_site(spec, row.site, own).run or spec.run
                yield from _missed_run(rows, row, run, workload.deployment)


def is_tolerated_failure(row: ReplicaRow, rows: FleetRows) -> bool:
    """Return whether a function's latest runs have failed, but too few to report a problem.

    A function is a workload that runs on request, so a caller's bad input can make it fail. Up to
    `FUNCTION_FAILURES_TOLERATED` consecutive failures are tolerated if a run has succeeded in the
    last `FUNCTION_SUCCESS_AGE_MAX` seconds.
    """
    deployment = rows.ledger.deployments.get(row.deployment)
    if not (deployment and row.job and 0 < row.job.failures <= FUNCTION_FAILURES_TOLERATED):
        return False
    if abs(rows.now - row.job.done_at) > FUNCTION_SUCCESS_AGE_MAX:
        return False
    spec = deployment.workloads_by_name.get(row.workload)
    return bool(spec and spec.run and spec.run.is_function)


def is_starting_run(row: ReplicaRow, now: float) -> bool:
    """Return whether a job is starting a run, as a busy function does most of the time."""
    if row.job is None or row.state != "starting":
        return False
    return now - max(row.since, row.job.ended_at) <= RUN_START_MAX


def _failed_run(rows: FleetRows, row: ReplicaRow) -> Iterator[Problem]:
    """Yield a job whose last run failed, until a later run succeeds."""
    job = row.job or JobRow()
    # A rollback returns to a revision whose run is done, and a skipped step need not run.
    is_obsolete = row.state == "done" or job.turn == "passed over"
    if row.state != "failed" and (job.outcome not in FAILED_OUTCOMES or is_obsolete):
        return
    name = row.full_workload_name
    reason = f": {row.reason}" if row.state == "failed" and row.reason else ""
    reason = reason or (": it was interrupted" if job.outcome == "interrupted" else "")
    yield Problem(
        Kind.JOB_FAILED,
        replica_subject(row),
        "uncertain" if rows.may_be_running(row) else "error",
        f"the last run of job {name} failed on {row.node}{reason}",
        f"edgectl runs {name}",
        replicas=(row,),
    )


def _missed_run(
    rows: FleetRows, row: ReplicaRow, run: Run, deployment: Deployment
) -> Iterator[Problem]:
    """Yield a job with a scheduled run that can no longer start, until a later run starts.

    This uses the schedule instead of the device's events, because a dead device sends none.
    """
    job = row.job or JobRow()
    started_at = _overrun_start(row, run)
    last_run_at = started_at or max(job.ended_at, row.ended) or row.since
    if run.late != DEFAULT_LATE:  # the job is meant to skip what its site missed while it was off
        last_run_at = max(last_run_at, rows.switched_on_at(row.site))
    missed = _next_run(run, max(last_run_at, deployment.issued_at) // MINUTE * MINUTE)
    if missed is None:
        return
    now = rows.now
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
    place = f" on {row.node}" if row.node else ""
    missed_run = f"missed its run of {schedule.format_local_time(due_at, run.zone)} {run.zone}"
    if is_skipped:
        missed_run += ": the previous run had not finished"
    elif row.node and row.job is None:  # as after a boot without Podman; that run may be done
        missed_run = "may have missed a run: the device does not report the job"
    yield Problem(
        Kind.JOB_MISSED,
        replica_subject(row),
        "uncertain" if rows.may_be_running(row) else "error",
        f"job {row.full_workload_name}{place} {missed_run}",
        f"edgectl ps {row.deployment}",
        replicas=(row,),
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
