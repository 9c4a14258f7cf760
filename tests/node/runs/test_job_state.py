"""What people are told of a job."""

import pytest
from msgspec.structs import replace

from edge.model import Run
from node.runs import job_state as stands
from node.runs.job_state import JobState, derive_state
from node.runs.record import JobRecord, JobRun
from node.runs.state_machine import JobConfig, JobObservation
from tests.support.replicas import a_container, a_replica

WALL = 1_800_000_000.0  # 08:00 UTC
NOW = JobObservation(wall=WALL, since_boot=1000.0)
ONCE = JobConfig(name="a/b", node="n1", version=1, run=Run(retries=2))
DAILY = replace(ONCE, run=Run(at="0 2 * * *", zone="Europe/Berlin"))


def of(job: JobConfig, run: JobRun | None = None, now: JobObservation = NOW) -> JobState:
    """Return how a job with this one run stands."""
    return derive_state(JobRecord(runs=(run,) if run else ()), job, now)


def past(**changes) -> JobRun:
    """Return a run of the first version."""
    return JobRun(**({"name": "a/b@r1", "version": 1, "attempts": 1} | changes))


@pytest.mark.parametrize(
    ("job", "run", "state", "is_healthy", "reason"),
    [
        (DAILY, None, "ready", True, "next 02:00"),
        (DAILY, past(state="done", took=240.0), "ready", True,
         "next 02:00 · last done in 4 m"),
        (DAILY, past(state="failed", reason="no disk"), "failed", False,
         "next 02:00 · no disk"),
        (DAILY, past(state="failed", version=0), "ready", True, "next 02:00 · failed"),
        (ONCE, past(state="done", took=5.0), "done", True, "done in 5 s"),
        (ONCE, past(state="interrupted"), "failed", False, "interrupted"),
        (ONCE, past(state="running"), "running", False, ""),
        (ONCE, past(state="running", attempts=2), "running", False, "attempt 2 of 3"),
        (ONCE, past(since=995.0, reason="no disk"), "backing-off", False,
         "attempt 1 of 3: no disk; retrying after 10 s"),
    ],
)  # fmt: skip
def test_a_job_is_told_in_a_word_and_a_sentence(job, run, state, is_healthy, reason):
    """Its next time, and how it went."""
    found = of(job, run)
    assert (found.state, found.is_healthy, found.reason) == (state, is_healthy, reason)


def test_a_deploy_waits_for_steps_of_each_version():
    """Not for those of a schedule."""
    step = replace(ONCE, step="waiting")
    assert (of(step).state, of(step).is_healthy) == ("waiting", False)
    nightly = replace(step, first=DAILY.run)
    assert (of(nightly).state, of(nightly).is_healthy) == ("ready", True)
    assert of(replace(ONCE, step="passed over")).is_healthy


def test_nothing_is_called_done_that_nobody_ran():
    """A disk that refuses, or voters that were not heard yet."""
    assert (of(ONCE).state, of(ONCE).is_healthy) == ("waiting", False)
    strict = replace(ONCE, is_strict=True)
    assert of(strict, past(state="done")).state == "waiting"
    assert derive_state(JobRecord(ended=1), ONCE, NOW).state == "done"


def test_a_job_without_a_clock_waits_for_one():
    """It is asked for again soon."""
    found = of(DAILY, now=replace(NOW, has_clock=False))
    assert (found.state, found.reason) == ("waiting", "waiting for clock sync")
    assert found.wake_at == NOW.since_boot + stands.CLOCK_POLL_INTERVAL


def test_a_job_is_looked_at_when_something_is_due():
    """The next time, the end of a pause, the time-out, or how a process ended."""
    assert of(DAILY).wake_at == 1000.0 + 17 * 3600
    assert of(ONCE, past(since=995.0, reason="x")).wake_at == 1005.0
    assert of(ONCE, past(state="running", since=900.0)).wake_at == 1000.25


def test_what_takes_too_long_is_to_be_stopped():
    """With its reason."""
    late = past(state="running", reason="not done within 60 s")
    assert of(ONCE, late).stop_reason == "not done within 60 s"


def test_nobody_is_woken_for_what_others_have_to_do():
    """A program that is being stopped, and voters that do not answer."""
    late = past(state="running", since=0.0, reason="not done within 60 s")
    seen = replace(NOW, container=a_container(a_replica()))
    assert derive_state(JobRecord(runs=(late,)), ONCE, seen).wake_at is None
    unheard = replace(ONCE, is_strict=True)
    assert of(unheard, past(state="running")).wake_at is None


def test_a_zone_that_the_device_lacks_is_a_failure():
    """The operator's machine may still know it; here the job would never be due."""
    found = of(replace(DAILY, run=Run(at="0 2 * * *", zone="US/Pacific-New")))
    assert (found.state, found.is_healthy) == ("failed", False)
    assert "US/Pacific-New is not installed" in found.reason


def test_programs_are_told_the_next_run_and_the_last_that_is_over():
    """The same from moment to moment, or each look would be a report."""
    runs = (past(state="failed", ended_at=WALL - 5), past(name="a/b@r2"))
    record = JobRecord(runs=runs, done_at=WALL - 99)
    found = derive_state(record, DAILY, NOW).status
    assert (found.next_at, found.done_at) == (WALL + 17 * 3600, WALL - 99)
    assert (found.run, found.outcome) == ("a/b@r1", "failed")
    assert derive_state(record, DAILY, replace(NOW, wall=WALL + 0.37)).status == found
    assert not derive_state(record, DAILY, replace(NOW, has_clock=False)).status.next_at
