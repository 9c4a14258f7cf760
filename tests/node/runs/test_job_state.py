"""The reported state of a job."""

import pytest
from msgspec.structs import replace

from edge.model import Run
from node.runs.job_state import CLOCK_POLL_INTERVAL, JobState, derive_job_state
from node.runs.record import JobRecord, JobRun
from node.runs.state_machine import JobConfig, JobObservation
from tests.support.replicas import a_container, a_replica

WALL = 1_800_000_000.0  # 08:00 UTC
NOW = JobObservation(wall=WALL, since_boot=1000.0)
ONCE = JobConfig(name="a/b", node="n1", version=1, run=Run(retries=2))
DAILY = replace(ONCE, run=Run(at="0 2 * * *", zone="Europe/Berlin"))


def state_of(job: JobConfig, run: JobRun | None = None, now: JobObservation = NOW) -> JobState:
    return derive_job_state(JobRecord(runs=(run,) if run else ()), job, now)


def past_run(**changes) -> JobRun:
    return JobRun(**({"name": "a/b@r1", "version": 1, "attempts": 1} | changes))


@pytest.mark.parametrize(
    ("job", "run", "state", "is_healthy", "reason"),
    [
        (DAILY, None, "ready", True, "next 02:00 Europe/Berlin"),
        (DAILY, past_run(state="done", took=240.0), "ready", True,
         "next 02:00 Europe/Berlin · last done in 4 m"),
        (DAILY, past_run(state="failed", reason="no disk"), "failed", False,
         "next 02:00 Europe/Berlin · no disk"),
        (DAILY, past_run(state="failed", version=0), "ready", True,
         "next 02:00 Europe/Berlin · last run failed in revision 0: failed"),
        (ONCE, past_run(state="done", took=5.0), "done", True, "done in 5 s"),
        (ONCE, past_run(state="interrupted"), "failed", False, "interrupted"),
        (ONCE, past_run(state="running"), "running", False, ""),
        (ONCE, past_run(state="running", attempts=2), "running", False, "attempt 2 of 3"),
        (ONCE, past_run(since=995.0, reason="no disk"), "backing-off", False,
         "attempt 1 of 3: no disk; retrying after 10 s"),
    ],
)  # fmt: skip
def test_reports_state_health_and_reason(job, run, state, is_healthy, reason):
    result = state_of(job, run)
    assert (result.state, result.is_healthy, result.reason) == (state, is_healthy, reason)


@pytest.mark.parametrize(("issued_at", "is_healthy"), [(WALL - 10, True), (WALL - 90, False)])
def test_noted_failure_counts_only_for_the_revision_of_its_time(issued_at, is_healthy):
    noted = past_run(state="interrupted", due_at=WALL - 60)
    assert state_of(replace(DAILY, issued_at=issued_at), noted).is_healthy == is_healthy


def test_deploy_waits_only_for_steps_of_run_once_workflows():
    step = replace(ONCE, step="waiting")
    assert (state_of(step).state, state_of(step).is_healthy) == ("waiting", False)
    nightly = replace(step, first=DAILY.run)
    assert (state_of(nightly).state, state_of(nightly).is_healthy) == ("ready", True)
    assert state_of(replace(ONCE, step="passed over")).is_healthy


def test_job_is_not_done_without_a_run_or_the_voters_note():
    assert (state_of(ONCE).state, state_of(ONCE).is_healthy) == ("waiting", False)
    strict = replace(ONCE, is_strict=True)
    assert state_of(strict, past_run(state="done")).state == "waiting"
    assert derive_job_state(JobRecord(ended=1), ONCE, NOW).state == "done"


def test_scheduled_job_waits_for_clock_sync():
    result = state_of(DAILY, now=replace(NOW, has_clock=False))
    assert (result.state, result.reason) == ("waiting", "waiting for clock sync")
    assert result.wake_at == NOW.since_boot + CLOCK_POLL_INTERVAL


def test_wakes_for_the_schedule_backoff_or_exit():
    assert state_of(DAILY).wake_at == 1000.0 + 17 * 3600
    assert state_of(ONCE, past_run(since=995.0, reason="x")).wake_at == 1005.0
    assert state_of(ONCE, past_run(state="running", since=900.0)).wake_at == 1000.25


def test_timed_out_run_has_a_stop_reason():
    late = past_run(state="running", reason="not done within 60 s")
    assert state_of(ONCE, late).stop_reason == "not done within 60 s"


def test_no_wake_up_while_stopping_or_awaiting_voters():
    late = past_run(state="running", since=0.0, reason="not done within 60 s")
    seen = replace(NOW, container=a_container(a_replica()))
    assert derive_job_state(JobRecord(runs=(late,)), ONCE, seen).wake_at is None
    awaiting_voters = replace(ONCE, is_strict=True)
    assert state_of(awaiting_voters, past_run(state="running")).wake_at is None


def test_missing_time_zone_is_a_failure():
    """The operator's machine may have the zone although the device lacks it."""
    result = state_of(replace(DAILY, run=Run(at="0 2 * * *", zone="US/Pacific-New")))
    assert (result.state, result.is_healthy) == ("failed", False)
    assert "US/Pacific-New is not installed" in result.reason


def test_interrupted_run_does_not_excuse_a_missing_time_zone():
    run = past_run(state="interrupted")
    assert state_of(DAILY, run).is_interrupted
    unknown_zone = replace(DAILY, run=Run(at="0 2 * * *", zone="US/Pacific-New"))
    assert not state_of(unknown_zone, run).is_interrupted


def test_status_has_the_next_and_last_run_and_is_stable():
    """Otherwise every pass would cause a report."""
    runs = (past_run(state="failed", ended_at=WALL - 5), past_run(name="a/b@r2"))
    record = JobRecord(runs=runs, done_at=WALL - 99)
    result = derive_job_state(record, DAILY, NOW).status
    assert (result.next_at, result.done_at) == (WALL + 17 * 3600, WALL - 99)
    assert (result.run, result.outcome) == ("a/b@r1", "failed")
    assert derive_job_state(record, DAILY, replace(NOW, wall=WALL + 0.37)).status == result
    assert not derive_job_state(record, DAILY, replace(NOW, has_clock=False)).status.next_at


@pytest.mark.parametrize(
    ("states", "failures"),
    [("failed done", 0), ("failed done failed interrupted running", 2), ("failed", 1)],
)
def test_counts_consecutive_failed_runs(states: str, failures: int) -> None:
    record = JobRecord(runs=tuple(past_run(state=each) for each in states.split()))
    assert derive_job_state(record, DAILY, NOW).status.failures == failures
