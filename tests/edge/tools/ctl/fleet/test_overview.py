import pytest
from msgspec.structs import replace

from edge.api.alerts import RESOLVING_SUFFIX, AlertRow
from edge.api.conditions import condition_rows
from edge.api.deployments import RolloutRow, UnitRow, UnplacedRow
from edge.api.hub import Event
from edge.api.nodes import NODE_STATES, JobRow
from edge.health import Kind, find_problems
from edge.model import Volume, conditions
from edge.placement.left_behind import LeftBehindVolume
from edge.tools.ctl.fleet import overview
from tests.edge.tools.ctl.healthy_fleet import (
    HEALTHY,
    NODE,
    REPLICA,
    findings,
    summarise,
    with_workloads,
)
from tests.support import builders as a

ALERT = AlertRow(id="1", kind="disk", text="a disk is full " * 20, began_at=1.0)
DISCONNECTED = Event(at=1.0, kind="disconnected", subject="broker", text="timed out")
LEFT_BEHIND = LeftBehindVolume(volume="data", node="n1", slot="web/web.1", runs_on="n2")
UNMATCHED = {"web": [UnplacedRow(workload="db")]}


def test_status_and_doctor_say_why_a_replica_is_outdated():
    rows = [replace(REPLICA, wanted=2, reason="host port 8081/tcp is in use")]
    assert "8081" in summarise(replicas=rows).rollouts[0].detail
    assert any("8081" in each.text for each in findings(replicas=rows))


def test_a_healthy_fleet_is_ok():
    result = summarise()
    assert (result.ok, result.deployments[0].state, result.rollouts) == (True, "healthy", ())


@pytest.mark.parametrize(
    "changes",
    [
        {"nodes": [replace(NODE, state="cordoned", trouble="Podman does not respond")]},
        {"nodes": [replace(NODE, alarm="cloned key")]},
        {"replicas": []},
        {"replicas": [replace(REPLICA, healthy=False)]},
        {"replicas": [replace(REPLICA, healthy=False), replace(REPLICA, node="n2", wanted=0)]},
        {"replicas": [replace(REPLICA, job=JobRow(outcome="failed"))]},
        {"unplaced": UNMATCHED},
        {"hub_revisions": {}},
        {"verified": {}},
        {"verified": {"web": a.deployment(version=2)}},
        {"rollouts": [RolloutRow(name="web", version=1, phase="failed")]},
        {"rollouts": [RolloutRow(name="web", version=1, phase="paused")]},
        {"alerts": [ALERT]},
        {"recovering": "deployment/web"},
    ],
)
def test_any_single_problem_needs_attention(changes):
    assert not summarise(**changes).ok


def test_only_intended_device_states_are_ok():
    ok = {state for state in NODE_STATES if summarise(nodes=[replace(NODE, state=state)]).ok}
    assert ok == {"ready", "closed", "cordoned", "drained", "revoked"}


def test_zero_replicas_read_as_stopped():
    result = with_workloads(a.workload(replicas=0))
    assert (result.ok, result.deployments[0].state) == (False, "stopping")
    result = with_workloads(a.workload(replicas=0), replicas=[])
    assert (result.ok, result.deployments[0].state) == (True, "stopped")


@pytest.mark.parametrize("other", [a.workload("db"), a.workload("db", every="*")])
def test_a_deployment_with_a_workload_that_should_run_is_not_stopped(other):
    result = with_workloads(a.workload(replicas=0), other, replicas=[], unplaced=UNMATCHED)
    assert result.deployments[0].state == "down"


def test_an_update_of_all_replicas_at_once_is_a_rollout():
    assert summarise(replicas=[replace(REPLICA, wanted=2)]).rollouts[0].state == "rolling"


@pytest.mark.parametrize(
    ("state", "is_ok", "is_stale"),
    [
        ({}, True, False),
        ({"are_hub_keys_backed_up": False}, True, False),
        ({"broker_problem": "no route to host"}, False, True),
        ({"events": (DISCONNECTED,)}, False, True),
        ({"events": (DISCONNECTED, replace(DISCONNECTED, kind="connected"))}, True, False),
        ({"left_behind": (LEFT_BEHIND,)}, False, False),
        ({"missing_secrets": ("web/key",)}, False, False),
        ({"undelivered_secrets": {"web/key": ("n1",)}}, False, False),
    ],
)
def test_the_problems_that_doctor_finds_need_attention(state, is_ok, is_stale):
    result = summarise(**state)
    assert (result.ok, result.stale) == (is_ok, is_stale)
    assert ("stale" in overview.format_overview(result, 80)) == is_stale


@pytest.mark.parametrize("state", [{}, {"broker_problem": "down", "missing_secrets": (*"abcdef",)}])
def test_a_large_fleet_fits_one_screen_with_its_problems_first(state):
    names = [f"app{number}" for number in range(200)]
    states = [each for each in NODE_STATES if each != "closed"]  # all 13 need another line
    result = summarise(
        nodes=[replace(NODE, name=f"n{n}", state=states[n % 12]) for n in range(2400)],
        verified={name: a.deployment(name) for name in names},
        hub_revisions=dict.fromkeys(names, 1),
        replicas=[
            replace(REPLICA, deployment=name, slot=f"{name}/web.1", healthy=name != "app99")
            for name in names
        ],
        rollouts=[RolloutRow(name=name, version=1, phase="rolling") for name in names],
        alerts=[ALERT] * 50,
        silenced_sites=names,
        **state,
    )
    text = overview.format_overview(result, 80)
    assert sum(-(-len(line) // 80) for line in text.splitlines()) <= 24
    assert "app99" in text
    assert "200 dead" in text


def test_aborted_rollout_names_the_devices_that_have_not_rolled_back():
    units = tuple(UnitRow(slot=f"web/web.{n}", node=f"n{n}", version=n) for n in (1, 2))
    row = RolloutRow(name="web", version=2, fallback=1, phase="aborted", units=units)
    (item,) = summarise(rollouts=[row]).rollouts
    assert "n2" in item.detail
    assert "n1" not in item.detail


def test_resolving_alert_keeps_its_released_state():
    (item,) = summarise(alerts=[replace(ALERT, is_resolving=True)]).alerts
    assert item.state == "active"


@pytest.mark.parametrize(
    ("other", "count", "is_ok"),
    [("link phone", 2, True), ("operator anna", 2, False), ("link phone", 99, False)],
)
def test_expiring_links_and_join_tokens_alone_leave_the_fleet_ok(other, count, is_ok):
    alert = replace(ALERT, kind="certificate-ending", subjects=("token v-1", other), count=count)
    summary = summarise(alerts=[alert])
    assert (summary.ok, [each.ok for each in summary.alerts]) == (is_ok, [is_ok])


@pytest.mark.parametrize(("other", "count"), [("offline", 1), ("revoked", 1), ("ready", 0)])
def test_names_a_site_without_a_reachable_device(other, count):
    north = [
        replace(NODE, name=name, site="north", state=state)
        for name, state in (("n2", "offline"), ("n3", other))
    ]
    problems = summarise(nodes=[NODE, *north]).problems
    assert [each.name for each in problems] == ["site north"] * count


def test_a_finished_job_does_not_soften_an_outage():
    job = replace(REPLICA, workload="migrate", slot="web/migrate.1", state="done")
    (item,) = summarise(replicas=[job, replace(REPLICA, healthy=False)]).deployments
    assert item.state == "down"


@pytest.mark.parametrize("phase", ["going-back", "failed", "done"])
@pytest.mark.parametrize("volumes", [(), (Volume(source="data", target="/data"),)])
def test_an_outage_after_a_rollback_points_to_the_restore_point(phase, volumes):
    deployment = a.deployment(workloads=(a.workload(volumes=volumes),))
    rows = replace(
        HEALTHY,
        ledger=a.empty_ledger(deployments={"web": deployment}),
        replicas=[replace(REPLICA, healthy=False)],
        rollouts=[RolloutRow(name="web", version=1, phase=phase)],
    )
    (outage,) = (each for each in find_problems(rows) if each.kind is Kind.WORKLOAD_DOWN)
    assert ("rollout status web" in outage.advice) == bool(volumes and phase != "done")
    bad_secret = condition_rows((conditions.create(conditions.ROTATION, "failed"),))
    rows = replace(rows, replicas=[replace(REPLICA, healthy=False, conditions=bad_secret)])
    (outage,) = (each for each in find_problems(rows) if each.kind is Kind.WORKLOAD_DOWN)
    assert "rollout status" not in outage.advice


@pytest.mark.parametrize("is_replicated", [False, True])
def test_a_former_original_does_not_mean_that_the_replica_has_no_data(is_replicated):
    (item,) = summarise(left_behind=[replace(LEFT_BEHIND, is_replicated=is_replicated)]).problems
    assert ("without the data" in item.detail) != is_replicated


def test_an_undelivered_secret_names_the_lasting_remedy():
    (problem,) = find_problems(replace(HEALTHY, undelivered_secrets={"web/key": ["n1"]}))
    assert "takers" in problem.advice


@pytest.mark.parametrize("state", ["dead", "offline"])
def test_a_device_that_is_down_shows_when_it_was_last_seen(state):
    node = replace(NODE, state=state, last_seen=a.NOW - 600, reason="says n2")
    (item,) = summarise(nodes=[node]).devices
    assert all(each in item.detail for each in ("10m", "says n2"))


@pytest.mark.parametrize("is_resolving", [True, False])
def test_the_headline_names_alerts_that_are_the_only_cause(is_resolving):
    text = "web is down" + RESOLVING_SUFFIX * is_resolving
    alerts = [replace(ALERT, text=text, is_resolving=is_resolving)]
    result = summarise(alerts=alerts)
    headline = overview.format_overview(result, 80).splitlines()[0]
    assert not result.ok
    assert "alert" in headline
    assert ("resolving" in headline) == is_resolving
    broken = summarise(alerts=alerts, replicas=[replace(REPLICA, healthy=False)])
    assert "alert" not in overview.format_overview(broken, 80).splitlines()[0]
