"""Which scheduled times count after a job is edited."""

import pytest
from msgspec.structs import replace

from edge.model import ReplicaPlace, Run, ValueTable, control_labels
from node.containers.replica import OtherRuns
from node.desired import desired_replicas
from node.rollout.limits import LocalDevice
from node.runs.scheduler import JobScheduler
from tests.support import builders
from tests.support.replicas import a_replica, a_workload

EIGHT = 1_800_000_000  # 08:00 UTC


def revision(version: int, at: str, signed_minute: int):
    """Return a job whose last run was at 08:00."""
    job = a_replica(workload=a_workload(run=Run(at=at)))
    return replace(job, version=version, issued_at=EIGHT + 60 * signed_minute, ended=EIGHT)


def daemon(folder):
    """Return a function that returns whether a job is due at some minute after 08:00."""
    runs = JobScheduler(
        folder=folder / "runs",
        node="n1",
        outputs_folder=str(folder / "outputs"),
        wall=lambda: EIGHT,
        floor=lambda: 0.0,
        clock=lambda: 1000.0,
        emit_event=lambda *_, **__: None,
        wake_reconciler=lambda: None,
        record_note=lambda *_: None,
    )

    def is_due(job, minute: int) -> bool:
        runs.wall = lambda: EIGHT + 60 * minute + 1
        return runs.advance([job], (), frozenset(), {})[0].attempt is not None

    return is_due


@pytest.mark.parametrize("at", ["5,20 8 * * *", "0,5,20 8 * * *"])
def test_times_before_a_new_schedule_do_not_count_even_after_a_restart(tmp_path, at):
    is_due = daemon(tmp_path)
    assert not is_due(revision(1, "0 8 * * *", -10), 1)
    assert not is_due(revision(2, at, 10), 10)
    is_due = daemon(tmp_path)
    assert not is_due(revision(2, at, 10), 11)
    assert is_due(revision(2, at, 10), 20)


def test_times_before_a_new_schedule_do_not_count_after_a_failover(tmp_path):
    assert not daemon(tmp_path)(revision(2, "5 8 * * *", 10), 11)


def test_times_before_a_rollback_do_not_count(tmp_path):
    is_due = daemon(tmp_path)
    assert not is_due(revision(2, "0 8 * * *", -5), 1)
    assert not is_due(revision(1, "0,5 8 * * *", -10), 10)


def test_another_edit_does_not_cancel_a_late_run(tmp_path):
    is_due = daemon(tmp_path)
    assert not is_due(revision(1, "0,5 8 * * *", -10), 1)
    assert is_due(revision(2, "0,5 8 * * *", 10), 10)


def unused(version: int, signed_minute: int, since_minute: int, at: str = "5 8 * * *"):
    """Return a job that has never run, and whose schedule is from some minute after 08:00."""
    job = revision(version, at, signed_minute)
    return replace(job, ended=0, scheduled_since=EIGHT + 60 * since_minute)


@pytest.mark.parametrize("ended", [0, EIGHT])
def test_a_revision_during_downtime_does_not_cancel_the_first_run_of_a_schedule(tmp_path, ended):
    assert daemon(tmp_path)(replace(unused(3, 10, 2), ended=ended), 11)


def test_a_job_that_is_added_during_downtime_does_not_run_for_earlier_times(tmp_path):
    assert not daemon(tmp_path)(unused(3, 10, 6), 11)


def test_a_missed_run_is_made_up_only_within_late(tmp_path):
    assert not daemon(tmp_path)(unused(3, 10, 2), 70)


@pytest.mark.parametrize(
    "known",
    [
        {"ended": EIGHT + 300},
        {"other_runs": OtherRuns(failed=EIGHT + 300)},
        {"other_runs": OtherRuns(unsaved_until=EIGHT + 400)},
    ],
)
def test_a_run_of_the_previous_device_is_not_made_up(tmp_path, known):
    assert not daemon(tmp_path)(replace(unused(3, 10, 2), **known), 11)


def test_a_new_placement_cancels_no_run_on_a_device_that_had_the_job(tmp_path):
    is_due = daemon(tmp_path)
    assert not is_due(unused(1, 0, 0), 1)
    assert is_due(unused(2, 10, 10), 11)


def test_times_before_a_rollback_do_not_count_for_a_job_that_has_never_run(tmp_path):
    is_due = daemon(tmp_path)
    assert not is_due(unused(2, 1, 1, "0 9 * * *"), 2)
    assert not is_due(unused(1, 0, 0), 10)
    assert not daemon(tmp_path)(unused(1, 0, 0), 11)


@pytest.mark.parametrize(("key", "is_due"), [("city", True), ("night", False)])
def test_only_the_site_value_of_a_schedule_makes_it_new(tmp_path, key, is_due):
    run = Run(at="5 8 * * *", templates={"at": "@{night}"})
    job = builders.workload("web", run=run, site_values={"night": ValueTable(default=run.at)})
    job = control_labels.with_scheduled_since(job, EIGHT)
    signed = replace(builders.deployment("web", 2, workloads=(job,)), issued_at=EIGHT + 600)
    device = LocalDevice(name="n1", site="a", labels={}, site_values_changed_at={key: EIGHT + 400})
    place = ReplicaPlace(slot="web/web.1", deployment="web", workload="web", version=2)
    (replica,) = desired_replicas.build_replicas([place], {("web", 2): signed}, {}, device=device)
    assert daemon(tmp_path)(replica, 11) == is_due
