"""Planning of job containers, against a model of Podman."""

import pytest
from msgspec.structs import replace

from edge.errors import ConfigError
from edge.model import NO_TIMEOUT, ReplicaStatus, Run
from edge.names import Slot
from node.containers.actions import Create, ProvideSecrets, Pull, Remove, Start, Stop, WipeSecrets
from node.containers.replica import Blocker
from node.reconcile import job_step
from node.runs.job_state import JobState
from tests.support.job_device import JobDevice, job, workflow_step
from tests.support.planning import kinds
from tests.support.replicas import (
    a_container,
    a_port,
    a_replica,
    a_workload,
    exited,
    image,
)


@pytest.fixture
def device(tmp_path) -> JobDevice:
    return JobDevice(tmp_path)


def test_job_starts_once_and_its_container_is_kept(device):
    """It is kept for its log, until the next revision."""
    assert kinds(device.look(job())) == [Create, Start]
    device.work(job())
    device.end()
    plan = device.work(job())
    (status,) = plan.statuses
    assert (status.state, status.healthy, status.ended) == ("done", True, 1)
    assert len(device.model.containers) == 1
    device.work(replace(job(), version=2))
    (one,) = device.model.containers.values()
    assert one.version == 2


def test_run_finishes_in_the_revision_it_started_in(device):
    device.work(job())
    newer = replace(job(env={"A": "2"}), version=2)
    assert device.work(newer).statuses[0].state == "running"
    device.end()
    assert kinds(device.look(newer)) == [Remove, Create, Start] or kinds(device.look(newer)) == [
        Create,
        Start,
        Remove,
    ]


def test_run_over_its_timeout_is_stopped_gracefully(device):
    wanted_job = job(Run(timeout=60.0))
    device.work(wanted_job)
    device.now += 60
    (stop,) = device.look(wanted_job).actions
    assert isinstance(stop, Stop)
    assert not stop.is_immediate


def test_idle_job_has_its_image_but_no_secrets(device):
    wanted_job = replace(job(Run(called=True), secrets={"t": "/run/secrets/t"}), secrets="p")
    device.model.images.clear()
    assert kinds(device.look(wanted_job)) == [Pull]
    assert device.work(wanted_job).statuses[0].state == "ready"
    device.runs.trigger_job_run("web/web.1")
    assert kinds(device.look(wanted_job)) == [Create, ProvideSecrets, Start]
    device.work(wanted_job)
    device.end()
    assert kinds(device.look(wanted_job)) == [WipeSecrets]


def test_job_waits_for_its_secret_port_and_image(device):
    without = replace(job(), holds=(Blocker("secret", "blocks start", "waiting for secret web/t"),))
    assert device.look(without).statuses[0].reason == "waiting for secret web/t"
    neighbour = a_replica("db/db.1", workload=a_workload(ports=(a_port(80),)))
    device.model.add(a_container(neighbour))
    blocked = device.look(neighbour, job(ports=(a_port(80),)))
    assert "in use by db/db.1" in blocked.statuses[-1].reason
    other = image()
    platform = replace(other.platforms[0], architecture="riscv64")
    foreign = job(image=replace(other, platforms=(platform,)))
    assert "no image was signed for amd64" in device.look(foreign).statuses[0].reason


def test_service_that_becomes_a_job_is_stopped_first(device):
    device.work(a_replica())
    assert kinds(device.look(replace(job(), version=2)))[-3:] == [Stop, Start, Remove]


def test_only_a_failed_job_is_unhealthy_during_bake_time():
    """A running job has its own timeout."""
    status = ReplicaStatus(slot="a/b.1", deployment="a", workload="b", version=1, state="failed")
    assert job_step.job_health_sample(status, JobState()).is_unhealthy
    running = job_step.job_health_sample(replace(status, state="running"), JobState())
    assert (running.is_unhealthy, running.has_begun) == (False, False)


def test_workflow_steps_run_in_order_within_one_run(device):
    collect = workflow_step(run=Run(called=True))
    flow = [collect, workflow_step("web", name="send"), workflow_step("send:failed", name="mail")]
    device.work(*flow)
    assert not device.model.containers
    device.runs.trigger_job_run("web/web.1")
    device.work(*flow)
    device.end()
    device.work(*flow)
    (sending,) = device.model.running("web/send.1")
    assert sending.attempt.run == "web/send@2027-01-15T08:16:40Z"
    with pytest.raises(ConfigError, match="has not finished"):
        device.runs.trigger_job_run("web/web.1")
    device.model.add(exited(sending, 3, exited_at=9))
    plan = device.work(*flow)
    (mailing,) = device.model.running("web/mail.1")
    assert mailing.attempt.run.endswith("@2027-01-15T08:16:40Z")
    assert [each.state for each in plan.statuses] == ["running", "failed", "ready"]


def test_service_waits_for_its_migration_job(device):
    migrate = workflow_step(name="migrate")
    web = a_replica(workload=a_workload(needs=("migrate",)))
    plan = device.work(migrate, web)
    assert plan.statuses[-1].reason == "waiting for migrate"
    (running,) = device.model.running("web/migrate.1")
    device.model.add(exited(running, 0, exited_at=9))
    device.work(migrate, web)
    device.work(migrate, web)
    assert device.model.running("web/web.1")


def test_two_replicas_of_a_job_can_share_a_device(device):
    one, other = job(), replace(job(), slot=Slot("web/web.2"))
    device.work(one, other)
    assert len(device.model.running("web/web.1") + device.model.running("web/web.2")) == 2


def test_run_once_job_can_be_triggered_manually(device):
    device.work(job())
    device.end()
    device.work(job())
    device.runs.trigger_job_run("web/web.1")
    device.work(job())
    (running,) = device.model.running("web/web.1")
    assert running.attempt.run == "web/web@2027-01-15T08:16:40Z"


def test_step_waits_for_a_job_that_is_not_on_this_device(device):
    plan = device.work(workflow_step("collect:failed", name="alarm"))
    assert not device.model.containers
    assert plan.statuses[0].reason == "waiting for earlier steps"


def test_rolled_back_revision_keeps_its_earlier_result(device):
    two, three = replace(job(), version=2), replace(job(env={"A": "1"}), version=3)
    device.work(two)
    device.end(0)
    device.work(two)
    device.work(three)
    device.end(1)
    assert device.work(three).statuses[0].state == "failed"
    assert device.work(two).statuses[0].state == "done"


def finish(device, name: str, code: int = 0) -> None:
    (running,) = device.model.running(f"web/{name}.1")
    device.model.add(exited(running, code, exited_at=9))


def test_successful_manual_run_counts_for_the_revision(device):
    wanted = (workflow_step(name="migrate"), a_replica(workload=a_workload(needs=("migrate",))))
    device.work(*wanted)
    finish(device, "migrate", 1)
    device.work(*wanted)
    assert not device.model.running("web/web.1")
    for code in (0, 1):  # a later failure does not undo it
        device.runs.trigger_job_run("web/migrate.1")
        device.work(*wanted)
        finish(device, "migrate", code)
        migrate, _ = device.work(*wanted).statuses
        assert (migrate.state, migrate.ended) == ("done", 1)
        assert device.model.running("web/web.1")
    device.work(*(replace(each, version=2) for each in wanted))
    assert device.model.running("web/migrate.1")


def test_step_is_done_only_in_the_revision_that_it_ran_for(device):
    first = (workflow_step(name="migrate"), workflow_step("migrate", name="seed"))
    for name in ("migrate", "seed"):
        device.work(*first)
        finish(device, name)
    device.work(*first)
    second = [replace(each, version=2) for each in first]
    assert device.look(*second).statuses[1].state == "waiting"
    device.work(*second)
    finish(device, "migrate", 1)
    device.work(*second)
    assert [each.state for each in device.work(*first).statuses] == ["done", "done"]


@pytest.mark.parametrize("cause", ["reboot", "stop", "stop and restart", "unassigned"])
def test_a_daemon_that_exits_with_0_when_it_is_stopped_starts_again(device, cause):
    daemon = job(Run(timeout=NO_TIMEOUT, retries=1))
    device.runs.wall = lambda: 0.0  # a clock that cannot reveal the reboot
    device.work(daemon)
    if cause == "reboot":
        device.runs.boot = "another boot"
    else:
        device.runs.expect_stop(device.model.sighting.containers)
    if cause == "stop and restart":
        device.runs = replace(device.runs, _interrupted=set(), _records={})
    device.end(0)
    if cause == "unassigned":
        device.work()
    device.work(daemon)
    device.now += 60
    assert device.work(daemon).statuses[0].state == "running"
    device.end(0)
    assert device.work(daemon).statuses[0].state == "done"


def test_a_job_with_a_timeout_can_still_succeed_while_it_is_stopped(device):
    device.work(job(Run(retries=1)))
    device.runs.expect_stop(device.model.sighting.containers)
    device.end(0)
    assert device.work(job(Run(retries=1))).statuses[0].state == "done"
