"""Which changes of a status report wait, and for how long."""

import pytest
from msgspec.structs import replace

from edge.model import Held, Neighbour, conditions
from edge.model.jobs import JobStatus
from node.settings import UPLINK_PROFILES
from node.uplink.report_pacing import PROGRESS_DELAY, SHORT_RUN_MAX, ReportPacer, RoutineWork
from tests.support import builders, planning
from tests.support.replicas import a_replica, a_workload, image

N1 = builders.Device("n1")
WEB = builders.status("web/web.1")
PULLING = replace(WEB, version=2, state="pulling", healthy=False)
IDLE = builders.status("hook/echo.1", state="ready", job=JobStatus())
STARTING = replace(IDLE, state="starting", healthy=False)
DONE = replace(IDLE, job=JobStatus(run="hook/echo@m1", outcome="done"), reason="last done in 1 s")
FAILED = replace(IDLE, state="failed", healthy=False, job=JobStatus(outcome="failed", failures=1))
WORK = RoutineWork(revisions={WEB.slot: 2}, functions={IDLE.slot})


def pacer_after(*replicas, uplink="metered") -> ReportPacer:
    profile = UPLINK_PROFILES[uplink]
    pacer = ReportPacer(profile.report_every, profile.summary_every)
    pacer.mark_sent(builders.report(N1, replicas=replicas), 0.0)
    return pacer


def delay(pacer, *replicas, now=1.0, work=WORK, **changes) -> float:
    return pacer.schedule(builders.report(N1, 2, replicas=replicas, **changes), work, now)[1] - now


def test_the_steps_of_an_update_share_one_deadline():
    pacer = pacer_after(WEB)
    assert delay(pacer, PULLING) == PROGRESS_DELAY
    assert delay(pacer, replace(PULLING, state="starting"), now=3.0) == PROGRESS_DELAY - 2


def test_of_the_planners_statuses_only_the_result_of_an_update_is_reported_at_once():
    device = planning.ready(a_replica())
    pacer = pacer_after(*device.plan([a_replica()]).statuses)
    newer = a_replica(version=2, workload=a_workload(image=image(3)))
    states = []
    while not (plan := device.plan([newer])).statuses[0].healthy:
        assert delay(pacer, *plan.statuses) == PROGRESS_DELAY
        states.append((plan.statuses[0].state, plan.statuses[0].old_running))
        for action in plan.actions:
            device.model.perform(action)
        device.now = plan.wake_at or device.now
    assert {("pulling", True), ("starting", True), ("starting", False)} <= set(states)
    assert delay(pacer, *plan.statuses) == 0


@pytest.mark.parametrize(
    "changes",
    [
        {"state": "running", "healthy": True},
        {"state": "backing-off"},
        {"state": "waiting"},
        {"state": "stopping"},
        {"state": "starting", "version": 1},
        {"state": "starting", "reason": "its process exited"},
        {"restarts": 1},
        {"term": 2},
        {"conditions": (conditions.create(conditions.EXIT, "1"),)},
    ],
)
def test_results_and_trouble_are_reported_at_once(changes):
    assert delay(pacer_after(WEB), replace(PULLING, **changes)) == 0


def test_a_staged_rollout_sees_every_step():
    assert delay(pacer_after(WEB), PULLING, work=RoutineWork()) == 0


def test_other_changes_do_not_wait_for_an_update():
    assert delay(pacer_after(WEB), PULLING, address="10.0.0.9") == 0
    assert delay(pacer_after(WEB, IDLE), PULLING) == 0


@pytest.mark.parametrize(
    ("stream", "revision", "waits"),
    [
        ("deployment/web", 2, True),
        ("plan/home", 2, True),
        ("plan/home", 1, False),
        ("deployment/other", 2, False),
        ("revocation", 2, False),
    ],
)
def test_only_the_documents_of_an_update_wait_for_its_result(stream, revision, waits):
    held = (Held(stream=stream, version=2, digest="sha256:" + "0" * 64),)
    work = RoutineWork(revisions={WEB.slot: revision})
    assert bool(delay(pacer_after(WEB), WEB, held=held, work=work)) == waits


@pytest.mark.parametrize(("uplink", "seconds"), [("lan", 0), ("wan", 600), ("metered", 21600)])
def test_a_success_waits_for_the_summary(uplink, seconds):
    pacer = pacer_after(IDLE, uplink=uplink)
    assert delay(pacer, DONE) == seconds
    assert delay(pacer, DONE, now=1.0 + seconds) == 0


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (IDLE, FAILED),
        (FAILED, DONE),
        (STARTING, DONE),
        (IDLE, replace(STARTING, state="backing-off")),
        (IDLE, replace(STARTING, job=FAILED.job)),
        (IDLE, replace(DONE, proved=True)),
        (IDLE, replace(DONE, version=2)),
    ],
)
def test_failures_recoveries_and_updates_of_a_function_do_not_wait(before, after):
    assert delay(pacer_after(before), after) == 0


@pytest.mark.parametrize(
    ("change", "waits"), [({"path": "peer"}, True), ({"state": "dead"}, False)]
)
def test_only_the_route_to_a_neighbour_waits_for_a_summary(change, waits):
    neighbour = Neighbour(device="d-2", name="n2", state="alive")
    pacer = pacer_after()
    pacer.mark_sent(builders.report(N1, replicas=(IDLE,), neighbours=(neighbour,)), 0.0)
    assert bool(delay(pacer, DONE, neighbours=(replace(neighbour, **change),))) == waits


def test_the_run_of_another_job_does_not_wait():
    assert delay(pacer_after(IDLE), DONE, work=RoutineWork()) == 0


def test_only_a_long_run_is_shown():
    pacer = pacer_after(IDLE)
    report = builders.report(N1, 2, replicas=(STARTING,))
    shown, due_at = pacer.schedule(report, WORK, 0.0)
    assert (shown.replicas, due_at) == ((IDLE,), SHORT_RUN_MAX)
    assert pacer.schedule(report, WORK, due_at) == (report, due_at)


@pytest.mark.parametrize("status", [IDLE, STARTING, DONE])
def test_the_periodic_report_is_never_delayed(status):
    """The hub would take the device for offline."""
    assert delay(pacer_after(IDLE), status, now=UPLINK_PROFILES["metered"].report_every) == 0
