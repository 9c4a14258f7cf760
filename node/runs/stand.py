"""How a job stands: what is to be done with its container, and what people are told."""

from msgspec import Struct
from msgspec.structs import replace

from edge.model import ReplicaState
from edge.model.jobs import JobStatus
from edge.rollout import windows
from edge.runs import schedule
from node.containers.config.run_mounts import HANDED_MAX
from node.containers.replica import Attempt
from node.runs import course
from node.runs.course import Job, JobMoment
from node.runs.record import JobRecord, Past

DAY = 86_400.0
LOOK_AGAIN = 0.25
"""Seconds until a look at a process that is gone: Podman soon knows how it ended."""
CLOCK_AGAIN = 10.0
"""Seconds until the clock is asked again whether it was set."""
UNITS = ((3600.0, "h"), (60.0, "m"))
TURNS = {"waiting": "waiting", "due": "waiting", "passed over": "passed over"}
Said = tuple[ReplicaState, bool, str]
"""State, whether it is healthy, and a sentence."""


class Stand(Struct, frozen=True, kw_only=True):
    """One job at one moment."""

    attempt: Attempt | None = None
    """What is to be started, or runs; None while nothing is due."""
    is_begun: bool = False
    """Whether its start is on disk: then nobody starts it once more."""
    stops: str = ""
    """Why it has to be stopped, "" if it may go on."""
    is_immediate: bool = False
    """Whether it gets no time to end by itself then."""
    state: ReplicaState = "ready"
    """What is said where nothing is to be started or fetched."""
    is_healthy: bool = False
    reason: str = ""
    ended: int = 0
    status: JobStatus | None = None
    wake_at: float | None = None
    """When to look again though nothing happens, in seconds since boot."""


def stand(record: JobRecord, job: Job, now: JobMoment) -> Stand:
    """Return how a job stands."""
    due_in = _due_in(job, now)
    next_at = round(now.wall + due_in) if due_in is not None and now.has_clock else 0
    status = _status(record, job, float(next_at))
    return replace(_stand(record, job, now, due_in), status=status)


def _status(record: JobRecord, job: Job, next_at: float) -> JobStatus:
    """Return for programs what the reason says to people."""
    turn = TURNS.get(job.step or "", "")
    last = next((each for each in reversed(record.runs) if not each.is_open), None)
    if last is None:
        return JobStatus(next_at=next_at, turn=turn)
    return JobStatus(
        next_at=next_at,
        run=last.name,
        outcome=last.state,
        ended_at=last.ended_at // 1,
        took=last.took,
        done_at=record.done_at // 1,
        turn=turn,
    )


def _stand(record: JobRecord, job: Job, now: JobMoment, due_in: float | None) -> Stand:
    run = record.open
    wakes = [] if due_in is None else [now.since_boot + due_in]
    attempt = course.attempt(record, now.since_boot)
    # A neighbour that takes over begins the whole run again: it lacks what was made.
    ended = 0 if job.is_followed else record.ended
    if run is None and job.letter:
        wakes.append(course.next_letter_at(record, now))
    if run is None:
        state, is_healthy, reason = _idle(record, job, now, due_in)
        return Stand(
            state=state,
            is_healthy=is_healthy,
            reason=reason,
            ended=ended,
            wake_at=min(wakes, default=None),
        )
    tries = f"attempt {run.attempts} of {job.run.retries + 1}"
    if run.state == "running":
        is_gone = now.container is None or not now.container.is_running
        is_flooding = now.handed > HANDED_MAX  # also where a full disk takes no record
        is_unheard = job.is_strict and job.note is None
        if is_gone and not is_unheard:
            wakes.append(now.since_boot + LOOK_AGAIN)
        elif not (is_gone or run.reason):  # else somebody has to end first
            wakes.append(run.since + job.run.timeout)
        return Stand(
            attempt=attempt,
            is_begun=True,
            stops=course.TOO_MUCH if is_flooding else run.reason,
            is_immediate=is_flooding,
            state="running",
            is_healthy=not job.is_once,
            reason=tries if run.attempts > 1 else "",
            ended=ended,
            wake_at=min(wakes, default=None),
        )
    if attempt is None:
        wakes.append(course.ready_at(run, now.since_boot))
    pause = f"trying again after {course.pause(run.attempts):.0f} s"
    return Stand(
        attempt=attempt,
        state="backing-off" if run.attempts else "starting",
        reason=f"{tries}: {run.reason}; {pause}" if run.attempts else "",
        ended=record.ended,
        wake_at=min(wakes, default=None),
    )


def _due_in(job: Job, now: JobMoment) -> float | None:
    """Return the seconds until something is due by the clock, None for never."""
    if not job.run.at:
        return None
    if not now.has_clock:
        return CLOCK_AGAIN
    next_at = schedule.due(job.run, now.wall, now.wall, job.node).next_at
    return None if next_at is None else max(0.0, next_at - now.wall)


def _idle(record: JobRecord, job: Job, now: JobMoment, due_in: float | None) -> Said:
    """Return what is said of a job while none of its runs is open."""
    if job.run.at and not windows.is_zone(job.run.zone):
        problem = f"this device does not know the zone {job.run.zone}"
        return "failed", False, f"{problem}: update its tzdata, or write another zone"
    last = _last(record, job)
    if found := _waiting(record, job, now):
        return found
    words = []
    if job.run.at and due_in is not None:
        words.append(f"next {_next(job, now.wall + due_in, due_in)}")
    rests: ReplicaState = "done" if job.is_once else "ready"
    if last is None:
        return rests, True, " · ".join(words)
    if last.state == "done":
        words.append(f"{'' if job.is_once else 'last '}done in {lasted(last.took)}")
        return rests, True, " · ".join(words)
    words.append(last.reason or last.state)
    # What an older version did says nothing of this one.
    is_of_this = last.version == job.version or job.is_once
    return ("failed" if is_of_this else "ready"), not is_of_this, " · ".join(words)


def _waiting(record: JobRecord, job: Job, now: JobMoment) -> Said | None:
    """Return what a job waits for before anything of it can be due."""
    is_unheard = job.is_strict and job.note is None
    if awaited := job.trouble or ("waits for the voters" if is_unheard else ""):
        return "waiting", False, awaited
    if job.run.at and not now.has_clock:
        return "waiting", True, "waits for a clock"
    if job.step in {"waiting", "due"}:
        # Of each version, a deploy waits for all steps; by the clock, for none.
        state: ReplicaState = "waiting" if job.is_once else "ready"
        return state, not job.is_once, "waits for its turn"
    if job.step == "passed over":
        return "ready", True, "was not needed"
    if job.is_once and not _last(record, job) and record.ended != job.version:
        return "waiting", False, "waits for its first run"
    return None


def _last(record: JobRecord, job: Job) -> Past | None:
    """Return the run that says how a job is: its last one, or that of its version."""
    if job.is_once and job.step is None:
        name = course.name_of_version(job.name, job.version)
        return next((each for each in record.runs if each.name == name), None)
    return record.runs[-1] if record.runs else None


def _next(job: Job, at: float, due_in: float) -> str:
    shown = schedule.local(at, job.run.zone)
    return shown[-5:] if due_in < DAY else shown


def lasted(seconds: float) -> str:
    """Return a time as people say it: ``40 s``, ``4 m``, ``2 h``."""
    for unit, word in UNITS:
        if seconds >= 2 * unit:
            return f"{seconds / unit:.0f} {word}"
    return f"{seconds:.0f} s"
