"""Outcome and log output of a deploy without rollout settings."""

import pytest
from msgspec import structs

from edge.api.deployments import Expected, FailureRow, UnplacedRow
from edge.api.nodes import JobRow
from edge.model import Run
from edge.tools.ctl.rollout import all_at_once, outcome, rollout_text
from edge.tools.ctl.rollout.outcome import RolloutDone, RolloutFailed, RolloutInProgress
from tests.support import builders as a
from tests.support.rollout_samples import row, status

TWO = (a.workload("web", replicas=2),)


def classify(found, workloads=TWO):
    return outcome.classify_rollout(all_at_once.rollout_from_status(found, workloads), 2)


def log_lines(*rows):
    return rollout_text.progress_log_lines(all_at_once.rollout_from_status(status(*rows), TWO))


def test_all_healthy_is_done():
    result = status(row(1), row(2))
    assert classify(result) == RolloutDone()
    assert (
        outcome.format_rollout_success(all_at_once.rollout_from_status(result, TWO))
        == "web: revision 2 deployed, 2/2 replicas healthy"
    )


def test_fails_if_a_device_has_rolled_back_by_itself():
    failure = FailureRow(slot="web/web.2", node="n2", reason="exit code 1")
    result = classify(status(row(1), row(2, revision=1), failures=(failure,)))
    assert isinstance(result, RolloutFailed)
    assert failure.reason in result.problem


def test_waits_for_a_starting_replica():
    starting = row(2, state="pulling", healthy=False, reason="12 MB")
    assert classify(status(row(1), starting)) == RolloutInProgress()
    assert log_lines(row(1), starting) == (
        "web: revision 2 rolling out",
        "1 of 2 healthy, 1 updating",
        "web.2 on n2: pulling (12 MB)",
        "web.1 on n1: healthy",
    )


@pytest.mark.parametrize(
    "second", [row(2, revision=1), row(2, healthy=False), row(2, state="stopping")]
)
def test_waits_for_replicas_not_healthy_at_this_revision(second):
    assert classify(status(row(1), second)) == RolloutInProgress()


def test_waits_until_the_hub_has_placed_all_replicas():
    """Right after submission no replica is expected yet, which does not mean done."""
    assert classify(status()) == RolloutInProgress()
    assert classify(status(row(1))) == RolloutInProgress()
    assert classify(status(row(1), row(2), version=1)) == RolloutInProgress()


def test_device_that_cannot_run_it_fails_the_deploy():
    bad = row(2, state="failed", healthy=False, reason="no image for arm")
    assert classify(status(row(1), bad)) == RolloutFailed(
        problem="cannot deploy revision 2 of web: a replica failed (web.2 on n2: no image for arm)"
        "; fix the cause and deploy again"
    )
    assert log_lines(row(1), bad)[0] == "web: revision 2 failed"


def test_tolerates_a_few_restarts():
    """For example, while a database starts."""
    slow = row(2, state="backing-off", healthy=False, restarts=2)
    assert classify(status(row(1), slow)) == RolloutInProgress()


def test_many_restarts_fail_the_deploy():
    """Devices of the first release send no failure report."""
    ill = row(2, state="starting", healthy=False, restarts=6, reason="500")
    assert rollout_text.format_failures(
        all_at_once.rollout_from_status(status(row(1), ill), TWO)
    ) == ("web.2 on n2 failed: 500, 6 restarts",)


def test_failure_report_fails_the_deploy_with_its_reason():
    ill = row(2, state="starting", healthy=False, restarts=3, reason="pulling")
    text = FailureRow(slot=ill.slot, node="n2", reason="ended with exit code 3")
    result = structs.replace(status(row(1), ill), failures=(text,))
    assert rollout_text.format_failures(all_at_once.rollout_from_status(result, TWO)) == (
        "web.2 on n2 failed: ended with exit code 3, 3 restarts",
    )


def test_ignores_the_failure_report_of_a_healthy_replica():
    """A device keeps reporting past exits for a while."""
    text = FailureRow(slot=row(2).slot, node="n2", reason="ended with exit code 3")
    result = structs.replace(status(row(1), row(2)), failures=(text,))
    assert (
        outcome.classify_rollout(all_at_once.rollout_from_status(result, TWO), 2) == RolloutDone()
    )


def test_replica_on_the_old_revision_is_shown_as_updating():
    old, bad = row(1, revision=1), row(2, state="failed", healthy=False)
    assert log_lines(old, bad)[-1] == "web.1 on n1: updating from revision 1"


def test_ignores_restarts_of_a_healthy_replica():
    assert classify(status(row(1), row(2, restarts=9))) == RolloutDone()


def test_ignores_failures_of_the_old_revision():
    old = row(2, revision=1, state="failed", healthy=False)
    assert classify(status(row(1), old)) == RolloutInProgress()


def test_does_not_wait_for_an_unscheduled_replica():
    why = UnplacedRow(slot="web/web.2", workload="web", problem="is drained (n1)")
    nowhere = row(2, node="", state="waiting", healthy=False, reason="is drained (n1)")
    expected = (Expected(slot="web/web.1", node="n1"),)
    result = status(row(1), nowhere, expected=expected, unplaced=(why,))
    assert classify(result) == RolloutDone()
    assert log_lines(row(1), nowhere)[2] == "web.2: waiting (is drained (n1))"


def test_every_workload_needs_only_one_placement():
    sensors = (a.workload("web", every="role=x"),)
    one = row(slot="web/web@n1", replica="web@n1")
    assert classify(status(one), sensors) == RolloutDone()
    assert classify(status(), sensors) == RolloutInProgress()


def test_zero_replicas_is_done_at_once():
    assert classify(status(), (a.workload("web", replicas=0),)) == RolloutDone()


def test_job_fails_only_once_its_log_lines_arrive():
    """The device reports the state first, and reads the log afterwards."""
    job = (a.workload("web", replicas=1, run=Run()),)
    failed = row(state="failed", healthy=False)
    assert isinstance(classify(status(failed), job), RolloutInProgress)
    lines = FailureRow(slot=failed.slot, node=failed.node, reason="exit code 3")
    assert isinstance(classify(status(failed, failures=(lines,)), job), RolloutFailed)


@pytest.mark.parametrize(
    ("run", "next_at", "expected"),
    [
        (Run(at="0 2 * * *"), 9.0, RolloutDone),
        (Run(called=True), 0.0, RolloutDone),
        pytest.param(Run(at="0 2 * * *"), 0.0, RolloutFailed, id="cannot be scheduled"),
    ],
)
def test_failed_run_of_a_triggered_job_is_only_a_warning(run, next_at, expected):
    failed = row(state="failed", healthy=False, job=JobRow(outcome="failed", next_at=next_at))
    result = classify(status(failed), (a.workload("web", run=run),))
    assert isinstance(result, expected)
    assert isinstance(result, RolloutFailed) or "web/web.1" in result.remark


def test_replicas_in_the_previous_revision_are_not_counted_as_unhealthy_after_an_abort():
    rollout = all_at_once.rollout_from_status(status(row(1, revision=1), row(2, revision=1)), TWO)
    lines = rollout_text.progress_log_lines(structs.replace(rollout, phase="aborted"))
    (count,) = (each for each in lines if "0 of 2" in each)
    assert "healthy" not in count
