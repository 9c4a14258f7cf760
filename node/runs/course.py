"""How the runs of one job go on: what is due, what came of the last start, what next.

Rules:

- A run has one cause: a new version, a moment of its schedule, a call, a message.
- Its start is on disk before the process is there (`begun`). So it is never started
  more than ``retries + 1`` times, whatever is cut, killed or restarted meanwhile.
- Exit code 0 is done. Everything else, a time-out and an interruption is a failure, and
  tried again after 10 s, 20 s, 40 s … 10 min while there are retries.
- A run ends in the version in which it was started; what is started next has the new
  one. Of a job that runs once for each version, the older run is given up then.
- While one runs, the next is skipped. What was missed is told, not caught up with.
- Without a clock that was set, no schedule runs.
- Messages have their runs one after the other, about one in a second: each costs a
  process, and writes to flash. That of one which is too large fails without a start.

A pure machine: `turn` returns the record to write before anybody acts on it.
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
"""Seconds that Podman may take to say how a process ended."""
SET_BACK = 3600.0
"""Seconds a clock may be set back without a moment coming twice; a clock that is set
back by more had been wrong, and all begins anew."""
PACE = 0.5
"""Seconds between the end of a message's run and the next one."""
OVER = frozenset({"exited", "stopped"})
INTERRUPTED = "interrupted"
TOO_MUCH = f"it handed on more than {HANDED_MAX // MIB} MiB: write that into a volume"
TOO_LARGE = f"its message has more than {MESSAGE_MAX // 1024} KiB: send a smaller one"


class Job(Struct, frozen=True, kw_only=True):
    """Work that ends, as it is signed and placed here."""

    name: str
    """``night/backup``."""
    node: str
    version: int
    run: Run
    issued_at: float = 0.0
    """When its version was signed: what was due before that is not run."""
    ended: int = 0
    """What others said is over already, as in `edge.model.ReplicaStatus`."""
    first: Run | None = None
    """Of a step: when the job is started that begins its run."""
    is_strict: bool = False
    note: str | None = None
    """Of a ``strict`` job: what the voters wrote down last, None until we know."""
    letter: int = 0
    """The number of the message that is next, 0 for none."""
    is_letter_too_large: bool = False
    trouble: str = ""
    """Why no message can come, as a sentence."""
    step: StepState | None = None
    """How far it is in the present run, if it follows other jobs."""
    step_of: str = ""
    """That run: its part behind the ``@``."""
    is_followed: bool = False
    """Whether steps of its last run are still to come, or at work."""

    @property
    def is_once(self) -> bool:
        """Return whether it is run once for each version."""
        return (self.first or self.run).is_once


class JobMoment(Struct, frozen=True, kw_only=True):
    """What is seen of a job at one moment."""

    wall: float
    """Seconds since the epoch, by the device's clock."""
    since_boot: float
    has_clock: bool = True
    """Whether the wall clock may be believed."""
    container: Container | None = None
    """That of its newest attempt."""
    is_busy: bool = False
    """Whether something is being done to it, or nobody saw yet what came of that."""
    gone_for: float = 0.0
    """Seconds that its process has been gone while Podman believes in it."""
    problem: str = ""
    """Why it could not be started."""
    handed: int = 0
    """Bytes that its last attempt handed on, so far."""


class News(Struct, frozen=True, kw_only=True):
    """An event: a sentence, and its parts."""

    text: str
    parts: DeviceParts


class JobTurn(Struct, frozen=True, kw_only=True):
    """The record from now on, and what is told of the change."""

    record: JobRecord
    told: tuple[News, ...] = ()


def turn(record: JobRecord, job: Job, now: JobMoment) -> JobTurn:
    """Return how a job goes on."""
    if now.is_busy or (job.is_strict and job.note is None):
        return JobTurn(record=record)
    course = _Course(record=record, job=job, now=now)
    course.hear()
    course.hear_voters()
    course.adopt()
    if (run := course.record.open) is not None:
        course.follow(run)
    if job.step is not None:
        course.take_turn()
    elif job.run.at:
        course.schedule()
    elif job.run.is_function:
        course.take_letter()
    elif job.is_once and not job.is_followed:
        course.run_once()
    return JobTurn(record=course.record, told=tuple(course.told))


def begun(record: JobRecord, version: int, now: JobMoment) -> JobRecord:
    """Return the record as it has to be on disk before the process is started."""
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


def called(record: JobRecord, job: Job, now: JobMoment, letter: int = 0) -> JobRecord:
    """Return the record with a run that an operator asked for; one is open already."""
    if letter:
        name = _name_of_letter(job, letter)
        return record.having(Past(name=name, version=job.version, letter=letter))
    name = f"{job.name}@{schedule.written(now.wall, exactly=True)}"
    at = now.wall
    while record.knows(name):
        at += 1.0
        name = f"{job.name}@{schedule.written(at, exactly=True)}"
    return record.having(Past(name=name, version=job.version))


def _name_of_letter(job: Job, number: int) -> str:
    return f"{job.name}@m{number}"


def letter_of(name: str) -> int:
    """Return the number of the message that a run is for, 0 for another cause."""
    number = name.partition("@m")[2]
    return int(number) if number.isdecimal() and len(number) <= NUMBER_DIGITS else 0


def next_letter_at(record: JobRecord, now: JobMoment) -> float:
    """Return when the next message may have its run, in seconds since boot."""
    last = record.runs[-1] if record.runs else None
    if last is None or last.since > now.since_boot:
        return now.since_boot
    return last.since + PACE


def pause(attempts: int) -> float:
    """Return the seconds to wait after so many attempts."""
    return min(FIRST_PAUSE * 2.0 ** min(attempts - 1, DOUBLINGS), LONGEST_PAUSE)


def ready_at(run: Past, since_boot: float) -> float:
    """Return when a run that is due may be started, in seconds since boot.

    After another boot the pause is over: starting a device takes longer than most.
    """
    if not run.attempts or since_boot < run.since:
        return since_boot
    return run.since + pause(run.attempts)


def attempt(record: JobRecord, since_boot: float) -> Attempt | None:
    """Return the attempt that runs, or is to be started now."""
    run = record.open
    if run is None:
        return None
    if run.state == "running":
        return Attempt(run=run.name, number=run.attempts)
    is_ready = since_boot >= ready_at(run, since_boot)
    return Attempt(run=run.name, number=run.attempts + 1) if is_ready else None


class _Course(Struct, kw_only=True):
    """One turn: the record as it changes, and what is told of that."""

    record: JobRecord
    job: Job
    now: JobMoment
    told: list[News] = field(default_factory=list)

    def hear(self) -> None:
        """Take in what was done at the device that had this job before."""
        ended, is_moment = self.job.ended, bool(self.job.run.at)
        if is_moment and ended > self.now.wall + SET_BACK:
            return  # nobody can have run that yet
        if ended > self.record.ended:
            self.record = replace(self.record, ended=ended)
        run = self.record.open
        container = self.now.container
        is_here = container is not None and container.is_running
        if run is not None and not is_here and self._is_done_elsewhere(run):
            self._note(replace(run, state="done", reason=""))

    def _is_done_elsewhere(self, run: Past) -> bool:
        if run.due_at:
            return run.due_at <= self.job.ended
        return run.name == name_of_version(self.job.name, self.job.ended)

    def hear_voters(self) -> None:
        """Take in what another device had begun under its lease."""
        found = notes.read(self.job.note or "")
        if found is None or not found.run.startswith(f"{self.job.name}@"):
            return
        if letter_of(found.run):
            return  # a message stays on its device: ours of that number is another
        known = next((e for e in self.record.runs if e.name == found.run), None)
        if known is not None and known.attempts >= found.attempts:
            return
        run = known or Past(name=found.run, version=self.job.version)
        due_at = schedule.moment(found.run.partition("@")[2])
        state: RunState = "done" if found.is_over else "running"
        heard = replace(run, state=state, attempts=found.attempts, due_at=due_at)
        self.record = self.record.having(heard)
        if due_at:
            handled = max(self.record.handled, due_at)
            self.record = replace(self.record, handled=handled)

    def adopt(self) -> None:
        """Take in a run that the record lacks, and a container tells of.

        The disk may have lost it: what runs is not started a second time.
        """
        container = self.now.container
        found = container.attempt if container else None
        if container is None or found is None or not container.started_at:
            return
        if self.record.open is None and not self.record.knows(found.run):
            run = Past(
                name=found.run,
                version=container.version,
                state="running",
                attempts=found.number,
                began_at=container.started_at,
                since=self.now.since_boot,
            )
            self.record = self.record.having(run)

    def follow(self, run: Past) -> None:
        """Look at the run that is open."""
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
        """Open the one run of this version, unless there was one."""
        job = self.job
        name = name_of_version(job.name, job.version)
        is_over = self.record.knows(name) or self.record.ended == job.version
        if self.record.open is None and not is_over:
            self.record = self.record.having(Past(name=name, version=job.version))

    def take_turn(self) -> None:
        """Open the run of a step whose turn it is."""
        job = self.job
        if job.step == "due" and self.record.open is None:
            run = Past(name=f"{job.name}@{job.step_of}", version=job.version)
            self.record = self.record.having(run)

    def take_letter(self) -> None:
        """Open the run of the next message."""
        job, number = self.job, self.job.letter
        if not number or self.record.open is not None or job.is_followed:
            return
        name = _name_of_letter(job, number)
        is_next = self.now.since_boot >= next_letter_at(self.record, self.now)
        if is_next and not self.record.knows(name):
            run = Past(name=name, version=job.version, letter=number)
            self.record = self.record.having(run)
            if job.is_letter_too_large:
                self._tell_end(run, "failed", f"failed: {TOO_LARGE}")
                self._close(replace(run, state="failed", reason=TOO_LARGE))

    def schedule(self) -> None:
        """Open a run that is due by the clock; skip it while another one runs."""
        job, now = self.job, self.now
        if not now.has_clock:
            return
        if self.record.handled > now.wall + SET_BACK:
            self.record = replace(self.record, handled=now.wall, ended=0)
        handled = max(self.record.handled, float(self.record.ended))
        is_new = not handled  # what was due before it was signed is none of its times
        if is_new:
            handled = min(job.issued_at, now.wall)
        found = schedule.due(job.run, handled, now.wall, job.node)
        if found.missed and not is_new:
            many = f"{found.missed}" if found.missed < schedule.MISSED_MAX else "many"
            self._tell(f"missed {many} of its times", outcome="missed")
        if found.missed or found.moment is not None:
            self.record = replace(self.record, handled=found.handled)
        if found.moment is None:
            return
        name = f"{job.name}@{schedule.written(found.moment)}"
        if self.record.open is not None or job.is_followed:
            before = self.record.open or self.record.runs[-1]
            why = f"{before.name} has not ended"
            self._tell(f"{name} is skipped: {why}", run=name, outcome="skipped")
        elif not self.record.knows(name):
            run = Past(name=name, version=job.version, due_at=found.moment)
            self.record = self.record.having(run)

    def _end(self, run: Past, container: Container) -> None:
        """Take in what became of a container whose process is gone."""
        if container.has_ended and container.state in OVER:
            code = min(max(container.exit_code, 0), 255)
            lasted = max(0, container.exited_at - container.started_at)
            run = replace(run, code=code, took=float(lasted))
            if self.now.handed > HANDED_MAX and not run.reason:
                run = replace(run, reason=TOO_MUCH)
            if code == 0 and not run.reason:
                self._finish(run)
                return
            ending = container.ending or f"ended with exit code {code}"
            self._fail(run, run.reason or ending)
        elif container.has_never_run and not container.started_at:
            self._fail(run, self.now.problem or "it could not be started")
        else:
            self._fail(run, INTERRUPTED)

    def _finish(self, run: Past) -> None:
        self._tell_end(run, "done", f"done in {run.took:.0f} s")
        self._close(replace(run, state="done"))

    def _fail(self, run: Past, why: str) -> None:
        """Have a run tried again after a failure, if there are retries left."""
        has_more = run.attempts <= self.job.run.retries
        again = f"; again in {pause(run.attempts):.0f} s" if has_more else ""
        tries = f"attempt {run.attempts} of {self.job.run.retries + 1}"
        state: RunState = "interrupted" if why == INTERRUPTED else "failed"
        outcome = "again" if has_more else state
        self._tell_end(run, outcome, f"failed, {tries}: {why}{again}")
        if has_more:
            self._note(replace(run, state="due", reason=why))
        else:
            self._close(replace(run, state=state, reason=why))

    def _give_up(self, run: Past) -> None:
        """Drop the run of an older version that was still to come."""
        if not run.attempts:
            self.record = replace(self.record, runs=self.record.runs[:-1])
            return
        why = f"revision {self.job.version} replaces it"
        self._tell_end(run, "failed", f"is given up: {why}")
        self._note(replace(run, state="failed", reason=f"{run.reason}; {why}"))

    def _close(self, run: Past) -> None:
        """Note a run that is over, and that others need not run it any more."""
        self._note(run)
        if run.state != "done":
            return  # whoever has this job next may do better
        self.record = replace(self.record, done_at=max(0.0, self.now.wall))
        if run.due_at:
            self.record = replace(self.record, ended=int(run.due_at))
        elif run.name == name_of_version(self.job.name, run.version):
            self.record = replace(self.record, ended=run.version)

    def _tell_end(self, run: Past, outcome: str, text: str) -> None:
        """Tell of a run whose last attempt is over."""
        self._tell(
            f"{run.name} {text}",
            run=run.name,
            outcome=outcome,
            attempt=run.attempts,
            code=max(0, run.code),
            took=run.took,
        )

    def _tell(self, text: str, **parts: Unpack[DeviceParts]) -> None:
        self.told.append(News(text=text, parts=parts))

    def _note(self, run: Past) -> None:
        ended_at = max(0.0, self.now.wall)
        over = replace(run, ended_at=ended_at, since=self.now.since_boot)
        self.record = self.record.having(over)


def name_of_version(job: str, version: int) -> str:
    """Return what the one run of a version is called: ``shop/migrate@r3``."""
    return f"{job}@r{version}"


def _begun(run: Past) -> Attempt:
    return Attempt(run=run.name, number=run.attempts)
