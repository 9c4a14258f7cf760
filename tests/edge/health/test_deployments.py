"""Alerts and `doctor` findings for workloads that are down, and for failed and missed jobs."""

from typing import Any

import pytest
from msgspec import structs

from edge.health import Kind, deployments, find_problems
from edge.model import Run, conditions
from edge.model.jobs import JobStatus
from edge.runs import schedule
from edge.tools.ctl.output import tables
from edge.util.units import DAY, HOUR
from hub.api import rows
from hub.store.state import HubState
from tests.support import builders
from tests.support.builders import NOW, signed
from tests.support.fleets import received_report
from tests.support.health import (
    N1,
    N2,
    NIGHTLY,
    SLOT,
    api_rows,
    detected,
    disconnect,
    doctor_findings,
    hub,
    hub_with_workload,
    kill_n1,
)

KINDS = {"workload-down", "replica-unhealthy", "job-failed", "job-missed", "log-forwarding-failed"}
FIRST_RUN = NOW + 18 * HOUR  # NOW is 08:00 UTC


def at(state: HubState, now: float) -> HubState:
    """Keep the devices' reports fresh until ``now``."""
    state.reports = {k: structs.replace(e, received_at=now) for k, e in state.reports.items()}
    return state


def alerts(state: HubState, now: float = NOW, **changes: Any) -> list[str]:
    problems = detected(state, now=now, **changes)
    return [each.kind for each in problems if each.kind in KINDS and not each.only_sustains]


def doctor(state: HubState, now: float = NOW) -> set[str]:
    """Return the subjects of the problems that `doctor` finds."""
    return {e.subject for e in doctor_findings(api_rows(state, now)) if e.level == "problem"}


@pytest.mark.parametrize("replica_state", ["backing-off", "waiting", "starting", "running"])
def test_workload_without_a_healthy_replica_is_down(replica_state: str) -> None:
    state = hub_with_workload({"state": replica_state, "healthy": False})
    assert alerts(state) == ["workload-down"]
    assert "workloads" in doctor(state)


def test_unhealthy_replica_beside_a_healthy_one_is_reported() -> None:
    deployment = builders.deployment(workloads=(builders.workload(replicas=2),), issued_at=NOW)
    both = (builders.status(SLOT, healthy=False), builders.status("web/web.2"))
    state = hub(signed(deployment), replicas=both)
    assert {e.subject: e.delay for e in detected(state, "replica-unhealthy")}[SLOT] == 30
    assert "workload-down" not in alerts(state)
    assert "replicas" in doctor(state)
    assert tables.format_replica_state(rows.replica_rows(state.view(NOW))[0]) == "unhealthy"


def test_healthy_collector_that_loses_lines_is_reported() -> None:
    failed = conditions.create(conditions.LOG_FORWARDING, "failed", problem="lines were lost")
    assert alerts(hub_with_workload({"conditions": (failed,)})) == ["log-forwarding-failed"]


def test_a_replica_that_waits_beside_a_healthy_one_is_reported_late() -> None:
    problems = detected(hub_with_workload({}, replicas=2))
    assert [(each.kind, each.delay) for each in problems] == [("replica-unhealthy", HOUR)]


@pytest.mark.parametrize(
    ("status", "delay"),
    [
        ({"state": "pulling", "since": NOW - 300}, 600),
        ({"state": "starting", "since": NOW - 5}, 600),
        ({"state": "starting", "since": NOW - 60}, 30),
        ({"state": "starting", "since": NOW - 5, "restarts": 1}, 30),
        ({"state": "starting", "since": NOW - 5, "term": 2}, 30),
    ],
)
def test_new_deployment_has_time_to_start_after_a_slow_pull(status, delay) -> None:
    problems = detected(hub_with_workload({**status, "healthy": False}))
    assert [each.delay for each in problems if each.kind == "workload-down"] == [delay]


def test_workload_is_not_down_while_its_old_revision_runs() -> None:
    state = hub_with_workload({"state": "pulling", "healthy": False, "old_running": True})
    assert [(each.kind, each.delay) for each in detected(state)] == [("replica-unhealthy", HOUR)]
    kill_n1(state)
    assert alerts(state) == ["workload-down"]


def test_unschedulable_workload_is_down() -> None:
    state = hub_with_workload(None, require={"role": "gate"})
    assert alerts(state) == ["workload-down"]
    assert "workloads" in doctor(state)
    assert alerts(hub_with_workload(None, replicas=0, every="role=gate")) == ["workload-down"]


def test_stopped_and_paused_workloads_are_not_down() -> None:
    assert alerts(hub_with_workload({"state": "stopping", "healthy": False}, replicas=0)) == []
    assert alerts(hub_with_workload({"state": "ready"})) == []


def test_crash_loop_is_down_even_while_its_container_runs() -> None:
    restarted = frozenset({f"{SLOT} on n1"})
    assert alerts(hub_with_workload({}), just_restarted=restarted) == ["workload-down"]


def test_workload_is_down_only_if_neighbours_confirm_that_its_device_is() -> None:
    state = hub_with_workload({})
    disconnect(state, N1)
    assert alerts(state) == []
    kill_n1(state)
    assert alerts(state) == ["workload-down"]
    assert "workloads" in doctor(state)


def test_replica_that_failed_over_is_no_problem() -> None:
    state = hub_with_workload({})
    kill_n1(state, builders.status(SLOT, term=2))
    assert (alerts(state), doctor(state)) == ([], set())


def test_site_without_a_healthy_replica_is_down_although_another_has_one() -> None:
    state = hub_with_workload({"healthy": False}, replicas=2)
    state.reports[N2.id] = received_report(N2, replicas=(builders.status("web/web.2"),))
    replicas = [structs.replace(e, site=f"site-{e.node}") for e in api_rows(state).replicas]
    (problem,) = detected(state, replicas=replicas)
    assert (problem.kind, problem.site) == ("workload-down", "site-n1")


@pytest.mark.parametrize(
    ("replica_state", "outcome", "expected"),
    [
        ("failed", "failed", ["job-failed"]),
        ("failed", "interrupted", ["job-failed"]),
        ("running", "failed", ["job-failed"]),
        ("backing-off", "done", ["replica-unhealthy"]),
        ("ready", "done", []),
        ("done", "failed", []),
    ],
)
def test_job_has_failed_until_a_run_succeeds(replica_state, outcome, expected) -> None:
    job = JobStatus(outcome=outcome, ended_at=NOW)
    is_healthy = replica_state not in {"failed", "backing-off"}
    state = hub_with_workload(
        {"state": replica_state, "healthy": is_healthy, "job": job}, run=NIGHTLY
    )
    assert alerts(state) == expected
    assert ("jobs" in doctor(state)) == ("job-failed" in expected)


def idle_job(next_at: float, ended_at: float = NOW, **status: Any) -> HubState:
    job = JobStatus(outcome="done", ended_at=ended_at, next_at=next_at)
    return hub_with_workload({"state": "ready", "job": job, **status}, run=NIGHTLY)


def test_job_on_a_dead_device_is_missed_once_it_is_too_late_to_start() -> None:
    state, too_late = idle_job(FIRST_RUN), FIRST_RUN + NIGHTLY.late + 1
    kill_n1(state)
    assert alerts(at(state, too_late - 2), too_late - 2) == []
    assert alerts(at(state, too_late), too_late) == ["job-missed"]
    assert "jobs" in doctor(state, too_late)


def test_job_stays_missed_after_its_device_returns_until_it_runs() -> None:
    now, next_at = FIRST_RUN + 3 * HOUR, FIRST_RUN + DAY
    assert alerts(at(idle_job(next_at, since=now), now), now) == ["job-missed"]
    assert alerts(at(idle_job(next_at, ended_at=now), now), now) == []


def test_missed_run_is_named_only_if_the_device_reports_its_runs() -> None:
    """A device that boots without Podman reports no replica, although earlier runs are done."""
    now = FIRST_RUN + DAY + 3 * HOUR
    first_run = schedule.format_local_time(FIRST_RUN, NIGHTLY.zone)
    (reported,) = detected(at(idle_job(FIRST_RUN + 2 * DAY), now), "job-missed", now)
    (unreported,) = detected(at(hub_with_workload(None, run=NIGHTLY), now), "job-missed", now)
    assert (first_run in reported.text, first_run in unreported.text) == (True, False)


def test_job_whose_image_cannot_be_pulled_is_missed() -> None:
    now = FIRST_RUN + 3 * HOUR
    state = idle_job(FIRST_RUN + DAY, state="backing-off", healthy=False)
    assert alerts(at(state, now), now) == ["job-missed"]


def test_run_on_another_device_or_not_yet_reported_is_not_missed() -> None:
    now = FIRST_RUN + 3 * HOUR
    assert alerts(at(idle_job(FIRST_RUN + DAY, ended=int(FIRST_RUN)), now), now) == []
    assert alerts(at(idle_job(FIRST_RUN), now), now) == []


@pytest.mark.parametrize("run", [Run(http=8095), Run(topic="mqtt://192.0.2.1:1883/a"), NIGHTLY])
@pytest.mark.parametrize("failures", [0, 1, 2, 3])
def test_function_has_failed_only_after_three_runs_in_a_row(run: Run, failures: int) -> None:
    """An older device reports no count, so each of its failures is reported."""
    job = JobStatus(outcome="failed", ended_at=NOW, done_at=NOW - 60, failures=failures)
    state = hub_with_workload({"state": "failed", "healthy": False, "job": job}, run=run)
    is_tolerated = run.is_function and failures in {1, 2}
    assert alerts(state) == ([] if is_tolerated else ["job-failed"])
    assert bool(doctor(state)) != is_tolerated


@pytest.mark.parametrize("done_at", [0.0, NOW - DAY, NOW + DAY])
def test_function_without_a_recent_success_has_failed_after_one_run(done_at: float) -> None:
    job = JobStatus(outcome="failed", ended_at=NOW, done_at=done_at, failures=1)
    state = hub_with_workload({"state": "failed", "healthy": False, "job": job}, run=Run(http=8095))
    assert alerts(state) == ["job-failed"]
    assert doctor(state)


@pytest.mark.parametrize("spread", [0.0, 1800.0])
def test_run_is_missed_if_the_previous_one_still_runs(spread: float) -> None:
    run = structs.replace(NIGHTLY, spread=spread)
    started = FIRST_RUN + schedule.jitter(run, "n1")
    for days, expected in ((0, []), (1, ["job-missed"])):
        job = JobStatus(next_at=round(started + (days + 1) * DAY))
        state = hub_with_workload({"state": "running", "since": started // 1, "job": job}, run=run)
        for now in (started + days * DAY + 10, started + (days + 1) * DAY - 10):
            assert alerts(at(state, now), now) == expected
            assert ("jobs" in doctor(state, now)) == bool(expected)


@pytest.mark.parametrize(("took", "expected"), [(DAY + 20, ["job-missed"]), (HOUR, [])])
def test_skipped_run_stays_missed_after_a_run_that_outlasted_the_interval(took, expected) -> None:
    """A manual run that merely overlaps the scheduled time has done that run's work."""
    now = FIRST_RUN + DAY + 20
    job = JobStatus(outcome="done", ended_at=now, took=took, next_at=FIRST_RUN + 2 * DAY)
    assert (
        alerts(at(hub_with_workload({"state": "ready", "job": job}, run=NIGHTLY), now), now)
        == expected
    )


@pytest.mark.parametrize("run", [Run(http=8095), NIGHTLY])
def test_starting_run_is_a_problem_only_if_it_is_stuck(run: Run) -> None:
    job = JobStatus(outcome="done", ended_at=NOW + HOUR)
    state = hub_with_workload(
        {"state": "starting", "healthy": False, "since": NOW, "job": job}, run=run
    )
    busy, stuck = NOW + HOUR + 5, NOW + 2 * HOUR
    assert (alerts(at(state, busy), busy), doctor(state, busy)) == ([], set())
    expected = "workload-down" if run.is_function else "replica-unhealthy"
    assert alerts(at(state, stuck), stuck) == [expected]
    assert "replicas" in doctor(state, stuck)


def test_replica_that_cannot_leave_a_drained_device_is_listed() -> None:
    active = api_rows(hub_with_workload({}))
    nodes = [structs.replace(each, scheduling="drained") for each in active.nodes]
    drained = structs.replace(active, nodes=nodes)
    assert Kind.DRAIN_UNFINISHED not in {each.kind for each in find_problems(active)}
    (problem,) = (e for e in find_problems(drained) if e.kind is Kind.DRAIN_UNFINISHED)
    assert (problem.subject.slot, problem.needs_attention) == (SLOT, False)


@pytest.mark.parametrize("has_neighbour", [True, False])
def test_a_full_disk_suggests_a_move_only_if_the_site_has_another_device(has_neighbour):
    fleet = api_rows(hub_with_workload({}), NOW)
    (replica,) = fleet.replicas
    full = conditions.Condition(kind=conditions.NOT_READY, code=conditions.FULL_DISK)
    nodes = [each for each in fleet.nodes if has_neighbour or each.name == replica.node]
    replicas = [structs.replace(replica, conditions=(full,))]
    (problem,) = deployments.check_outages(structs.replace(fleet, nodes=nodes, replicas=replicas))
    assert ("edgectl move" in problem.advice) == has_neighbour
