"""The state machine of one job: which run is due, its result, and retries.

Rules:

- A run has one trigger: a new revision, its schedule, a manual call or a message.
- A start is on disk before the process exists (`mark_started`). So a run never starts
  more than ``retries + 1`` times, despite crashes and power cuts.
- Exit code 0 is success. Any other code, a timeout or an interruption is a failure, and
  is retried after 10 s, 20 s, 40 s … 10 min while retries are left.
- An attempt finishes in the revision that it started in, and the next uses the new one.
  A run-once job's pending run of an older revision is abandoned.
- A scheduled run is skipped while another runs. Missed ones are reported, not made up.
- Schedules do not run until the clock is set.
- Messages run one after another, about one per second, as each costs a process and
  flash writes. A message that is too large fails without a start.

This module is pure: `advance` returns the record to save before acting on it.
"""

from typing import Unpack

from msgspec import Struct, field
from msgspec.structs import replace

from edge.events.parts import DeviceParts
from edge.model import MESSAGE_MAX, MIB, Run
from edge.runs import schedule
from node.containers.config.run_mounts import HANDED_MAX
from node.containers.replica import Attempt, Container
from node.runs import notes
from node.runs.record import NUMBER_DIGITS, JobRecord, Past, RunState
from node.runs.workflow import StepState

FIRST_PAUSE, LONGEST_PAUSE = 10.0, 600.0
DOUBLINGS = 10  # past the longest pause; keeps the power small
LOST_AFTER = 2.0
"""Seconds to wait for Podman to report a process's exit."""
SET_BACK = 3600.0
"""Seconds that the clock may go back without repeating a scheduled run.

After a larger jump, the old time is considered wrong and the schedule restarts.
"""
PACE = 0.5
"""Seconds between the end of a message's run and the next one."""
OVER = frozenset({"exited", "stopped"})
INTERRUPTED = "interrupted"
TOO_MUCH = f"its output exceeds {HANDED_MAX // MIB} MiB: write it to a volume instead"
TOO_LARGE = f"its message has more than {MESSAGE_MAX // 1024} KiB: send a smaller one"


class Job(Struct, frozen=True, kw_only=True):
    """A job as signed and assigned to this device, with its current inputs."""

    name: str
    """``night/backup``."""
    node: str
    version: int
    run: Run
    issued_at: float = 0.0
    """When its revision was signed; earlier scheduled times are not run."""
    ended: int = 0
    """The last run that finished elsewhere, as in `ReplicaStatus.ended`."""
    first: Run | None = None
    """For a workflow step: the trigger of the workflow's first job."""
    is_strict: bool = False
    note: str | None = None
    """For a ``strict`` job: the voters' latest note; None until it is known."""
    letter: int = 0
    """The number of the next message, or 0."""
    is_letter_too_large: bool = False
    trouble: str = ""
    """Why it cannot receive messages, as a message for users."""
    step: StepState | None = None
    """For a workflow step: its state in the current run."""
    step_of: str = ""
    """The ID of that run: the part of its name after the ``@``."""
    is_followed: bool = False
    """Whether later steps of its last run are still pending or running."""

    @property
    def is_once(self) -> bool:
        """Return whether it runs once per revision."""
        return (self.first or self.run).is_once


class JobMoment(Struct, frozen=True, kw_only=True):
    """The current time and the observed state of a job's container."""

    wall: float
    """Seconds since the epoch, by the device's clock."""
    since_boot: float
    has_clock: bool = True
    """Whether the wall clock is synchronised."""
    container: Container | None = None
    """The container of its newest attempt."""
    is_busy: bool = False
    """Whether an action on it is in progress or not yet observed."""
    gone_for: float = 0.0
    """Seconds for which its process has been gone while Podman reports it running."""
    problem: str = ""
    """Why it could not be started."""
    handed: int = 0
    """The size of its last attempt's output so far."""


class News(Struct, frozen=True, kw_only=True):
    """An event about a job: its text and its structured fields."""

    text: str
    parts: DeviceParts


class JobTurn(Struct, frozen=True, kw_only=True):
    """A job's new record, and the events that describe the change."""

    record: JobRecord
    told: tuple[News, ...] = ()


def turn(record: JobRecord, job: Job, now: JobMoment) -> JobTurn:
    """Advance a job's state machine by one observation."""
    if now.is_busy or (job.is_strict and job.note is None):
        return JobTurn(record=record)
    machine = _StateMachine(record=record, job=job, now=now)
    machine.hear()
    machine.hear_voters()
    machine.adopt()
    if (run := machine.record.open) is not None:
        machine.follow(run)
    if job.step is not None:
        machine.take_turn()
    elif job.run.at:
        machine.schedule()
    elif job.run.is_function:
        machine.take_letter()
    elif job.is_once and not job.is_followed:
        machine.run_once()
    return JobTurn(record=machine.record, told=tuple(machine.told))


def begun(record: JobRecord, version: int, now: JobMoment) -> JobRecord:
    """Return the record to save before the job's process is started."""
    run = record.open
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
    return record.having(begun)


def called(record: JobRecord, job: Job, now: JobMoment, message: int = 0) -> JobRecord:
    """Return the record with a new run that an operator requested."""
    if message:
        name = _message_run_name(job, message)
        return record.having(Past(name=name, version=job.version, letter=message))
    name = f"{job.name}@{schedule.written(now.wall, exactly=True)}"
    at = now.wall
    while record.knows(name):
        at += 1.0
        name = f"{job.name}@{schedule.written(at, exactly=True)}"
    return record.having(Past(name=name, version=job.version))


def _message_run_name(job: Job, number: int) -> str:
    return f"{job.name}@m{number}"


def letter_of(name: str) -> int:
    """Return the number of the message that triggered a run, or 0."""
    number = name.partition("@m")[2]
    return int(number) if number.isdecimal() and len(number) <= NUMBER_DIGITS else 0


def next_letter_at(record: JobRecord, now: JobMoment) -> float:
    """Return when the next message's run may start, in seconds since boot."""
    last = record.runs[-1] if record.runs else None
    if last is None or last.since > now.since_boot:
        return now.since_boot
    return last.since + PACE


def pause(attempts: int) -> float:
    """Return the backoff in seconds after this many attempts."""
    return min(FIRST_PAUSE * 2.0 ** min(attempts - 1, DOUBLINGS), LONGEST_PAUSE)


def ready_at(run: Past, since_boot: float) -> float:
    """Return when a due run may start, in seconds since boot.

    A reboot ends the backoff, because it takes longer than most delays.
    """
    if not run.attempts or since_boot < run.since:
        return since_boot
    return run.since + pause(run.attempts)


def attempt(record: JobRecord, since_boot: float) -> Attempt | None:
    """Return the attempt that is running or due to start now, or None."""
    run = record.open
    if run is None:
        return None
    if run.state == "running":
        return Attempt(run=run.name, number=run.attempts)
    is_ready = since_boot >= ready_at(run, since_boot)
    return Attempt(run=run.name, number=run.attempts + 1) if is_ready else None


class _StateMachine(Struct, kw_only=True):
    """One step of the state machine: the changing record and its events."""

    record: JobRecord
    job: Job
    now: JobMoment
    told: list[News] = field(default_factory=list)

    def hear(self) -> None:
        """Apply the runs that finished on the job's previous device."""
        ended, is_scheduled = self.job.ended, bool(self.job.run.at)
        if is_scheduled and ended > self.now.wall + SET_BACK:
            return  # that time is in the future
        if ended > self.record.ended:
            self.record = replace(self.record, ended=ended)
        run = self.record.open
        container = self.now.container
        is_here = container is not None and container.is_running
        if run is not None and not is_here and self._is_done_elsewhere(run):
            self._record_end(replace(run, state="done", reason=""))

    def _is_done_elsewhere(self, run: Past) -> bool:
        if run.due_at:
            return run.due_at <= self.job.ended
        return run.name == name_of_version(self.job.name, self.job.ended)

    def hear_voters(self) -> None:
        """Apply the attempt that another device started under its lease."""
        note = notes.read(self.job.note or "")
        if note is None or not note.run.startswith(f"{self.job.name}@"):
            return
        if letter_of(note.run):
            return  # message numbers are local to each device
        known = next((e for e in self.record.runs if e.name == note.run), None)
        if known is not None and known.attempts >= note.attempts:
            return
        run = known or Past(name=note.run, version=self.job.version)
        due_at = schedule.moment(note.run.partition("@")[2])
        state: RunState = "done" if note.is_over else "running"
        updated = replace(run, state=state, attempts=note.attempts, due_at=due_at)
        self.record = self.record.having(updated)
        if due_at:
            handled = max(self.record.handled, due_at)
            self.record = replace(self.record, handled=handled)

    def adopt(self) -> None:
        """Adopt a run that has a container but is missing from the record.

        The record may have been lost, and a running job must not start twice.
        """
        container = self.now.container
        attempt = container.attempt if container else None
        if container is None or attempt is None or not container.started_at:
            return
        if self.record.open is None and not self.record.knows(attempt.run):
            run = Past(
                name=attempt.run,
                version=container.version,
                state="running",
                attempts=attempt.number,
                began_at=container.started_at,
                since=self.now.since_boot,
            )
            self.record = self.record.having(run)

    def follow(self, run: Past) -> None:
        """Update the open run from its container's state."""
        if run.state == "due":
            own = name_of_version(self.job.name, self.job.version)
            is_of_version = run.name == name_of_version(self.job.name, run.version)
            if self.job.step is None and is_of_version and run.name != own:
                self._give_up(run)
            return
        container = self.now.container
        if container is None or container.attempt != _begun(run):
            self._fail(run, INTERRUPTED)
        elif container.is_running:
            is_late = self.now.since_boot >= run.since + self.job.run.timeout
            if self.now.handed > HANDED_MAX:
                self.record = self.record.having(replace(run, reason=TOO_MUCH))
            elif is_late and not run.reason:
                why = f"not done within {self.job.run.timeout:g} s"
                self.record = self.record.having(replace(run, reason=why))
        elif not container.is_lost or self.now.gone_for >= LOST_AFTER:
            self._end(run, container)

    def run_once(self) -> None:
        """Open this revision's single run, unless it has already had one."""
        job = self.job
        name = name_of_version(job.name, job.version)
        is_over = self.record.knows(name) or self.record.ended == job.version
        if self.record.open is None and not is_over:
            self.record = self.record.having(Past(name=name, version=job.version))

    def take_turn(self) -> None:
        """Open the run of a workflow step that is due."""
        job = self.job
        if job.step == "due" and self.record.open is None:
            run = Past(name=f"{job.name}@{job.step_of}", version=job.version)
            self.record = self.record.having(run)

    def take_letter(self) -> None:
        """Open the run of the next message."""
        job, number = self.job, self.job.letter
        if not number or self.record.open is not None or job.is_followed:
            return
        name = _message_run_name(job, number)
        is_next = self.now.since_boot >= next_letter_at(self.record, self.now)
        if is_next and not self.record.knows(name):
            run = Past(name=name, version=job.version, letter=number)
            self.record = self.record.having(run)
            if job.is_letter_too_large:
                self._emit_result(run, "failed", f"failed: {TOO_LARGE}")
                self._close(replace(run, state="failed", reason=TOO_LARGE))

    def schedule(self) -> None:
        """Open a scheduled run that is due; skip it if another is still running."""
        job, now = self.job, self.now
        if not now.has_clock:
            return
        if self.record.handled > now.wall + SET_BACK:
            self.record = replace(self.record, handled=now.wall, ended=0)
        handled = max(self.record.handled, float(self.record.ended))
        is_new = not handled  # times before the revision was signed do not count
        if is_new:
            handled = min(job.issued_at, now.wall)
        due = schedule.due(job.run, handled, now.wall, job.node)
        if due.missed and not is_new:
            many = f"{due.missed}" if due.missed < schedule.MISSED_MAX else "many"
            self._emit(f"missed {many} of its scheduled runs", outcome="missed")
        if due.missed or due.moment is not None:
            self.record = replace(self.record, handled=due.handled)
        if due.moment is None:
            return
        name = f"{job.name}@{schedule.written(due.moment)}"
        if self.record.open is not None or job.is_followed:
            before = self.record.open or self.record.runs[-1]
            why = f"{before.name} has not finished"
            self._emit(f"{name} is skipped: {why}", run=name, outcome="skipped")
        elif not self.record.knows(name):
            run = Past(name=name, version=job.version, due_at=due.moment)
            self.record = self.record.having(run)

    def _end(self, run: Past, container: Container) -> None:
        """Record the result of a container whose process has exited."""
        if container.has_ended and container.state in OVER:
            code = min(max(container.exit_code, 0), 255)
            lasted = max(0, container.exited_at - container.started_at)
            run = replace(run, code=code, took=float(lasted))
            if self.now.handed > HANDED_MAX and not run.reason:
                run = replace(run, reason=TOO_MUCH)
            if code == 0 and not run.reason:
                self._finish(run)
                return
            reason = container.ending or f"ended with exit code {code}"
            self._fail(run, run.reason or reason)
        elif container.has_never_run and not container.started_at:
            self._fail(run, self.now.problem or "it could not be started")
        else:
            self._fail(run, INTERRUPTED)

    def _finish(self, run: Past) -> None:
        self._emit_result(run, "done", f"done in {run.took:.0f} s")
        self._close(replace(run, state="done"))

    def _fail(self, run: Past, why: str) -> None:
        """Record a failed attempt, and schedule a retry if any are left."""
        has_more = run.attempts <= self.job.run.retries
        again = f"; retrying in {pause(run.attempts):.0f} s" if has_more else ""
        tries = f"attempt {run.attempts} of {self.job.run.retries + 1}"
        state: RunState = "interrupted" if why == INTERRUPTED else "failed"
        outcome = "again" if has_more else state
        self._emit_result(run, outcome, f"failed, {tries}: {why}{again}")
        if has_more:
            self._record_end(replace(run, state="due", reason=why))
        else:
            self._close(replace(run, state=state, reason=why))

    def _give_up(self, run: Past) -> None:
        """Abandon the pending run of an older revision."""
        if not run.attempts:
            self.record = replace(self.record, runs=self.record.runs[:-1])
            return
        why = f"revision {self.job.version} replaces it"
        self._emit_result(run, "failed", f"is abandoned: {why}")
        self._record_end(replace(run, state="failed", reason=f"{run.reason}; {why}"))

    def _close(self, run: Past) -> None:
        """Record a finished run; after a success, other devices need not repeat it."""
        self._record_end(run)
        if run.state != "done":
            return  # the job's next owner may try it again
        self.record = replace(self.record, done_at=max(0.0, self.now.wall))
        if run.due_at:
            self.record = replace(self.record, ended=int(run.due_at))
        elif run.name == name_of_version(self.job.name, run.version):
            self.record = replace(self.record, ended=run.version)

    def _emit_result(self, run: Past, outcome: str, text: str) -> None:
        """Emit the event for a finished attempt."""
        self._emit(
            f"{run.name} {text}",
            run=run.name,
            outcome=outcome,
            attempt=run.attempts,
            code=max(0, run.code),
            took=run.took,
        )

    def _emit(self, text: str, **parts: Unpack[DeviceParts]) -> None:
        self.told.append(News(text=text, parts=parts))

    def _record_end(self, run: Past) -> None:
        ended_at = max(0.0, self.now.wall)
        over = replace(run, ended_at=ended_at, since=self.now.since_boot)
        self.record = self.record.having(over)


def name_of_version(job: str, version: int) -> str:
    """Return the name of a revision's single run: ``shop/migrate@r3``."""
    return f"{job}@r{version}"


def _begun(run: Past) -> Attempt:
    return Attempt(run=run.name, number=run.attempts)
