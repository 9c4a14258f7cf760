"""The state machine of one job: which run is due, its result, and retries.

Rules:

- A run has one trigger: a new revision, its schedule, a manual call or a message.
- A start is on disk before the process exists (`record_attempt_started`). So a run never starts
  more than ``retries + 1`` times, despite crashes and power cuts. The exception is a job that may
  be a daemon (`JobConfig.may_be_daemon`): a reboot or an interruption resets its count.
- For a ``strict`` job, the attempts that other devices have made of the same run count too.
- Exit code 0 is success. Any other code, a timeout or an interruption is a failure, and
  is retried after 10 s, 20 s, 40 s … 10 min while retries are left.
- An attempt finishes in the revision that it started in, and the next uses the new one.
  A run-once job's pending run of an older revision is abandoned. A rollback resumes it.
- A successful manual run of a run-once job counts as the run of its revision. So does the success
  of an earlier revision with the same programs (`node.runs.earlier_revisions`).
- A scheduled run is skipped while another runs. Missed ones are reported, not made up.
- Times before a schedule was signed do not count, whether the job is new or its schedule changed.
  A later revision with the same schedule cancels no run.
- Schedules do not run until the clock is set.
- Messages run one after another, about one per second, as each costs a process and
  flash writes. A message that is too large fails without a start.

This module is pure: `advance_job` returns the record to save before acting on it.
"""

from typing import Unpack

from msgspec import Struct, field
from msgspec.structs import replace

from edge.events.details import DeviceEventFields
from edge.model import MESSAGE_MAX, MIB, Run
from edge.model.handovers import RunAttempts
from edge.runs import attempts as run_attempts
from edge.runs import schedule
from node.containers.config.run_mounts import MAX_JOB_OUTPUT_BYTES
from node.containers.replica import Container, JobAttempt, OtherRuns
from node.runs import voter_notes
from node.runs.record import (
    MAX_MESSAGE_NUMBER_DIGITS,
    REPLACED_REASON,
    REPLACED_SUFFIX,
    JobRecord,
    JobRun,
    RunState,
)
from node.runs.workflow import StepState

INITIAL_BACKOFF = 10.0
MAX_BACKOFF = 600.0
MAX_BACKOFF_DOUBLINGS = 10  # past the longest pause; keeps the power small
EXIT_REPORT_TIMEOUT = 2.0
"""Seconds to wait for Podman to report a process's exit."""
MAX_CLOCK_BACKWARD_JUMP = 3600.0
"""Seconds that the clock may jump back without a scheduled job running twice.

After a larger jump, the old time is considered wrong and the schedule restarts.
"""
PAUSE_BETWEEN_MESSAGE_RUNS = 0.5
"""Seconds that a function waits after one message before it processes the next."""
EXITED_STATES = frozenset({"exited", "stopped"})
INTERRUPTED_REASON = "interrupted"
FAILED_ELSEWHERE_REASON = "the last run failed on the job's previous device"
UNASSIGNED_REASON = "the job was stopped, moved or lost its lease"
OUTPUT_TOO_LARGE_REASON = (
    f"the job's output exceeds {MAX_JOB_OUTPUT_BYTES // MIB} MiB: write it to a volume instead"
)
MESSAGE_TOO_LARGE_REASON = f"the message exceeds {MESSAGE_MAX // 1024} KiB: send a smaller one"


class JobConfig(Struct, frozen=True, kw_only=True):
    """The settings of a job on this device, and the inputs that can trigger its next run."""

    name: str
    """The job's full name, ``deployment/workload``, such as ``night/backup``."""
    node: str
    version: int
    run: Run
    issued_at: float = 0.0
    """When the job's revision was signed."""
    scheduled_since: float = 0.0
    """When the job got its schedule; runs scheduled before then are skipped."""
    rescheduled_at: float = 0.0
    """When the job's current schedule replaced another one on this device; 0 if not known."""
    ended: int = 0
    """The job's last run that finished on another device (see `ReplicaStatus.ended`)."""
    counts_from: int = 0
    """For a run-once job: the first earlier revision whose run counts for this one; 0 if none."""
    is_skipped: bool = False
    """Whether this workflow step was skipped in such a run."""
    must_repeat: bool = False
    """Whether a run of this revision counts only if it was on this device."""
    other_runs: OtherRuns = OtherRuns()
    first: Run | None = None
    """For a workflow step: the trigger of the workflow's first job."""
    is_strict: bool = False
    note: str | None = None
    """For an at-most-once job: its last attempt according to the lease quorum; None if unknown."""
    inherited: tuple[RunAttempts, ...] = ()
    """For an at-most-once job: the counts from its earlier devices."""
    next_message: int = 0
    """The sequence number of the next queued message that triggers the job, or 0."""
    is_message_too_large: bool = False
    trouble: str = ""
    """Why the job cannot receive trigger messages, as text for users."""
    step: StepState | None = None
    """For a workflow step: its state in the current run."""
    workflow_run: str = ""
    """The ID of the current workflow run: the part of a run's name after the ``@``."""
    workflow_version: int = 0
    """The revision in which the current workflow run began; 0 if unknown."""
    has_pending_steps: bool = False
    """Whether workflow steps that follow this job are still pending or running."""
    is_stopped: bool = False
    """Whether the job is stopped at this site. Its schedule rests, as if the device were off."""

    @property
    def runs_once_per_revision(self) -> bool:
        """Return whether the job runs once per deployed revision."""
        return (self.first or self.run).is_once

    @property
    def counted_revisions(self) -> range:
        """Return the revisions whose run counts for a run-once job."""
        return range(self.counts_from or self.version, self.version + 1)

    @property
    def awaits_voters(self) -> bool:
        """Return whether the lease quorum has yet to report an at-most-once job's last attempt."""
        return self.is_strict and self.note is None

    @property
    def may_run_until_stopped(self) -> bool:
        """Return whether the job could run endlessly: it runs once, with retries and no timeout.

        Such a job may really be a server that should be restarted whenever it fails.
        """
        is_endless = self.run.is_once and self.runs_once_per_revision and not self.run.has_timeout
        return is_endless and self.run.retries > 0

    @property
    def may_be_daemon(self) -> bool:
        """Return whether the job may be a long-running program that never finishes by itself.

        A reboot or another interruption then does not use up its retries.
        """
        return self.may_run_until_stopped and not self.is_strict


class JobObservation(Struct, frozen=True, kw_only=True):
    """The current time and the observed state of a job's container."""

    wall: float
    """Seconds since the epoch, by the device's clock."""
    since_boot: float
    has_clock: bool = True
    """Whether the wall clock is synchronised."""
    container: Container | None = None
    """The container of the job's newest attempt."""
    is_busy: bool = False
    """Whether a start or stop of the job's container is in progress or not yet observed."""
    gone_for: float = 0.0
    """Seconds for which the job's process has been gone while Podman reports it running."""
    problem: str = ""
    """Why the job's container could not be started."""
    output_bytes: int = 0
    """The size of the output that the job's latest attempt has written so far."""

    @property
    def is_running(self) -> bool:
        return self.container is not None and self.container.is_running

    @property
    def is_output_too_large(self) -> bool:
        return self.output_bytes > MAX_JOB_OUTPUT_BYTES


class JobEvent(Struct, frozen=True, kw_only=True):
    """An event about a job: its text and its structured fields."""

    text: str
    parts: DeviceEventFields


class JobTransition(Struct, frozen=True, kw_only=True):
    """A job's updated run history, and the events that describe the change."""

    record: JobRecord
    events: tuple[JobEvent, ...] = ()


def advance_job(record: JobRecord, job: JobConfig, now: JobObservation) -> JobTransition:
    """Update a job's run history from the current time and its container's state."""
    if now.is_busy or job.awaits_voters:
        return JobTransition(record=record)
    machine = _StateMachine(record=record, job=job, now=now)
    machine.merge_previous_owner()
    machine.merge_voter_note()
    machine.adopt()
    if (run := machine.record.unfinished_run) is not None:
        machine.check_open_run(run)
    machine.restore_finished_revision()  # the newer revision's run may have ended just now
    # The caller must first see how that run has ended, because its success counts.
    has_earlier_run = run is not None and bool(job.counts_from) and machine.record != record
    if job.step is not None:
        machine.open_step()
    elif job.run.at:
        machine.schedule()
    elif job.run.is_function:
        machine.open_message()
    elif job.runs_once_per_revision and not (job.has_pending_steps or has_earlier_run):
        machine.run_once()
    machine.count_inherited_attempts()
    return JobTransition(record=machine.record, events=tuple(machine.events))


def unassign_job(record: JobRecord, job: JobConfig, now: JobObservation) -> JobTransition:
    """Report the unfinished run of a job that has left this device and no longer runs."""
    machine = _StateMachine(record=record, job=job, now=now)
    if (run := record.unfinished_run) is not None:
        machine.unassign(run)
    return JobTransition(record=machine.record, events=tuple(machine.events))


def record_attempt_started(record: JobRecord, version: int, now: JobObservation) -> JobRecord:
    """Return the job's run history with a new attempt; save it before starting the process."""
    run = record.unfinished_run
    if run is None or run.state != "due":
        return record
    begun = replace(
        run,
        state="running",
        version=version,
        attempts=run.attempts + 1,
        began_at=max(0.0, now.wall),
        since=now.since_boot,
        code=-1,
        reason="",
    )
    return record.with_run(begun)


def add_manual_run(
    record: JobRecord, job: JobConfig, now: JobObservation, message: int = 0
) -> JobRecord:
    """Return the job's run history with a new run that an operator requested."""
    if message:
        name = _message_run_name(job, message)
        return record.with_run(JobRun(name=name, version=job.version, letter=message))
    at = now.wall
    while record.find_run(name := f"{job.name}@{schedule.format_run_time(at, exactly=True)}"):
        at += 1.0
    return record.with_run(JobRun(name=name, version=job.version))


def _message_run_name(job: JobConfig, number: int) -> str:
    return f"{job.name}@m{number}"


def trigger_message_number(name: str) -> int:
    """Return the number of the message that triggered a run, or 0."""
    number = name.partition("@m")[2]
    return int(number) if number.isdecimal() and len(number) <= MAX_MESSAGE_NUMBER_DIGITS else 0


def next_message_run_time(record: JobRecord, now: JobObservation) -> float:
    """Return when a job may process its next queued message, in seconds since boot."""
    last = record.last_run
    if last is None or last.since > now.since_boot:
        return now.since_boot
    return last.since + PAUSE_BETWEEN_MESSAGE_RUNS


def retry_delay(attempts: int) -> float:
    """Return the backoff in seconds after this many attempts."""
    return min(INITIAL_BACKOFF * 2.0 ** min(attempts - 1, MAX_BACKOFF_DOUBLINGS), MAX_BACKOFF)


def earliest_start_time(run: JobRun, since_boot: float) -> float:
    """Return when a due run may start, in seconds since boot.

    A reboot ends the backoff, because it takes longer than most delays.
    """
    if not run.attempts or since_boot < run.since:
        return since_boot
    return run.since + retry_delay(run.attempts)


def current_attempt(record: JobRecord, since_boot: float) -> JobAttempt | None:
    """Return the attempt that is running or due to start now, or None."""
    run = record.unfinished_run
    if run is None:
        return None
    if run.state == "running":
        return _last_attempt(run)
    is_ready = since_boot >= earliest_start_time(run, since_boot)
    return JobAttempt(run=run.name, number=run.attempts + 1) if is_ready else None


class _StateMachine(Struct, kw_only=True):
    """Applies one update to a job's run history, and collects the resulting events."""

    record: JobRecord
    job: JobConfig
    now: JobObservation
    events: list[JobEvent] = field(default_factory=list)

    def merge_previous_owner(self) -> None:
        """Add the runs that finished on the job's previous device to its history."""
        if self.job.must_repeat:
            self._forget_other_devices()
        ended = self.job.ended
        is_scheduled = bool(self.job.run.at)
        if is_scheduled and ended > self.now.wall + MAX_CLOCK_BACKWARD_JUMP:
            return  # that time is in the future
        if ended > self.record.ended:
            self.record = replace(self.record, ended=ended)
        run = self.record.unfinished_run
        if run is None or self.now.is_running:
            return
        if is_covered_by(run, ended, self.now.wall):
            self._record_end(replace(run, state="done", reason=""))
        elif is_covered_by(run, self.job.other_runs.failed, self.now.wall):
            self._record_end(replace(run, state="failed", reason=FAILED_ELSEWHERE_REASON))

    def _forget_other_devices(self) -> None:
        """Clear a run-once job's finished state if it ran only on another device, so it runs again.

        This is needed after a restore from a backup, which may lack the job's output.
        """
        version = self.job.version
        has_run_here = any(e.version == version and e.began_at for e in self.record.runs)
        if self.record.ended == version and not (has_run_here or self.now.container):
            runs = tuple(each for each in self.record.runs if each.version != version)
            self.record = replace(self.record, ended=0, runs=runs)

    def restore_finished_revision(self) -> None:
        """After a rollback, record the older revision's success in place of the newer one's."""
        job = self.job
        if not job.runs_once_per_revision or self.record.ended <= job.version:
            return
        run = self.record.find_run(revision_run_name(job.name, job.version))
        if job.ended == job.version or (run is not None and run.state == "done"):
            self.record = replace(self.record, ended=job.version)

    def merge_voter_note(self) -> None:
        """Add to the history an attempt that another device recorded with the lease quorum."""
        note = voter_notes.parse_last_attempt(self.job.note or "")
        if note is None or not note.run.startswith(f"{self.job.name}@"):
            return
        if trigger_message_number(note.run):
            return  # message numbers are local to each device
        known = self.record.find_run(note.run)
        if known is not None and known.attempts >= note.attempts:
            return
        due_at = schedule.parse_run_time(note.run.partition("@")[2])
        revision = 0 if due_at else run_attempts.run_id(note.run)
        if revision not in {0, self.job.version}:
            return  # it is counted if its revision returns
        run = known or JobRun(name=note.run, version=self.job.version)
        state: RunState = "done" if note.is_over else "running"
        updated = replace(run, state=state, attempts=note.attempts, due_at=due_at)
        self._store_run(updated)
        if due_at:
            self.record = replace(self.record, handled=max(self.record.handled, due_at))

    def count_inherited_attempts(self) -> None:
        """Before a run starts, add the attempts that other devices have made."""
        run = self.record.unfinished_run
        if run is None or run.state != "due" or not self.job.inherited:
            return
        run_id = run_attempts.run_id(run.name)
        count = next((each for each in self.job.inherited if each.run == run_id), None)
        if count and count.is_done:
            self._close(replace(run, state="done", attempts=count.attempts, reason=""))
        elif count and count.attempts > run.attempts:
            self._fail(replace(run, attempts=count.attempts), INTERRUPTED_REASON, "interrupted")

    def adopt(self) -> None:
        """Adopt a run that has a container but is missing from the record.

        The record may have been lost, and a running job must not start twice.
        """
        container = self.now.container
        attempt = container.attempt if container else None
        if container is None or attempt is None or not container.started_at:
            return
        if self.record.unfinished_run is None and not self.record.find_run(attempt.run):
            run = JobRun(
                name=attempt.run,
                version=container.version,
                state="running",
                attempts=attempt.number,
                began_at=container.started_at,
                since=self.now.since_boot,
            )
            self._store_run(run)

    def check_open_run(self, run: JobRun) -> None:
        """Update the job's unfinished run from its container's state."""
        if run.state == "due":
            own = revision_run_name(self.job.name, self.job.version)
            is_of_version = run.name == revision_run_name(self.job.name, run.version)
            if self.job.step is None and is_of_version and run.name != own:
                self._abandon(run)
            elif self.job.may_be_daemon and run.attempts > 1 and self.now.since_boot < run.since:
                self._restart(run)
            return
        container = self.now.container
        if container is None or container.attempt != _last_attempt(run):
            self._fail(run, INTERRUPTED_REASON, "interrupted")
        elif container.is_running:
            is_late = self.now.since_boot >= run.since + self.job.run.timeout
            if self.now.is_output_too_large:
                self._store_run(replace(run, reason=OUTPUT_TOO_LARGE_REASON))
            elif is_late and self.job.run.has_timeout and not run.reason:
                why = f"not done within {self.job.run.timeout:g} s"
                self._store_run(replace(run, reason=why))
            elif self._is_replaced(run) and not run.reason:
                self._store_run(replace(run, reason=REPLACED_REASON))
        elif not container.is_running_without_process or self.now.gone_for >= EXIT_REPORT_TIMEOUT:
            self._end(run, container)

    def _is_replaced(self, run: JobRun) -> bool:
        """Return whether a run that may never end would keep a newer revision from running."""
        job = self.job
        is_outdated = run.version < job.counted_revisions.start
        return job.runs_once_per_revision and not job.run.has_timeout and is_outdated

    def unassign(self, run: JobRun) -> None:
        """End a manual run that no other device knows of. Any other run stays open for a retry."""
        job = self.job
        container = self.now.container
        was_running = run.state == "running"
        if was_running and container is not None and _has_succeeded(run, container):
            self._end(run, container)
            return
        is_manual = job.step is None and _is_manual(run, job)
        is_final = is_manual and not (job.is_strict and run.attempts)
        if was_running or is_final:
            self._emit_result(run, "interrupted", f"was interrupted: {UNASSIGNED_REASON}")
        if is_final:
            self._close(replace(run, state="interrupted", reason=UNASSIGNED_REASON))

    def run_once(self) -> None:
        """Create the single run of a run-once job, or resume it after a rollback."""
        job = self.job
        name = revision_run_name(job.name, job.version)
        finished = (self.record.ended, job.other_runs.failed)
        if self.record.unfinished_run is not None or job.version in finished:
            return
        run = self.record.find_run(name)
        if run is None:
            self._store_run(JobRun(name=name, version=job.version))
        elif run.is_running_or_due:  # a run from the voters came in between
            self._store_run(run)
        elif _is_resumable(run, job):
            self._store_run(replace(run, state="due", reason=INTERRUPTED_REASON))

    def open_step(self) -> None:
        """Create the run of a workflow step whose dependencies have finished."""
        job = self.job
        if job.step == "due" and self.record.unfinished_run is None:
            run = JobRun(name=f"{job.name}@{job.workflow_run}", version=job.version)
            self._store_run(run)

    def open_message(self) -> None:
        """Create a run for the next message in the job's queue."""
        job = self.job
        number = self.job.next_message
        if not number or self.record.unfinished_run is not None or job.has_pending_steps:
            return
        name = _message_run_name(job, number)
        is_next = self.now.since_boot >= next_message_run_time(self.record, self.now)
        if is_next and not self.record.find_run(name):
            run = JobRun(name=name, version=job.version, letter=number)
            self._store_run(run)
            if job.is_message_too_large:
                self._emit_result(run, "failed", f"failed: {MESSAGE_TOO_LARGE_REASON}")
                self._close(replace(run, state="failed", reason=MESSAGE_TOO_LARGE_REASON))

    def schedule(self) -> None:
        """Create a scheduled run that is due; skip it if another run is still in progress."""
        job = self.job
        now = self.now
        if job.is_stopped or not now.has_clock:
            return
        if self.record.handled > now.wall + MAX_CLOCK_BACKWARD_JUMP:
            self.record = replace(self.record, handled=now.wall, ended=0)
        self._skip_other_runs()
        handled = max(self.record.handled, float(self.record.ended))
        is_new = not handled  # times before the schedule was signed do not count
        if is_new or _is_from_other_schedule(handled, job):
            handled = max(handled, min(job.scheduled_since, now.wall))
        if self.record.handled < job.rescheduled_at <= now.wall:
            handled = max(handled, job.rescheduled_at)
            self.record = replace(self.record, handled=handled)
        due = schedule.compute_schedule_status(job.run, handled, now.wall, job.node)
        if due.missed and not is_new:
            many = f"{due.missed}" if due.missed < schedule.MISSED_RUNS_MAX else "many"
            self._emit(f"the job missed {many} of its scheduled runs", outcome="missed")
        if due.missed or due.due_at is not None:
            self.record = replace(self.record, handled=due.handled)
        if due.due_at is None:
            return
        name = f"{job.name}@{schedule.format_run_time(due.due_at)}"
        if self.record.unfinished_run is not None or job.has_pending_steps:
            before = self.record.unfinished_run or self.record.runs[-1]
            why = f"{before.name} has not finished"
            self._emit(f"{name} is skipped: {why}", run=name, outcome="skipped")
        elif not self.record.find_run(name):
            run = JobRun(name=name, version=job.version, due_at=due.due_at)
            self._store_run(run)

    def _skip_other_runs(self) -> None:
        """Skip the scheduled runs that failed on the previous device, or may have run there."""
        other = self.job.other_runs
        wall = self.now.wall
        failed = other.failed if other.failed <= wall + MAX_CLOCK_BACKWARD_JUMP else 0
        is_new_owner = self.record.handled <= max(self.job.ended, failed)
        until = float(max(failed, min(other.unsaved_until, wall)))
        if is_new_owner and until > self.record.handled:
            self.record = replace(self.record, handled=until)

    def _end(self, run: JobRun, container: Container) -> None:
        """Record the result of a container whose process has exited."""
        booted_at = self.now.wall - self.now.since_boot
        has_rebooted = self.now.since_boot < run.since or 0 < container.exited_at < booted_at
        if self.job.may_be_daemon and has_rebooted:  # a shutdown can cause any exit code, even 0
            self._fail(run, INTERRUPTED_REASON, "interrupted")
        elif container.has_exited and container.state in EXITED_STATES:
            code = min(max(container.exit_code, 0), 255)
            lasted = max(0, container.exited_at - container.started_at)
            run = replace(run, code=code, took=float(lasted))
            if self.now.is_output_too_large and not run.reason:
                run = replace(run, reason=OUTPUT_TOO_LARGE_REASON)
            if code == 0 and not run.reason:
                self._emit_result(run, "done", f"done in {run.took:.0f} s")
                self._close(replace(run, state="done"))
                return
            reason = container.exit_reason or f"ended with exit code {code}"
            self._fail(run, run.reason or reason)
        elif container.has_never_run and not container.started_at:
            self._fail(run, self.now.problem or "the job could not be started")
        else:
            self._fail(run, INTERRUPTED_REASON, "interrupted")

    def _fail(self, run: JobRun, why: str, state: RunState = "failed") -> None:
        """Record a failed attempt. Schedule a retry if any is left, or else end in ``state``."""
        if run.replacement == "stopped":
            self._emit_result(run, "interrupted", f"was interrupted: {run.reason}")
            self._close(replace(run, state="interrupted"))
            return
        if state == "interrupted" and self.job.may_be_daemon:
            self._emit_result(run, "again", "was interrupted, and starts again")
            self._restart(replace(run, reason=why))
            return
        has_more = run.attempts <= self.job.run.retries
        again = f"; retrying in {retry_delay(run.attempts):.0f} s" if has_more else ""
        tries = f"attempt {run.attempts} of {self.job.run.retries + 1}"
        outcome = "again" if has_more else state
        self._emit_result(run, outcome, f"failed, {tries}: {why}{again}")
        if has_more:
            self._record_end(replace(run, state="due", reason=why))
        else:
            self._close(replace(run, state=state, reason=why))

    def _restart(self, run: JobRun) -> None:
        """Reset the count of attempts. The next number must differ from the old container's."""
        self._record_end(replace(run, state="due", attempts=1 if run.attempts == 1 else 0))

    def _abandon(self, run: JobRun) -> None:
        """Abandon the pending run of an older revision."""
        if not run.attempts:
            self.record = replace(self.record, runs=self.record.runs[:-1])
            return
        why = f"revision {self.job.version}{REPLACED_SUFFIX}"
        self._emit_result(run, "failed", f"is abandoned: {why}")
        self._record_end(replace(run, state="failed", reason=f"{run.reason}; {why}"))

    def _close(self, run: JobRun) -> None:
        """Record a finished run."""
        self._record_end(run)
        if run.state != "done":
            return
        self.record = replace(self.record, done_at=max(0.0, self.now.wall))
        if run.due_at:
            self.record = replace(self.record, ended=int(run.due_at))
        elif counts_for_revision(run, self.job):
            self.record = replace(self.record, ended=run.version)

    def _emit_result(self, run: JobRun, outcome: str, text: str) -> None:
        """Emit the event for a finished attempt."""
        text = f"{run.name} {text}"
        code = max(0, run.code)
        self._emit(
            text, run=run.name, outcome=outcome, attempt=run.attempts, code=code, took=run.took
        )

    def _emit(self, text: str, **parts: Unpack[DeviceEventFields]) -> None:
        self.events.append(JobEvent(text=text, parts=parts))

    def _store_run(self, run: JobRun) -> None:
        self.record = self.record.with_run(run)

    def _record_end(self, run: JobRun) -> None:
        over = replace(run, ended_at=max(0.0, self.now.wall), since=self.now.since_boot)
        self._store_run(over)


def track_schedule_change(old: JobConfig | None, job: JobConfig, wall: float) -> JobConfig:
    """Return ``job`` with the times of its schedule, given the settings that it had until now."""
    if old is None:
        return job
    if (old.run.at, old.run.zone) == (job.run.at, job.run.zone):
        since = min(old.scheduled_since, job.scheduled_since)  # as after a change of placement
        return replace(job, scheduled_since=since, rescheduled_at=old.rescheduled_at)
    is_rollback = job.version < old.version
    return replace(job, rescheduled_at=wall if is_rollback else min(job.scheduled_since, wall))


def _is_from_other_schedule(handled: float, job: JobConfig) -> bool:
    """Detect a change of schedule that this device has not seen, as before a failover."""
    is_earlier = handled < job.scheduled_since
    return is_earlier and schedule.next_scheduled_time(job.run, handled - 1) != handled


def is_covered_by(run: JobRun, finished: int, wall: float) -> bool:
    """Return whether another device has finished a run; ``finished`` is like `JobConfig.ended`."""
    if run.due_at:
        return run.due_at <= finished <= wall + MAX_CLOCK_BACKWARD_JUMP
    return run.name.endswith(f"@r{finished}")


def counts_for_revision(run: JobRun, job: JobConfig) -> bool:
    """Return whether a run is its revision's single run, or a manual repeat of that run."""
    if run.name == revision_run_name(job.name, run.version):
        return True
    if job.counts_from and run_attempts.run_id(run.name) in job.counted_revisions:
        return True  # a step of a workflow that began in an earlier revision
    # A run that is only known from the voters has no start time, and its revision is a guess.
    return job.runs_once_per_revision and _is_manual(run, job) and run.began_at > 0


def _is_resumable(run: JobRun, job: JobConfig) -> bool:
    """Return whether another revision cut a run short while it had retries left."""
    was_replaced = run.state != "done" and bool(run.replacement)
    return was_replaced and run.attempts <= job.run.retries


def _is_manual(run: JobRun, job: JobConfig) -> bool:
    return not (run.name.startswith(f"{job.name}@r") or run.due_at or run.letter)


def _last_attempt(run: JobRun) -> JobAttempt:
    return JobAttempt(run=run.name, number=run.attempts)


def _has_succeeded(run: JobRun, container: Container) -> bool:
    is_current = container.attempt == _last_attempt(run)
    has_exited = container.has_exited and container.state in EXITED_STATES
    return is_current and has_exited and container.exit_code == 0 and not run.reason


def revision_run_name(job: str, version: int) -> str:
    """Return the name of a revision's single run: ``shop/migrate@r3``."""
    return f"{job}@r{version}"
