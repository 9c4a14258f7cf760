"""The bake time of jobs that run more often than ``healthy_for``."""

import pytest

from edge.model import Run
from node.containers.replica import Replica
from node.reconcile import job_step, planner
from node.rollout.bake_time import BakeCriteria, BakeTracker
from tests.support.job_device import JobDevice, job, workflow_step
from tests.support.replicas import exited

SLOT = "web/web.1"
CRITERIA = BakeCriteria(version=1, healthy_for=150.0, deadline=600.0, can_roll_back=True)
JOBS = {
    "function": [job(Run(http=8095))],
    "scheduled": [job(Run(at="* * * * *"))],
    "workflow": [workflow_step(run=Run(called=True)), workflow_step("web", name="send")],
}


class BakingDevice(JobDevice):
    """A device that evaluates the bake time after each plan, as the daemon does."""

    def __init__(self, folder, jobs: list[Replica]) -> None:
        super().__init__(folder)
        self.jobs = jobs
        self.failing: set[str] = set()
        self.bake = BakeTracker()
        self.bake.set_watched_replicas({each.slot: CRITERIA for each in jobs}, {"web": 1})
        self.work(*jobs)

    def look(self, *wanted: Replica) -> planner.ReconcilePlan:
        plan = super().look(*wanted)
        samples = (job_step.job_health_sample(e, self.runs.states[e.slot]) for e in plan.statuses)
        self.failing.update(self.bake.evaluate(samples, self.now).failing)
        return plan

    def run_each_minute(self, codes: list[int]) -> None:
        for code in codes:
            self.now += 60
            if not self.jobs[0].workload.run.at:
                self.runs.trigger_job_run(SLOT)
            self.work(*self.jobs)
            assert self.model.running(SLOT)
            for replica in self.jobs:
                for container in self.model.running(replica.slot):
                    self.model.add(exited(container, code, exited_at=container.started_at + 1))
                self.work(*self.jobs)

    def interrupt_run(self) -> None:
        """Lose the running container without an exit code, as in a power cut."""
        assert self.model.running(SLOT)
        self.model.containers.clear()
        self.work(*self.jobs)


@pytest.mark.parametrize("kind", JOBS)
def test_successful_runs_do_not_restart_the_bake_time(tmp_path, kind):
    device = BakingDevice(tmp_path, JOBS[kind])
    device.run_each_minute([0, 0, 0, 0])
    assert all(device.bake.has_passed(each.slot, 1) for each in device.jobs)
    assert not device.failing


@pytest.mark.parametrize("kind", JOBS)
@pytest.mark.parametrize("codes", [[3, 3, 3, 3], [0, 3, 0, 0]])
def test_a_failed_run_fails_the_revision(tmp_path, kind, codes):
    device = BakingDevice(tmp_path, JOBS[kind])
    device.run_each_minute(codes)
    assert SLOT in device.failing
    assert not device.bake.has_passed(SLOT, 1)


@pytest.mark.parametrize("kind", JOBS)
def test_an_interrupted_run_is_reported_but_does_not_fail_the_revision(tmp_path, kind):
    device = BakingDevice(tmp_path, JOBS[kind])
    device.now += 60
    if kind != "scheduled":
        device.runs.trigger_job_run(SLOT)
    device.work(*device.jobs)
    device.interrupt_run()
    status = next(each for each in device.statuses if each.slot == SLOT)
    assert (status.state, status.job.outcome) == ("failed", "interrupted")
    device.run_each_minute([0, 0, 0, 0])
    assert not device.failing
    assert device.bake.has_passed(SLOT, 1)


def test_an_interrupted_run_once_job_fails_the_revision(tmp_path):
    """It has no attempt left, so its dependants would wait for ever."""
    device = BakingDevice(tmp_path, [job()])
    device.interrupt_run()
    assert SLOT in device.failing
