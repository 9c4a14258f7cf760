"""How the runs of a job go on; laws over random lives of a device."""

from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model import Run
from node.containers.replica import Container, JobAttempt
from node.runs import state_machine
from node.runs.record import JobRecord
from node.runs.state_machine import JobConfig, JobObservation
from tests.support.replicas import a_container, a_replica

WALL = 1_800_000_000.0  # a Friday, 08:00 UTC
ONCE = JobConfig(name="shop/migrate", node="n1", version=1, run=Run(), issued_at=WALL)
HOURLY = replace(ONCE, run=Run(at="0 * * * *", late=600.0))


class Device:
    """A device with one job: what is on its disk, its container, its clocks."""

    def __init__(self, job: JobConfig) -> None:
        self.job, self.record = job, JobRecord()
        self.wall, self.boot = WALL, 1000.0
        self.container: Container | None = None
        self.starts: Counter[str] = Counter()
        self.told: list[str] = []

    def now(self, **changes) -> JobObservation:
        """Return what is seen."""
        moment = JobObservation(wall=self.wall, since_boot=self.boot, container=self.container)
        return replace(moment, **changes)

    def turn(self, **changes) -> None:
        """Let the daemon look once, and start what is due."""
        turn = state_machine.advance(self.record, self.job, self.now(**changes))
        self.record = turn.record
        self.told += [each.text for each in turn.events]
        attempt = state_machine.current_attempt(self.record, self.boot)
        run = self.record.open_run
        if attempt is not None and run is not None and run.state == "due":
            self.begin(attempt)

    def begin(self, attempt: JobAttempt, *, is_cut: bool = False) -> None:
        """Start an attempt, or lose power just before its process is there."""
        assert not (self.container and self.container.is_running)
        self.record = state_machine.mark_started(self.record, self.job.version, self.now())
        made = a_container(a_replica(), state="created", pid=0, is_alive=False, attempt=attempt)
        self.container = replace(made, started_at=0, version=self.job.version)
        if not is_cut:
            self.starts[attempt.run] += 1
            self.container = replace(
                self.container, state="running", pid=7, is_alive=True, started_at=int(self.wall)
            )

    def end(self, code: int) -> None:
        """Have the process end."""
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
        """Let time pass."""
        self.wall += seconds
        self.boot += seconds


def test_a_version_is_run_once():
    """And the next one again."""
    device = Device(ONCE)
    device.turn()
    device.wait(3)
    device.end(0)
    device.turn()
    assert device.record.ended == 1
    for _ in range(3):
        device.wait(3600)
        device.turn()
    assert device.starts == {"shop/migrate@r1": 1}
    device.job = replace(ONCE, version=2)
    device.turn()
    assert device.starts == {"shop/migrate@r1": 1, "shop/migrate@r2": 1}


def test_a_failure_is_tried_again_after_a_pause():
    """As often as it may, and then told."""
    device = Device(replace(ONCE, run=Run(retries=2)))
    device.turn()
    for tries, pause in ((1, 10), (2, 20)):
        device.end(3)
        device.turn()
        device.wait(pause - 1)
        device.turn()
        assert device.starts["shop/migrate@r1"] == tries
        device.wait(1)
        device.turn()
    device.end(3)
    device.turn()
    device.wait(10_000)
    device.turn()
    assert device.starts["shop/migrate@r1"] == 3
    assert device.record.runs[-1].state == "failed"
    assert "attempt 3 of 3: ended with exit code 3" in device.told[-1]


def test_a_power_cut_counts_as_an_attempt():
    """Without retries it is told, and not repeated."""
    device = Device(ONCE)
    device.turn()
    device.cut()
    device.turn()
    assert device.record.runs[-1].state == "interrupted"
    device.wait(10_000)
    device.turn()
    assert device.starts["shop/migrate@r1"] == 1


def test_what_ended_while_nobody_looked_counts():
    """Podman knows its exit code, also after a power cut."""
    device = Device(ONCE)
    device.turn()
    device.end(0)
    device.cut()
    device.turn()
    assert device.record.runs[-1].state == "done"


def test_a_run_that_takes_too_long_has_failed():
    """Also if it ends with 0 when it is stopped for that."""
    device = Device(replace(ONCE, run=Run(timeout=60.0)))
    device.turn()
    device.wait(59)
    device.turn()
    assert not device.record.runs[-1].reason
    device.wait(1)
    device.turn()
    assert device.record.runs[-1].reason == "not done within 60 s"
    device.end(0)
    device.turn()
    assert device.record.runs[-1].state == "failed"


def test_the_next_one_is_skipped_while_one_runs():
    """And told."""
    device = Device(HOURLY)
    device.wait(3600)
    device.turn()
    device.wait(3600)
    device.turn()
    assert "is skipped: shop/migrate@2027-01-15T09:00Z has not finished" in device.told[-1]
    device.end(0)
    device.turn()
    assert sum(device.starts.values()) == 1
    device.wait(3600)
    device.turn()
    assert sum(device.starts.values()) == 2


def test_without_a_clock_no_schedule_runs():
    """Work of each version does: it needs none."""
    for job, starts in ((HOURLY, 0), (ONCE, 1)):
        device = Device(job)
        device.wait(3600)
        device.turn(has_clock=False)
        assert sum(device.starts.values()) == starts


def test_a_clock_set_back_by_a_day_begins_anew():
    """By up to an hour, nothing is repeated; and no run comes twice."""
    run = replace(HOURLY.run, late=3600.0)
    device = Device(replace(HOURLY, run=run, issued_at=WALL - 864_000))
    device.wait(3600)
    device.turn()
    device.end(0)
    device.turn()
    device.wall -= 1800
    device.turn()
    assert sum(device.starts.values()) == 1
    device.wall -= 86_400
    device.wait(3600)
    device.turn()
    device.wait(3600)
    device.turn()
    assert sum(device.starts.values()) == 2
    assert set(device.starts.values()) == {1}


def test_what_another_device_ended_is_not_run_again():
    """Its holder is gone, and said so before."""
    device = Device(replace(ONCE, ended=1))
    device.turn()
    assert not device.starts
    nine = int(WALL + 3600)
    device = Device(replace(HOURLY, ended=nine))
    device.wait(3660)
    device.turn()
    assert not device.starts
    device = Device(replace(HOURLY, ended=nine + 10 * 86_400))  # a lie
    device.wait(3660)
    device.turn()
    assert sum(device.starts.values()) == 1


def test_an_older_version_that_was_to_be_tried_again_is_given_up():
    """Its successor has the next word."""
    device = Device(replace(ONCE, run=Run(retries=5)))
    device.turn()
    device.end(1)
    device.turn()
    device.job = replace(device.job, version=2)
    device.wait(1000)
    device.turn()
    assert device.starts == {"shop/migrate@r1": 1, "shop/migrate@r2": 1}


def test_a_record_that_was_lost_is_read_off_the_container():
    """What runs is not started a second time."""
    device = Device(ONCE)
    device.turn()
    device.record = JobRecord()
    device.turn()
    device.end(0)
    device.turn()
    assert device.record.runs[-1].state == "done"
    assert sum(device.starts.values()) == 1


def test_a_call_runs_a_job_now():
    """Two in one second have two names."""
    device = Device(replace(ONCE, run=Run(called=True)))
    device.turn()
    assert not device.starts
    for _ in range(2):
        device.record = state_machine.add_manual_run(device.record, device.job, device.now())
        device.turn()
        device.end(0)
        device.turn()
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
@settings(max_examples=300)
@given(retries=st.integers(0, 2), events=st.lists(EVENTS, max_size=40))
def test_no_run_is_started_more_often_than_it_may(job, retries, events):
    """Whatever is cut, removed or set; and what was done is not repeated."""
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
                run = device.record.open_run
                if attempt and run and run.state == "due":
                    device.begin(attempt, is_cut=True)
                device.cut()
            case "clock":
                device.wall += value
            case "remove":
                device.container = None
            case _:
                device.job = replace(device.job, version=device.job.version + 1)
        device.turn()
        assert max(device.starts.values(), default=0) <= retries + 1
        after = {e.name: e.attempts for e in device.record.runs}
        assert all(after.get(name, tries) == tries for name, tries in done.items())


def test_what_hands_on_too_much_has_failed():
    """With where it belongs."""
    device = Device(ONCE)
    device.turn()
    device.end(0)
    device.turn(output_bytes=2**30)
    assert "exceeds 64 MiB: write it to a volume instead" in device.told[-1]


STRICT = replace(HOURLY, is_strict=True, note="")


def test_a_strict_job_waits_until_voters_were_heard():
    """What they know was begun is not begun again."""
    device = Device(replace(STRICT, note=None))
    device.wait(3600)
    device.turn()
    assert not device.starts
    device.job = replace(STRICT, note="shop/migrate@2027-01-15T09:00Z#1")
    device.turn()
    assert not device.starts
    assert device.record.runs[-1].state == "interrupted"
    device.wait(3600)
    device.turn()
    assert [*device.starts] == ["shop/migrate@2027-01-15T10:00Z"]


def test_retries_count_on_all_devices_of_a_strict_job():
    """One was begun elsewhere, so one is left."""
    note = "shop/migrate@2027-01-15T09:00Z#1"
    run = Run(at="0 * * * *", retries=1)
    device = Device(replace(STRICT, run=run, note=note))
    device.wait(3600)
    for _ in range(5):
        device.turn()
        device.wait(15)
        device.end(1)
    assert device.starts == {"shop/migrate@2027-01-15T09:00Z": 1}


def test_what_ended_elsewhere_is_not_repeated():
    """Whoever ran it wrote that down."""
    device = Device(replace(STRICT, note="shop/migrate@2027-01-15T09:00Z#1!"))
    device.wait(3600)
    device.turn()
    assert device.record.runs[-1].state == "done"
    assert not device.starts


def test_messages_have_their_runs_one_after_the_other():
    """With a pause in between, and none twice."""
    device = Device(replace(ONCE, run=Run(topic="mqtt://broker/a"), next_message=7))
    device.turn()
    assert device.record.runs[-1].letter == 7
    device.end(0)
    device.turn()
    device.job = replace(device.job, next_message=8)
    device.turn()
    assert sum(device.starts.values()) == 1
    device.wait(state_machine.MESSAGE_INTERVAL)
    device.turn()
    assert [*device.starts] == ["shop/migrate@m7", "shop/migrate@m8"]


def test_a_new_version_loses_nothing_that_was_due():
    """It was signed while this device had still to begin."""
    device = Device(HOURLY)
    device.wait(3500)
    device.turn()
    device.end(0)
    device.wait(200)
    device.job = replace(HOURLY, version=2, issued_at=device.wall - 1)
    device.record = replace(device.record, handled=WALL)
    device.turn()
    assert [*device.starts] == ["shop/migrate@2027-01-15T09:00Z"]


def test_a_device_that_is_new_to_a_job_has_missed_nothing():
    """Though it was signed months ago."""
    device = Device(replace(HOURLY, issued_at=WALL - 90 * 86_400))
    device.turn()
    assert not device.told


def test_a_run_that_a_neighbour_did_is_not_tried_again_here():
    """This device was away in the middle of it."""
    device = Device(replace(HOURLY, run=Run(at="0 * * * *", retries=3)))
    device.wait(3600)
    device.turn()
    device.cut()
    device.turn()
    device.job = replace(device.job, ended=int(WALL + 3600))
    device.wait(60)
    device.turn()
    assert sum(device.starts.values()) == 1
    assert device.record.runs[-1].state == "done"


def test_a_failure_is_nothing_that_others_count_on():
    """They may do better."""
    device = Device(ONCE)
    device.turn()
    device.end(1)
    device.turn()
    assert device.record.runs[-1].state == "failed"
    assert device.record.ended == 0


def test_an_exit_code_counts_whatever_the_clock_did():
    """It was set back by a moment in between."""
    device = Device(ONCE)
    device.turn()
    device.end(0)
    device.container = replace(device.container, exited_at=int(WALL) - 2)
    device.turn()
    assert device.record.runs[-1].state == "done"
