"""The state machine of one job, with a property test over random faults."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model import NO_TIMEOUT, Run
from node.containers.replica import Container, JobAttempt
from node.runs import state_machine
from node.runs.record import JobRecord, JobRun
from node.runs.state_machine import JobConfig, JobObservation
from tests.support import compose_files
from tests.support.replicas import a_container, a_replica

WALL = 1_800_000_000.0  # a Friday, 08:00 UTC
ONCE = JobConfig(
    name="shop/migrate", node="n1", version=1, run=Run(), issued_at=WALL, scheduled_since=WALL
)
HOURLY = replace(ONCE, run=Run(at="0 * * * *", late=600.0))


class Device:
    """A simulated device with one job: its record, container and clocks."""

    def __init__(self, job: JobConfig) -> None:
        self.job, self.record = job, JobRecord()
        self.wall, self.boot = WALL, 1000.0
        self.container: Container | None = None
        self.starts: Counter[str] = Counter()
        self.events: list[str] = []

    def now(self, **changes) -> JobObservation:
        observation = JobObservation(wall=self.wall, since_boot=self.boot, container=self.container)
        return replace(observation, **changes)

    def step(self, **changes) -> None:
        """Advance the state machine once, and start the due attempt."""
        transition = state_machine.advance_job(self.record, self.job, self.now(**changes))
        self.record = transition.record
        self.events += [each.text for each in transition.events]
        attempt = state_machine.current_attempt(self.record, self.boot)
        run = self.record.unfinished_run
        if attempt is not None and run is not None and run.state == "due":
            self.begin(attempt)

    def begin(self, attempt: JobAttempt, *, is_cut: bool = False) -> None:
        """Start an attempt, or lose power just before its process is there."""
        assert not (self.container and self.container.is_running)
        self.record = state_machine.record_attempt_started(
            self.record, self.job.version, self.now()
        )
        created = a_container(a_replica(), state="created", pid=0, is_alive=False, attempt=attempt)
        self.container = replace(created, started_at=0, version=self.job.version)
        if not is_cut:
            self.starts[attempt.run] += 1
            self.container = replace(
                self.container, state="running", pid=7, is_alive=True, started_at=int(self.wall)
            )

    def end(self, code: int) -> None:
        if self.container and self.container.is_running:
            self.container = replace(
                self.container,
                state="exited",
                is_alive=False,
                exit_code=code,
                exited_at=max(int(self.wall), self.container.started_at),
            )

    def cut(self) -> None:
        """Lose power and come back: Podman forgets what ran."""
        self.boot = 5.0
        if self.container and self.container.is_running:
            self.container = replace(
                self.container, state="created", is_alive=False, pid=0, exited_at=0
            )

    def wait(self, seconds: float) -> None:
        self.wall += seconds
        self.boot += seconds


def test_each_revision_runs_once():
    device = Device(ONCE)
    device.step()
    device.wait(3)
    device.end(0)
    device.step()
    assert device.record.ended == 1
    for _ in range(3):
        device.wait(3600)
        device.step()
    assert device.starts == {"shop/migrate@r1": 1}
    device.job = replace(ONCE, version=2)
    device.step()
    assert device.starts == {"shop/migrate@r1": 1, "shop/migrate@r2": 1}


def test_a_new_revision_replaces_a_run_without_a_timeout():
    device = Device(replace(ONCE, run=Run(timeout=NO_TIMEOUT, retries=10)))
    device.step()
    device.job = replace(device.job, version=2)
    device.step()
    assert device.record.runs[-1].reason
    device.end(143)
    device.step()
    assert [each.state for each in device.record.runs] == ["interrupted", "running"]
    assert device.starts == {"shop/migrate@r1": 1, "shop/migrate@r2": 1}


@pytest.mark.parametrize(
    ("code", "is_seen"), [(None, False), (0, False), (143, False), (143, True)]
)
def test_reboots_do_not_use_up_the_retries_of_a_daemon(code, is_seen):
    device = Device(replace(ONCE, run=Run(timeout=NO_TIMEOUT, retries=3)))
    device.step()
    for _ in range(12):
        device.wait(3600)
        if code is not None:
            device.end(code)
        if is_seen:
            device.step()
        device.wait(60)
        device.cut()
        for _ in range(2):
            device.wait(20)
            device.step()
        assert device.container.is_running
    states = []
    for _ in range(4):
        device.end(1)
        device.step()
        device.wait(600)
        device.step()
        states.append(device.record.runs[-1].state)
    assert (states[1], states[-1]) == ("running", "failed")


def test_failure_is_retried_with_backoff():
    device = Device(replace(ONCE, run=Run(retries=2)))
    device.step()
    for tries, pause in ((1, 10), (2, 20)):
        device.end(3)
        device.step()
        device.wait(pause - 1)
        device.step()
        assert device.starts["shop/migrate@r1"] == tries
        device.wait(1)
        device.step()
    device.end(3)
    device.step()
    device.wait(10_000)
    device.step()
    assert device.starts["shop/migrate@r1"] == 3
    assert device.record.runs[-1].state == "failed"
    assert "attempt 3 of 3: ended with exit code 3" in device.events[-1]


def test_power_cut_counts_as_an_attempt():
    device = Device(ONCE)
    device.step()
    device.cut()
    device.step()
    assert device.record.runs[-1].state == "interrupted"
    device.wait(10_000)
    device.step()
    assert device.starts["shop/migrate@r1"] == 1


def test_exit_before_a_power_cut_counts():
    """Podman keeps the exit code."""
    device = Device(ONCE)
    device.step()
    device.end(0)
    device.cut()
    device.step()
    assert device.record.runs[-1].state == "done"


def test_timed_out_run_fails_even_with_exit_code_0():
    device = Device(replace(ONCE, run=Run(timeout=60.0)))
    device.step()
    device.wait(59)
    device.step()
    assert not device.record.runs[-1].reason
    device.wait(1)
    device.step()
    assert device.record.runs[-1].reason == "not done within 60 s"
    device.end(0)
    device.step()
    assert device.record.runs[-1].state == "failed"


@pytest.mark.parametrize(
    ("dependency", "is_stopped"),
    [
        ("depends_on: [job]", False),
        ("depends_on: {job: {condition: service_completed_successfully}}", True),
        ("x-edge: {needs: [job]}", True),
    ],
)
def test_an_on_failure_service_times_out_only_if_another_waits_for_it(dependency, is_stopped):
    text = f"services: {{job: {{image: a, restart: on-failure}}, web: {{image: a, {dependency}}}}}"
    job, _ = compose_files.parse(compose_files.converted(text)).workloads
    device = Device(replace(ONCE, run=job.template.run))
    device.step()
    device.wait(400 * 86_400)
    device.step()
    assert bool(device.record.runs[-1].reason) == is_stopped


def test_scheduled_run_is_skipped_while_another_runs():
    device = Device(HOURLY)
    device.wait(3600)
    device.step()
    device.wait(3600)
    device.step()
    assert "is skipped: shop/migrate@2027-01-15T09:00Z has not finished" in device.events[-1]
    device.end(0)
    device.step()
    assert sum(device.starts.values()) == 1
    device.wait(3600)
    device.step()
    assert sum(device.starts.values()) == 2


def test_schedule_needs_a_clock_but_run_once_does_not():
    for job, starts in ((HOURLY, 0), (ONCE, 1)):
        device = Device(job)
        device.wait(3600)
        device.step(has_clock=False)
        assert sum(device.starts.values()) == starts


def test_clock_setback_never_repeats_a_run():
    """After more than an hour, the schedule restarts."""
    run = replace(HOURLY.run, late=3600.0)
    device = Device(replace(HOURLY, run=run, scheduled_since=WALL - 864_000))
    device.wait(3600)
    device.step()
    device.end(0)
    device.step()
    device.wall -= 1800
    device.step()
    assert sum(device.starts.values()) == 1
    device.wall -= 86_400
    device.wait(3600)
    device.step()
    device.wait(3600)
    device.step()
    assert sum(device.starts.values()) == 2
    assert set(device.starts.values()) == {1}


def test_run_finished_on_another_device_is_not_repeated():
    device = Device(replace(ONCE, ended=1))
    device.step()
    assert not device.starts
    nine = int(WALL + 3600)
    device = Device(replace(HOURLY, ended=nine))
    device.wait(3660)
    device.step()
    assert not device.starts
    device = Device(replace(HOURLY, ended=nine + 10 * 86_400))  # implausibly far ahead
    device.wait(3660)
    device.step()
    assert sum(device.starts.values()) == 1


def test_pending_retry_of_an_older_revision_is_abandoned():
    device = Device(replace(ONCE, run=Run(retries=5)))
    device.step()
    device.end(1)
    device.step()
    device.job = replace(device.job, version=2)
    device.wait(1000)
    device.step()
    assert device.starts == {"shop/migrate@r1": 1, "shop/migrate@r2": 1}


@pytest.mark.long
@pytest.mark.parametrize("retries", [0, 1, 3])
def test_rollback_resumes_an_abandoned_run_with_its_remaining_retries(retries):
    device = Device(replace(ONCE, run=Run(retries=retries)))
    for version in (1, 2, 1, 2, 1, 1, 1, 1):
        device.job = replace(device.job, version=version)
        device.wait(1000)
        device.step()
        if device.record.unfinished_run:
            device.end(1)
            device.step()
    assert device.starts["shop/migrate@r1"] == retries + 1


def test_lost_record_is_recovered_from_the_container():
    device = Device(ONCE)
    device.step()
    device.record = JobRecord()
    device.step()
    device.end(0)
    device.step()
    assert device.record.runs[-1].state == "done"
    assert sum(device.starts.values()) == 1


def test_manual_runs_get_unique_names():
    device = Device(replace(ONCE, run=Run(called=True)))
    device.step()
    assert not device.starts
    for _ in range(2):
        device.record = state_machine.add_manual_run(device.record, device.job, device.now())
        device.step()
        device.end(0)
        device.step()
    assert [*device.starts] == [
        "shop/migrate@2027-01-15T08:00:00Z",
        "shop/migrate@2027-01-15T08:00:01Z",
    ]


EVENTS = st.one_of(
    st.tuples(st.just("wait"), st.sampled_from([0.5, 10, 600, 3600, 40_000])),
    st.tuples(st.just("end"), st.sampled_from([0, 0, 1, 137])),
    st.tuples(st.just("cut"), st.none()),
    st.tuples(st.just("cut at the start"), st.none()),
    st.tuples(st.just("clock"), st.sampled_from([-100_000, -1800, 1800, 100_000])),
    st.tuples(st.just("remove"), st.none()),
    st.tuples(st.just("deploy"), st.none()),
)


@pytest.mark.parametrize("job", [ONCE, HOURLY])
@settings(max_examples=3 * settings().max_examples)
@given(retries=st.integers(0, 2), events=st.lists(EVENTS, max_size=40))
def test_no_run_exceeds_its_attempts_or_repeats_after_success(job, retries, events):
    device = Device(replace(job, run=replace(job.run, retries=retries)))
    for kind, value in events:
        done = {e.name: e.attempts for e in device.record.runs if e.state == "done"}
        match kind:
            case "wait":
                device.wait(value)
            case "end":
                device.end(value)
            case "cut":
                device.cut()
            case "cut at the start":
                attempt = state_machine.current_attempt(device.record, device.boot)
                run = device.record.unfinished_run
                if attempt and run and run.state == "due":
                    device.begin(attempt, is_cut=True)
                device.cut()
            case "clock":
                device.wall += value
            case "remove":
                device.container = None
            case _:
                device.job = replace(device.job, version=device.job.version + 1)
        device.step()
        assert max(device.starts.values(), default=0) <= retries + 1
        after = {e.name: e.attempts for e in device.record.runs}
        assert all(after.get(name, tries) == tries for name, tries in done.items())


def test_oversized_output_fails_the_run():
    device = Device(ONCE)
    device.step()
    device.end(0)
    device.step(output_bytes=2**30)
    assert "exceeds 64 MiB: write it to a volume instead" in device.events[-1]


STRICT = replace(HOURLY, is_strict=True, note="")


def test_strict_job_waits_for_the_voters_note():
    device = Device(replace(STRICT, note=None))
    device.wait(3600)
    device.step()
    assert not device.starts
    device.job = replace(STRICT, note="shop/migrate@2027-01-15T09:00Z#1")
    device.step()
    assert not device.starts
    assert device.record.runs[-1].state == "interrupted"
    device.wait(3600)
    device.step()
    assert [*device.starts] == ["shop/migrate@2027-01-15T10:00Z"]


def test_strict_job_counts_attempts_across_devices():
    note = "shop/migrate@2027-01-15T09:00Z#1"
    run = Run(at="0 * * * *", retries=1)
    device = Device(replace(STRICT, run=run, note=note))
    device.wait(3600)
    for _ in range(5):
        device.step()
        device.wait(15)
        device.end(1)
    assert device.starts == {"shop/migrate@2027-01-15T09:00Z": 1}


def test_strict_run_finished_elsewhere_is_not_repeated():
    device = Device(replace(STRICT, note="shop/migrate@2027-01-15T09:00Z#1!"))
    device.wait(3600)
    device.step()
    assert device.record.runs[-1].state == "done"
    assert not device.starts


def test_messages_run_one_after_another():
    device = Device(replace(ONCE, run=Run(topic="mqtt://broker/a"), next_message=7))
    device.step()
    assert device.record.runs[-1].letter == 7
    device.end(0)
    device.step()
    device.job = replace(device.job, next_message=8)
    device.step()
    assert sum(device.starts.values()) == 1
    device.wait(state_machine.PAUSE_BETWEEN_MESSAGE_RUNS)
    device.step()
    assert [*device.starts] == ["shop/migrate@m7", "shop/migrate@m8"]


def test_new_revision_keeps_a_due_scheduled_run():
    device = Device(HOURLY)
    device.wait(3500)
    device.step()
    device.end(0)
    device.wait(200)
    device.job = replace(HOURLY, version=2, issued_at=device.wall - 1)
    device.record = replace(device.record, handled=WALL)
    device.step()
    assert [*device.starts] == ["shop/migrate@2027-01-15T09:00Z"]


def test_new_device_reports_no_missed_runs():
    device = Device(replace(HOURLY, scheduled_since=WALL - 90 * 86_400))
    device.step()
    assert not device.events


def test_interrupted_run_that_a_neighbour_finished_is_not_retried():
    device = Device(replace(HOURLY, run=Run(at="0 * * * *", retries=3)))
    device.wait(3600)
    device.step()
    device.cut()
    device.step()
    device.job = replace(device.job, ended=int(WALL + 3600))
    device.wait(60)
    device.step()
    assert sum(device.starts.values()) == 1
    assert device.record.runs[-1].state == "done"


def test_failed_run_is_not_marked_as_ended():
    """The job's next owner may try it again."""
    device = Device(ONCE)
    device.step()
    device.end(1)
    device.step()
    assert device.record.runs[-1].state == "failed"
    assert device.record.ended == 0


def test_exit_code_counts_despite_a_clock_setback():
    device = Device(ONCE)
    device.step()
    device.end(0)
    device.container = replace(device.container, exited_at=int(WALL) - 2)
    device.step()
    assert device.record.runs[-1].state == "done"


@pytest.mark.parametrize(
    ("reason", "replacement"),
    [
        ("a newer revision replaces it", "stopped"),
        ("ended with exit code 1; revision 2 replaces it", "abandoned"),
        ("ended with exit code 1", ""),
    ],
)
def test_understands_the_reasons_that_released_daemons_store(reason, replacement):
    assert JobRun(name="shop/migrate@r1", version=1, reason=reason).replacement == replacement
