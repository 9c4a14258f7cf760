"""Derives a job's state: what to do with its container, and the status to report."""

from msgspec import Struct
from msgspec.structs import replace

from edge.model import ReplicaState
from edge.model.jobs import JobStatus
from edge.rollout import windows
from edge.runs import schedule
from edge.util.units import DAY, HOUR, MINUTE
from node.containers.replica import JobAttempt
from node.runs import state_machine
from node.runs.record import JobRecord, JobRun
from node.runs.state_machine import JobConfig, JobObservation

EXIT_POLL_INTERVAL = 0.25
"""Seconds between queries to Podman while waiting for a job's exit status."""
CLOCK_POLL_INTERVAL = 10.0
"""Seconds between checks whether the clock is synchronised."""
AWAITS_VOTERS_REASON = "waiting for the lease quorum"
FAILED_STATES = frozenset({"failed", "interrupted"})
DURATION_UNITS = ((HOUR, "h"), (MINUTE, "m"))
STATUS_BY_STEP_STATE = {"waiting": "waiting", "due": "waiting", "passed over": "passed over"}
IdleJobStatus = tuple[ReplicaState, bool, str]
"""The status of a job that is not running: (state, is healthy, reason to show)."""


class JobState(Struct, frozen=True, kw_only=True):
    """The current state of one job, used to decide whether to start or stop its container."""

    attempt: JobAttempt | None = None
    """The attempt that is due or running, or None."""
    has_started: bool = False
    """Whether the attempt's start is already saved, so that it must not be started again."""
    stop_reason: str = ""
    """Why the job's container must be stopped, or ""."""
    is_immediate: bool = False
    """Whether to kill the job's container rather than stop it gracefully."""
    state: ReplicaState = "ready"
    """The job's state to report, unless a container start or an image pull is pending."""
    is_healthy: bool = False
    reason: str = ""
    is_interrupted: bool = False
    """Whether a job with a trigger is ``failed`` only because its last run was interrupted."""
    ended: int = 0
    failed: int = 0
    """The last run, if it failed with no retries left; identified like `ended`."""
    status: JobStatus | None = None
    wake_at: float | None = None
    """When to reconcile again even without an event, in seconds since boot."""


def derive_job_state(record: JobRecord, job: JobConfig, now: JobObservation) -> JobState:
    """Derive a job's state from its run history, its settings and its container's state."""
    due_in = _due_in(job, now)
    next_at = round(now.wall + due_in) if due_in is not None and now.has_clock else 0
    status = _status(record, job, float(next_at))
    return replace(_state(record, job, now, due_in), status=status, failed=_failed_run(record, job))


def _failed_run(record: JobRecord, job: JobConfig) -> int:
    if job.has_pending_steps:
        return 0  # a neighbour that takes over must repeat the whole run
    if inherited := _failed_elsewhere(record, job):
        return inherited
    if job.runs_once_per_revision:
        last = _deciding_run(record, job)
        return job.version if last and last.state in FAILED_STATES else 0
    failed = (int(each.due_at) for each in record.runs if each.state in FAILED_STATES)
    return max((each for each in failed if each > record.ended), default=0)


def _failed_elsewhere(record: JobRecord, job: JobConfig) -> int:
    """Return the run that failed on the job's previous device, unless a later one supersedes it."""
    failed = job.other_runs.failed
    if job.runs_once_per_revision:
        is_last = failed == job.version != record.ended and _deciding_run(record, job) is None
    else:
        # `handled` has passed the run, unless it is from a wrong clock.
        is_last = record.ended < failed <= record.handled and all(
            max(each.due_at, each.began_at) < failed for each in record.runs
        )
    return failed if is_last else 0


def _status(record: JobRecord, job: JobConfig, next_at: float) -> JobStatus:
    """Return the job's machine-readable status."""
    turn = STATUS_BY_STEP_STATE.get(job.step or "", "")
    if failed := _failed_elsewhere(record, job):
        ended_at = float(failed) if job.run.at else 0.0
        return JobStatus(next_at=next_at, outcome="failed", ended_at=ended_at, failures=1)
    finished = [each for each in reversed(record.runs) if not each.is_running_or_due]
    finished = [each for each in finished if each.replacement != "stopped"]
    if not finished:
        return JobStatus(next_at=next_at, turn=turn)
    last = finished[0]
    return JobStatus(
        next_at=next_at,
        run=last.name,
        outcome=last.state,
        ended_at=last.ended_at // 1,
        took=last.took,
        done_at=record.done_at // 1,
        turn=turn,
        failures=next((n for n, e in enumerate(finished) if e.state == "done"), len(finished)),
    )


def _state(
    record: JobRecord, job: JobConfig, now: JobObservation, due_in: float | None
) -> JobState:
    run = record.unfinished_run
    wakes = [] if due_in is None else [now.since_boot + due_in]
    attempt = state_machine.current_attempt(record, now.since_boot)
    # A neighbour that takes over must repeat the whole run: it lacks the outputs.
    ended = _previous_success(record, job) if job.has_pending_steps else record.ended
    if run is None:
        if job.next_message:
            wakes.append(state_machine.next_message_run_time(record, now))
        state, is_healthy, why = _idle_status(record, job, now, due_in)
        wake_at = min(wakes, default=None)
        return JobState(
            state=state,
            is_healthy=is_healthy,
            reason=why,
            is_interrupted=state == "failed" and _is_only_interrupted(record, job),
            ended=ended,
            wake_at=wake_at,
        )
    tries = f"attempt {run.attempts} of {job.run.retries + 1}"
    if run.state == "running":
        is_gone = not now.is_running
        # Checked here too, because a full disk may prevent saving the job's record.
        is_flooding = now.is_output_too_large
        # Another device may hold the lease, and the hub would count "running" as a takeover.
        awaits_voters = is_gone and job.awaits_voters
        progress = tries if run.attempts > 1 else ""
        if is_gone and not awaits_voters:
            wakes.append(now.since_boot + EXIT_POLL_INTERVAL)
        elif job.run.has_timeout and not (is_gone or run.reason):  # not being stopped yet
            wakes.append(run.since + job.run.timeout)
        return JobState(
            attempt=attempt,
            has_started=True,
            stop_reason=state_machine.OUTPUT_TOO_LARGE_REASON if is_flooding else run.reason,
            is_immediate=is_flooding,
            state="waiting" if awaits_voters else "running",
            is_healthy=not (awaits_voters or job.runs_once_per_revision),
            reason=AWAITS_VOTERS_REASON if awaits_voters else progress,
            ended=ended,
            wake_at=min(wakes, default=None),
        )
    if attempt is None:
        wakes.append(state_machine.earliest_start_time(run, now.since_boot))
    pause = f"retrying after {state_machine.retry_delay(run.attempts):.0f} s"
    return JobState(
        attempt=attempt,
        state="backing-off" if run.attempts else "starting",
        is_healthy=not run.attempts and _is_routine_start(record, job),
        reason=f"{tries}: {run.reason}; {pause}" if run.attempts else "",
        ended=record.ended,
        wake_at=min(wakes, default=None),
    )


def _is_only_interrupted(record: JobRecord, job: JobConfig) -> bool:
    """Return whether an interrupted run is a job's only problem, and a trigger starts the next."""
    if job.runs_once_per_revision or _lacks_time_zone(job):
        return False
    return record.last_run is not None and record.last_run.state == "interrupted"


def _lacks_time_zone(job: JobConfig) -> bool:
    return bool(job.run.at) and not windows.is_zone(job.run.zone)


def _previous_success(record: JobRecord, job: JobConfig) -> int:
    """Return the last earlier revision in which a run-once job succeeded, for a rollback; or 0."""
    if not job.runs_once_per_revision:
        return 0
    revisions = (job.ended, *(each.version for each in record.runs if each.state == "done"))
    return max((each for each in revisions if each < job.counted_revisions.start), default=0)


def _is_routine_start(record: JobRecord, job: JobConfig) -> bool:
    """Return whether a recurring job's due run follows a success in the same revision.

    The job then stays healthy while its container starts. Otherwise every run would restart the
    bake time, and a job in steady use would never pass it.
    """
    if job.runs_once_per_revision or job.trouble or job.awaits_voters:
        return False
    previous = next((each for each in reversed(record.runs) if not each.is_running_or_due), None)
    return previous is not None and previous.state == "done" and previous.version == job.version


def _due_in(job: JobConfig, now: JobObservation) -> float | None:
    """Return the seconds until the next scheduled run, or None."""
    if not job.run.at:
        return None
    if not now.has_clock:
        return CLOCK_POLL_INTERVAL
    next_at = schedule.compute_schedule_status(job.run, now.wall, now.wall, job.node).next_at
    return None if next_at is None else max(0.0, next_at - now.wall)


def _idle_status(
    record: JobRecord, job: JobConfig, now: JobObservation, due_in: float | None
) -> IdleJobStatus:
    """Return the status of a job that is neither running nor due to start."""
    if _lacks_time_zone(job):
        problem = f"time zone {job.run.zone} is not installed on this device"
        return "failed", False, f"{problem}: update tzdata or install tzdata-legacy"
    last = _deciding_run(record, job)
    if status := _failed_elsewhere_status(record, job) or _waiting_status(record, job, now):
        return status
    parts = []
    if job.run.at and due_in is not None:
        parts.append(f"next {_format_next_run(job, now.wall + due_in, due_in)}")
    idle: ReplicaState = "done" if job.runs_once_per_revision else "ready"
    if last is None:
        return idle, True, " · ".join(parts)
    if last.state == "done":
        prefix = "" if job.runs_once_per_revision else "last "
        parts.append(f"{prefix}done in {format_duration(last.took)}")
        return idle, True, " · ".join(parts)
    why = last.reason or last.state
    # The voters' note of an attempt on another device has no revision.
    is_earlier = not last.began_at and 0 < last.due_at < job.issued_at
    if (last.version == job.version and not is_earlier) or job.runs_once_per_revision:
        return "failed", False, " · ".join((*parts, why))
    # An older revision's failure must not fail this one's deploy. `JobStatus.outcome` still has it.
    revision = "an earlier revision" if is_earlier else f"revision {last.version}"
    return "ready", True, " · ".join((*parts, f"last run failed in {revision}: {why}"))


def _failed_elsewhere_status(record: JobRecord, job: JobConfig) -> IdleJobStatus | None:
    """Return the status of a job that failed on its previous device in this revision, or None."""
    failed = _failed_elsewhere(record, job)
    if failed and (job.runs_once_per_revision or failed >= job.issued_at):
        return "failed", False, state_machine.FAILED_ELSEWHERE_REASON
    return None


def _waiting_status(record: JobRecord, job: JobConfig, now: JobObservation) -> IdleJobStatus | None:
    """Return the status of a job that is waiting for a precondition, or None."""
    if job.trouble or job.awaits_voters:
        return "waiting", False, job.trouble or AWAITS_VOTERS_REASON
    if job.run.at and not now.has_clock:
        return "waiting", True, "waiting for clock sync"
    return _waiting_for_run_status(record, job)


def _waiting_for_run_status(record: JobRecord, job: JobConfig) -> IdleJobStatus | None:
    """Return the status of a job that has not had its turn in a revision or workflow, or None."""
    last = _deciding_run(record, job)
    has_succeeded = record.ended == job.version or (last is not None and last.state == "done")
    if job.runs_once_per_revision and has_succeeded:
        return None
    step = job.step
    if step and job.runs_once_per_revision and last is None:
        # The workflow's latest run may belong to the previous revision, or to a rolled-back one.
        began_in = job.workflow_version or job.version
        if began_in != job.version:
            step = "waiting" if began_in < job.version else "passed over"
        if job.is_skipped:
            step = "passed over"
    if step in {"waiting", "due"}:
        # A deploy waits for all steps of a run-once workflow, but not a scheduled one.
        state: ReplicaState = "waiting" if job.runs_once_per_revision else "ready"
        return state, not job.runs_once_per_revision, "waiting for earlier steps"
    if step == "passed over":
        return "ready", True, "skipped in this workflow run"
    if job.runs_once_per_revision and last is None:
        return "waiting", False, "waiting for its first run"
    return None


def _deciding_run(record: JobRecord, job: JobConfig) -> JobRun | None:
    """Return the run that determines a job's status.

    That is the latest run. For a run-once job, only the current revision's runs count, and a
    success is final.
    """
    if not job.runs_once_per_revision:
        return record.last_run
    name = state_machine.revision_run_name(job.name, job.version)
    own = [
        run
        for run in reversed(record.runs)
        if run.name == name
        or (run.version == job.version and state_machine.counts_for_revision(run, job))
    ]
    has_ended = record.ended == job.version
    return next((e for e in own if e.state == "done"), own[0] if own and not has_ended else None)


def _format_next_run(job: JobConfig, at: float, due_in: float) -> str:
    shown = schedule.format_local_time(at, job.run.zone)
    return f"{shown[-5:] if due_in < DAY else shown} {job.run.zone}"


def format_duration(seconds: float) -> str:
    """Format a duration: ``40 s``, ``4 m``, ``2 h``."""
    for unit, word in DURATION_UNITS:
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {word}"
    return f"{seconds:.0f} s"
