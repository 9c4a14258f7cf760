"""A run-once job's success counts for the later revisions that the operator has labelled."""

import pytest
from msgspec.structs import replace

from edge.model import NO_TIMEOUT, ReplicaPlace, Run, control_labels
from node.desired import desired_replicas
from tests.support import builders
from tests.support.job_device import JobDevice, job, workflow_step
from tests.support.replicas import exited

WORKFLOW = (
    workflow_step(name="load"),
    workflow_step("load", name="report"),
    workflow_step("load:failed", name="alarm"),
)


@pytest.fixture
def device(tmp_path):
    return JobDevice(tmp_path)


def at(revision, *jobs, first=1, **changes):
    return [replace(each, version=revision, counts_from=first, **changes) for each in jobs]


def running(device):
    return [each for each in device.model.sighting.containers if each.is_running]


def finish(device, jobs, failing=""):
    """Let every attempt end, and return the names of their runs."""
    names = []
    device.work(*jobs)
    while running(device):
        one = running(device)[0]
        name = one.attempt.run.removeprefix("web/")
        names.append(name)
        device.model.add(exited(one, int(name == failing), exited_at=one.started_at + 3))
        device.work(*jobs)
    return names


def states(device):
    return {each.workload: (each.state, each.healthy, each.version) for each in device.statuses}


def test_a_finished_job_is_done_in_the_next_revision(device):
    assert finish(device, [job()]) == ["web@r1"]
    assert finish(device, at(2, job())) == []
    assert states(device) == {"web": ("done", True, 2)}
    assert device.statuses[0].ended == 2, "release 0.6.0 must not repeat it after a takeover"


def test_a_run_from_before_the_range_does_not_count(device):
    finish(device, [job()])
    assert finish(device, at(3, job(), first=2)) == ["web@r3"]


@pytest.mark.parametrize(("ended", "runs"), [(0, ["web@r2"]), (1, [])])
def test_a_new_device_runs_the_job_unless_another_has(device, ended, runs):
    assert finish(device, at(2, job(), ended=ended)) == runs


def test_a_failed_job_runs_again(device):
    finish(device, [job()], failing="web@r1")
    assert finish(device, at(2, job())) == ["web@r2"]


def test_a_restore_repeats_a_job_that_ran_elsewhere(device):
    finish(device, at(2, job(), ended=1))
    assert finish(device, at(2, job(), must_repeat=True)) == ["web@r2"]


def test_a_rollback_returns_to_the_counted_run(device):
    finish(device, [job()])
    finish(device, at(2, job()))
    assert finish(device, at(3, job(), first=0)) == ["web@r3"]
    assert finish(device, at(2, job())) == []
    assert states(device) == {"web": ("done", True, 2)}


@pytest.mark.parametrize("run", [Run(), Run(timeout=NO_TIMEOUT)])
def test_a_running_job_finishes_once(device, run):
    device.work(job(run))
    assert finish(device, at(2, job(run))) == ["web@r1"]
    assert states(device) == {"web": ("done", True, 2)}


@pytest.mark.parametrize("is_finished", [True, False])
def test_a_workflow_runs_once(device, is_finished):
    device.work(*WORKFLOW)
    runs = finish(device, WORKFLOW) if is_finished else []
    assert runs + finish(device, at(2, *WORKFLOW)) == ["load@r1", "report@r1"]
    done = ("done", True, 2)
    assert states(device) == {"load": done, "report": done, "alarm": ("ready", True, 2)}


def test_a_workflow_with_a_failed_step_runs_again(device):
    finish(device, WORKFLOW, failing="report@r1")
    assert finish(device, at(2, *WORKFLOW)) == ["load@r2", "report@r2"]
    assert finish(device, at(3, *WORKFLOW)) == []


def test_a_workflow_that_finished_elsewhere_waits_for_no_skipped_step(device):
    jobs = [*at(2, *WORKFLOW[:2], ended=1), *at(2, WORKFLOW[2])]
    assert finish(device, jobs) == []
    assert all(each.healthy for each in device.statuses)


@pytest.mark.parametrize("ended", [1, 2])
def test_a_workflow_whose_results_arrive_with_its_data_does_not_run(device, ended):
    """The first job is due, but cannot start, until the data has moved here."""
    device.look(*at(2, *WORKFLOW))
    assert finish(device, [*at(2, *WORKFLOW[:2], ended=ended), *at(2, WORKFLOW[2])]) == []
    assert finish(device, at(3, *WORKFLOW)) == []


def test_a_manual_run_repeats_the_steps_too(device):
    finish(device, WORKFLOW)
    finish(device, at(2, *WORKFLOW))
    device.runs.trigger_job_run(WORKFLOW[0].slot)
    runs = finish(device, at(2, *WORKFLOW))
    assert [each.partition("@")[0] for each in runs] == ["load", "report"]


@pytest.mark.parametrize(("revision", "first"), [(5, 3), (6, 0)])
def test_a_label_that_a_release_has_copied_has_no_effect(revision, first):
    workload = control_labels.with_counted_runs(builders.workload("load", run=Run()), {"": 3}, 5)
    signed = builders.deployment("shop", revision, workloads=(workload,))
    place = ReplicaPlace(slot="shop/load.1", deployment="shop", workload="load", version=revision)
    (replica,) = desired_replicas.build_replicas([place], {("shop", revision): signed}, {})
    assert replica.counts_from == first


def test_a_job_with_pending_steps_reports_its_previous_success(device):
    """A device that gets the job now must repeat this run, but not the one before it."""
    finish(device, WORKFLOW)
    update = at(2, *WORKFLOW, first=0)
    device.work(*update)
    load = running(device)[0]
    device.model.add(exited(load, 0, exited_at=load.started_at + 3))
    device.work(*update)
    assert [each.attempt.run for each in running(device)] == ["web/report@r2"]
    assert {each.workload: each.ended for each in device.statuses}["load"] == 1


@pytest.mark.parametrize(
    ("changes", "runs"),
    [({}, []), ({"must_repeat": True}, ["web@r1"]), ({"ended": 1_800_000_000}, ["web@r1"])],
    ids=["rollback", "restored data", "scheduled before"],
)
def test_a_later_success_on_another_device_stands_for_an_older_run(device, changes, runs):
    assert finish(device, [replace(job(), **{"term": 2, "ended": 2} | changes)]) == runs


def test_a_workflow_that_was_rolled_back_after_a_move_starts_no_step(device):
    load, *steps = at(1, *WORKFLOW, first=0, term=2)
    assert finish(device, [replace(load, ended=2), *steps]) == []
    assert all(is_healthy for _, is_healthy, _ in states(device).values())
