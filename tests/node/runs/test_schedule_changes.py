"""Which scheduled times count after a job is edited."""

import pytest
from msgspec.structs import replace

from edge.model import Run
from node.runs.scheduler import JobScheduler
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
