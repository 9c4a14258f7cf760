import pytest

from edge.model import Run
from edge.model.jobs import JobStatus
from hub.dashboard.model import jobs, snapshot
from hub.dashboard.model.snapshot import SnapshotExtras
from tests.support import builders, staged
from tests.support.builders import NOW
from tests.support.staged import N1, N2, NewHub

NIGHTLY = builders.workload("collect", every="*", run=Run(at="0 2 * * *"))
DONE = JobStatus(next_at=NOW + 60, outcome="done", ended_at=NOW - 9, took=4.0)


def lines(hub: NewHub):
    """The jobs that a hub shows."""
    return snapshot.take_snapshot(hub.state, SnapshotExtras(), hub.now).jobs


@pytest.mark.parametrize(
    ("state", "told", "shown"),
    [
        ("ready", DONE, ("ok", "3 done")),
        ("ready", None, ("wait", "3 ready")),
        ("running", DONE, ("busy", "3 running")),
        ("backing-off", DONE, ("warning", "3 retrying")),
        ("ready", JobStatus(outcome="done", turn="waiting"), ("wait", "3 waiting")),
        ("ready", JobStatus(turn="passed over"), ("wait", "3 not needed")),
    ],
)
def test_a_job_has_the_sign_of_its_run(state, told, shown) -> None:
    """What a step did yesterday says nothing of tonight's run."""
    hub = NewHub(staged.version(1, workloads=(NIGHTLY,)))
    hub.run(1, state=state, job=told)
    assert lines(hub)[0].badges == [shown]


def test_many_devices_are_one_line_with_the_worst_first() -> None:
    """The time that a silent one meant to keep is no next run."""
    hub = NewHub(staged.version(1, workloads=(NIGHTLY,)))
    hub.run(1, state="ready", job=DONE)
    hub.run(1, N2, state="failed", healthy=False, job=JobStatus(ended_at=NOW - 1))
    hub.run(1, N1, state="ready", job=JobStatus(next_at=NOW - 99))
    hub.away(N1)
    hub.decide()
    (line,) = lines(hub)
    assert [state for _, state in line.badges] == ["1 failed", "1 offline", "1 done"]
    assert (line.next_at, line.last.ended_at) == (NOW + 60, NOW - 1)


def test_steps_stand_in_their_order() -> None:
    """A job by itself is no workflow, and a service no job."""
    needed = {"alarm": ("send:failed",), "isolated": (), "send": ("collect",)}
    steps = [builders.workload(n, run=Run(), needs=e) for n, e in needed.items()]
    document = builders.deployment(workloads=(*steps, NIGHTLY, builders.workload()))
    (flow,) = jobs.workflows(jobs.summarise_jobs({"web": document}, ()))
    causes = ["at 0 2 * * *, UTC", "after collect", "after send failed"]
    assert [each.cause for each in flow] == causes


def test_a_circle_that_somebody_signed_holds_no_page_up() -> None:
    """Only edgectl refuses it."""
    circle = builders.workload("a", run=Run(), needs=("a",))
    assert jobs.summarise_jobs({"web": builders.deployment(workloads=(circle,))}, ())
