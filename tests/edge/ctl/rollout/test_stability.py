"""A deploy succeeds only if its replicas stay up."""

from types import SimpleNamespace

import pytest

from edge.api.deployments import FailureRow
from edge.ctl.deploy import watch
from edge.ctl.output.exits import CommandExit, ExitCode
from edge.ctl.rollout import stability
from edge.ctl.rollout.stability import StabilityTracker
from tests.edge.ctl.deploy.test_watch import FakeHub
from tests.edge.ctl.rollout.test_all_at_once import row, status
from tests.support import builders as a


def reported(code=1, **changes):
    """Return the status of a replica for which its device reports a crash loop."""
    failure = FailureRow(slot="web/web.1", node="n1", reason=f"ended with exit code {code}")
    return status(row(**{"restarts": 3, **changes}), failures=(failure,))


UP = status(row())
DOWN = {"state": "backing-off", "healthy": False}


def phases(*timeline, needs=(), **options):
    """Return the phase after each (time, status)."""
    tracker = StabilityTracker(workloads=(a.workload("web", needs=needs),), **options)
    return [tracker.review(each, now).phase for now, each in timeline]


def test_new_compose_service_must_stay_up_briefly():
    assert phases((0, UP), (2, UP), is_compose=True, is_new=True) == ["rolling", "done"]
    assert phases((0, UP), is_compose=True) == phases((0, UP), is_new=True) == ["done"]


def test_service_that_dies_after_a_few_seconds_never_passes():
    again = [(2 * n, status(row(restarts=n))) for n in (0, 1, 2)]
    timeline = [*again, (6.5, again[-1][1]), (7, reported(**DOWN))]
    assert phases(*timeline, is_compose=True, is_new=True) == ["rolling"] * 4 + ["failed"]


def test_unchanged_deploy_waits_until_an_earlier_crash_loop_has_ended():
    loop = [(0, reported()), (50, reported())]
    assert phases(*loop, (51, reported(**DOWN))) == ["rolling", "rolling", "failed"]
    assert phases(*loop, (51, status(row(restarts=3))))[-1] == "done"
    assert phases(*loop, (60, reported()))[-1] == "done"


def test_service_may_fail_while_its_dependency_gets_ready():
    options = {"needs": ("db:started",), "is_compose": True, "is_new": True}
    failing = [(0, UP), (1, reported(**DOWN)), (20, reported(restarts=9, **DOWN))]
    up = reported(restarts=10)
    assert phases(*failing, (21, up), (26, up), **options) == ["rolling"] * 4 + ["done"]
    assert phases(*failing, (31, reported(**DOWN)), **options)[-1] == "failed"


def test_unhealthy_service_fails_the_deploy():
    marked = reported(restarts=0, healthy=False)
    assert phases((0, marked), is_compose=True, is_new=True) == ["failed"]
    assert stability.failing_replicas_problem(marked)
    assert not stability.failing_replicas_problem(UP)


def deploy(*answers, **options):
    deployment = a.deployment("web", 2)
    tracker = StabilityTracker(workloads=deployment.workloads, **options)
    fleet = SimpleNamespace(hub=FakeHub(*answers))
    ask = fleet.hub.status
    fleet.hub.status = lambda name, etag="", wait=0: ask(name, etag, wait)
    return watch.wait_until_deployed(fleet, deployment, None, allow_unplaced=False, tracker=tracker)


def test_deploy_does_not_succeed_between_two_crashes():
    with pytest.raises(CommandExit) as caught:
        deploy(reported(), None, reported(restarts=4, **DOWN))
    assert caught.value.code == ExitCode.ROLLOUT_FAILED


def test_compose_service_that_keeps_exiting_with_zero_gets_a_warning(capsys):
    exiting = reported(0, **DOWN)
    deploy(exiting, exiting, is_compose=True, is_new=True)
    output = capsys.readouterr().err
    assert "warning: web" in output
    assert "0/1" in output
    assert phases((0, exiting), is_new=True) == ["failed"]  # a manifest's service must not exit
