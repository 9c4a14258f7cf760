"""New secrets and config files for a running container that has a reload signal."""

import pytest
from msgspec.structs import replace

from edge.model import Health
from node.containers.actions import Start, Stop
from node.reconcile import backoff, next_step, outcome
from node.reconcile.backoff import RestartRecord
from node.reconcile.planner import ActionChain
from tests.support.planning import make_input
from tests.support.replicas import a_container, a_replica, a_workload

HEALTH = Health(http="http://:80/")


@pytest.fixture(params=[{"secrets": {"t": "/run/secrets/t"}}, {"files": {"/etc/a": "new"}}])
def outdated(request):
    wanted = a_replica(workload=a_workload(reload="SIGHUP", health=HEALTH, **request.param))
    wanted = replace(wanted, secrets="new" if wanted.workload.secrets else "")
    current = replace(a_container(wanted), files="old" if wanted.workload.files else "")
    return make_input(current, replica=wanted, secret_digests={current.name: "old"})


def signals(step):
    return [each.signal for each in step.actions if hasattr(each, "signal")]


def test_healthy_program_is_signalled(outdated):
    step = next_step.plan_replica(replace(outdated, verdict="healthy"))
    assert (signals(step), len(step.actions)) == (["SIGHUP"], 1)


@pytest.mark.parametrize("verdict", [None, "starting", "unhealthy"])
def test_program_that_is_not_healthy_is_restarted_with_the_new_files(outdated, verdict):
    step = next_step.plan_replica(replace(outdated, verdict=verdict))
    assert signals(step) == [""]
    assert Stop in map(type, step.actions)
    assert isinstance(step.actions[-1], Start)


def test_restarted_daemon_waits_for_the_first_health_check(outdated):
    record = backoff.record_running_container(RestartRecord(), outdated.current, outdated.now)
    step = next_step.plan_replica(replace(outdated, verdict="starting", record=record))
    assert step.actions == ()
    assert step.wake_at > outdated.now


def test_restart_for_new_files_is_not_a_failure(outdated):
    step = next_step.plan_replica(replace(outdated, verdict="starting"))
    chain = ActionChain(key="web", subject="", actions=step.actions)
    record = outcome.record_actions_succeeded({"web": outdated.record}, chain, 101.0)["web"]
    restarted = replace(outdated.current, pid=outdated.current.pid + 1)
    assert backoff.update_restart_record(record, restarted, 102.0).consecutive_failures == 0
