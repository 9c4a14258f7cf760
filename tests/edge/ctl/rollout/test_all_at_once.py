"""When a version that goes everywhere at once is done or failed, and how it is told."""

import pytest
from msgspec import structs

from edge.api.deployments import Expected, FailureRow, Status, UnplacedRow
from edge.api.nodes import ReplicaRow
from edge.ctl.rollout import all_at_once, outcome, rollout_text
from edge.ctl.rollout.outcome import RolloutDone, RolloutFailed, RolloutInProgress
from edge.model import Run
from tests.support import builders as a

TWO = (a.workload("web", replicas=2),)


def row(number=1, **changes):
    """Return a replica that works at version 2."""
    parts = {
        "deployment": "web",
        "workload": "web",
        "replica": f"web.{number}",
        "revision": 2,
        "node": f"n{number}",
        "site": "home",
        "state": "running",
        "healthy": True,
        "slot": f"web/web.{number}",
        "wanted": 2,
    }
    return ReplicaRow(**{**parts, **changes})


def status(*rows, **changes):
    """Return how version 2 stands with these replicas expected."""
    expected = tuple(Expected(slot=each.slot, node=each.node) for each in rows)
    parts = {"name": "web", "version": 2, "expected": expected, "replicas": rows}
    return Status(**{**parts, **changes})


def judge(found, workloads=TWO):
    """Return how version 2 ends, with two replicas."""
    return outcome.classify_rollout(all_at_once.rollout_from_status(found, workloads), 2)


def told(*rows):
    """Return what a log says of these replicas."""
    return rollout_text.log_lines(all_at_once.rollout_from_status(status(*rows), TWO))


def test_all_healthy_is_done():
    """Exit 0, with their number."""
    found = status(row(1), row(2))
    assert judge(found) == RolloutDone()
    assert (
        outcome.format_success(all_at_once.rollout_from_status(found, TWO))
        == "web: revision 2 deployed, 2/2 replicas healthy"
    )


def test_one_that_starts_is_waited_for():
    """And each is told of, with its reason while that lasts."""
    starting = row(2, state="pulling", healthy=False, reason="12 MB")
    assert judge(status(row(1), starting)) == RolloutInProgress()
    assert told(row(1), starting) == (
        "web: revision 2 rolling out",
        "1 of 2 healthy, 1 updating",
        "web.2 on n2: pulling (12 MB)",
        "web.1 on n1: healthy",
    )


@pytest.mark.parametrize(
    "second", [row(2, revision=1), row(2, healthy=False), row(2, state="stopping")]
)
def test_what_does_not_work_at_this_version_is_waited_for(second):
    """An old replica is healthy too, and does not count."""
    assert judge(status(row(1), second)) == RolloutInProgress()


def test_a_hub_that_has_not_decided_yet_is_waited_for():
    """Right after the hand-in nothing is expected, which is not the same as done."""
    assert judge(status()) == RolloutInProgress()
    assert judge(status(row(1))) == RolloutInProgress()
    assert judge(status(row(1), row(2), version=1)) == RolloutInProgress()


def test_a_device_that_cannot_run_it_fails_the_deploy():
    """With its name and its reason; there is no version to go back to."""
    bad = row(2, state="failed", healthy=False, reason="no image for arm")
    assert judge(status(row(1), bad)) == RolloutFailed(
        problem="cannot deploy revision 2 of web: a device failed (web.2 on n2: no image for arm)"
    )
    assert told(row(1), bad)[0] == "web: revision 2 failed"


def test_a_few_restarts_are_waited_out():
    """A database that comes up late."""
    slow = row(2, state="backing-off", healthy=False, restarts=2)
    assert judge(status(row(1), slow)) == RolloutInProgress()


def test_many_restarts_fail_the_deploy():
    """Devices of the first release say no more than that."""
    ill = row(2, state="starting", healthy=False, restarts=6, reason="500")
    assert rollout_text.format_failures(
        all_at_once.rollout_from_status(status(row(1), ill), TWO)
    ) == ("web.2 on n2 failed: 500, 6 restarts",)


def test_what_its_device_calls_failing_fails_the_deploy():
    """At once, with the reason of the end and not with what it does just now."""
    ill = row(2, state="starting", healthy=False, restarts=3, reason="pulling")
    said = FailureRow(slot=ill.slot, node="n2", reason="ended with exit code 3")
    found = structs.replace(status(row(1), ill), failures=(said,))
    assert rollout_text.format_failures(all_at_once.rollout_from_status(found, TWO)) == (
        "web.2 on n2 failed: ended with exit code 3, 3 restarts",
    )


def test_what_works_by_now_has_not_failed():
    """Its device tells of the ends for a while."""
    said = FailureRow(slot=row(2).slot, node="n2", reason="ended with exit code 3")
    found = structs.replace(status(row(1), row(2)), failures=(said,))
    assert outcome.classify_rollout(all_at_once.rollout_from_status(found, TWO), 2) == RolloutDone()


def test_what_still_runs_the_version_before_says_so():
    """Healthy alone would sound as if it were done; nor does it go back."""
    old, bad = row(1, revision=1), row(2, state="failed", healthy=False)
    assert told(old, bad)[-1] == "web.1 on n1: updating from revision 1"


def test_restarts_of_a_healthy_replica_are_history():
    """It got there."""
    assert judge(status(row(1), row(2, restarts=9))) == RolloutDone()


def test_trouble_of_the_old_version_is_not_ours():
    """The one that fails may be what is being replaced."""
    old = row(2, revision=1, state="failed", healthy=False)
    assert judge(status(row(1), old)) == RolloutInProgress()


def test_a_replica_without_a_place_is_not_waited_for():
    """Whoever deploys decides whether that is good enough."""
    why = UnplacedRow(slot="web/web.2", workload="web", problem="is drained (n1)")
    nowhere = row(2, node="", state="waiting", healthy=False, reason="is drained (n1)")
    expected = (Expected(slot="web/web.1", node="n1"),)
    found = status(row(1), nowhere, expected=expected, unplaced=(why,))
    assert judge(found) == RolloutDone()
    assert told(row(1), nowhere)[2] == "web.2: waiting (is drained (n1))"


def test_every_is_decided_by_one_place():
    """How many there will be is the fleet's matter."""
    sensors = (a.workload("web", every="role=x"),)
    one = row(slot="web/web@n1", replica="web@n1")
    assert judge(status(one), sensors) == RolloutDone()
    assert judge(status(), sensors) == RolloutInProgress()


def test_no_replicas_are_done_at_once():
    """`replicas = 0`."""
    assert judge(status(), (a.workload("web", replicas=0),)) == RolloutDone()


def test_a_job_has_failed_when_its_last_lines_are_there():
    """Its device tells the state first, and reads them then."""
    job = (a.workload("web", replicas=1, run=Run()),)
    failed = row(state="failed", healthy=False)
    assert isinstance(judge(status(failed), job), RolloutInProgress)
    lines = FailureRow(slot=failed.slot, node=failed.node, reason="exit code 3")
    assert isinstance(judge(status(failed, failures=(lines,)), job), RolloutFailed)
