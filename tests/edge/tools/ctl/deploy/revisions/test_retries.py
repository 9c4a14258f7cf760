"""A revision that failed for some replicas is reported, and can be deployed again."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge.api.deployments import RolloutRow, Status
from edge.documents import Scope
from edge.model import Run
from edge.rollout.shapes import Wave
from edge.tools.ctl.apply import changeset
from edge.tools.ctl.deploy.loading.request import DeployRequest
from edge.tools.ctl.deploy.planning import next_revision
from edge.tools.ctl.deploy.revisions import retries
from edge.tools.ctl.fleet.snapshot import FleetStatus
from edge.tools.ctl.rollout import rollout_text
from edge.tools.ctl.waiting.deploy import DeploymentRows, deploy_steps
from edge.tools.ctl.waiting.operation import Steps
from tests.edge.tools.ctl.healthy_fleet import REPLICA, findings, summarise, with_workloads
from tests.support import builders as a
from tests.support.rollout_samples import bad, proved, rollout_view, unit

WEB = a.deployment("web", 2, rollout=a.rollout(), fallback=1)
PARTIAL = rollout_view(proved(1), bad(2, wanted=2), phase="done")


@pytest.mark.parametrize(
    ("rollout", "extent"),
    [
        (rollout_view(proved(1), phase="done"), ""),
        (replace(PARTIAL, version=1), ""),
        (PARTIAL, "partial"),
        (replace(PARTIAL, phase="failed"), "rolled-back"),
    ],
)
def test_failure_extent_follows_the_newest_rollout(rollout, extent):
    assert retries.failure_extent(WEB, rollout, ()) == extent


@pytest.mark.parametrize(
    ("rollout", "state", "can_retry", "expected"),
    [
        (rollout_view(proved(1), phase="done"), "running", True, (2, False)),
        (PARTIAL, "running", True, (3, False)),
        (PARTIAL, "running", False, (2, True)),
        (replace(PARTIAL, phase="failed"), "running", False, (3, False)),
        (None, "backing-off", True, (3, False)),
        (None, "backing-off", False, (2, False)),
    ],
)
def test_same_content_is_signed_again_only_to_retry(rollout, state, can_retry, expected):
    ledger = a.ledger_of([a.signed(a.trusted()), a.signed(WEB)])
    fleet = SimpleNamespace(
        hub=SimpleNamespace(get_rollout_status=lambda _: (rollout, "")), ledger=ledger
    )
    fleet.local_operator = SimpleNamespace(scope=Scope())
    fleet.requested_scope = None
    fleet.snapshot = snapshot_with(WEB, ledger)
    request = DeployRequest(
        name="web", workloads=WEB.workloads, apply_rollout=lambda e, *_: e, can_retry=can_retry
    )
    rows = FleetStatus(nodes=(), replicas=(replace(REPLICA, revision=2, state=state),))
    chosen, has_failed = next_revision.revision_to_deploy(
        fleet, request, replace(WEB, version=3), rows, ()
    )
    assert (chosen.version, has_failed) == expected


def snapshot_with(newest, ledger):
    return SimpleNamespace(
        deployments=dict,
        documents=lambda _: ledger,
        rejected={},
        unverified_deployment=lambda _: None,
        newest_revision=lambda _: newest,
    )


def choose(before, after, rollout):
    ledger = a.ledger_of([a.signed(a.trusted()), a.signed(before)])
    fleet = SimpleNamespace(
        hub=SimpleNamespace(get_rollout_status=lambda _: (rollout, "")),
        ledger=ledger,
        local_operator=SimpleNamespace(scope=Scope()),
        requested_scope=None,
        snapshot=snapshot_with(before, ledger),
    )
    request = DeployRequest(
        name="web", workloads=after.workloads, apply_rollout=lambda e, *_: e, can_retry=True
    )
    rows = FleetStatus(nodes=(), replicas=())
    return next_revision.revision_to_deploy(fleet, request, after, rows, ())[0]


@pytest.mark.parametrize(("host", "revision"), [("n1", 2), ("n2", 3)])
def test_same_content_gets_a_new_canary_if_the_old_one_has_no_replica(host, revision):
    old, new = (a.rollout(waves=(Wave(nodes=(e,)), Wave(share=10_000))) for e in ("n1", "n2"))
    unit = replace(proved(1, proved=False), node=host)
    status = replace(rollout_view(unit, phase="paused"), wave=1, waves=2)
    chosen = choose(replace(WEB, rollout=old), replace(WEB, version=3, rollout=new), status)
    assert chosen.version == revision


@pytest.mark.parametrize(("units", "target"), [((bad(1), bad(2)), 0), ((bad(1), proved(2)), 1)])
def test_first_revision_that_fails_everywhere_is_no_rollback_target(units, target):
    assert choose(a.deployment("web", 1), WEB, rollout_view(*units)).fallback == target


def deploy(rollout):
    rows = DeploymentRows(Status(name="web", version=2), rollout)
    return Steps(remaining=deploy_steps(WEB)).progress(rows, 0)


def test_deploy_fails_if_a_device_works_only_with_the_old_revision():
    assert deploy(PARTIAL).state == "failed"
    assert "edgectl rollout undo web --to 2" in deploy(PARTIAL).summary


def test_deploy_fails_if_a_device_fails_with_both_revisions():
    assert deploy(replace(PARTIAL, units=(proved(1), bad(2, healthy=False)))).state == "failed"


def test_status_and_doctor_report_a_device_that_rolled_back_alone():
    assert not summarise(rollouts=[PARTIAL]).ok
    levels = [e.level for e in findings(rollouts=(PARTIAL,)) if e.subject == "rollouts"]
    assert levels == ["problem"]


def test_status_reports_a_failed_migration_as_a_failed_rollout():
    job = replace(REPLICA, workload="migrate", slot="web/migrate.1", state="failed", healthy=False)
    workloads = (a.workload("web"), a.workload("migrate", run=Run()))
    rows = {"replicas": [job, replace(REPLICA, revision=0)]}
    result = with_workloads(*workloads, rollouts=[RolloutRow(name="web", version=1)], **rows)
    assert [(each.state, each.ok) for each in result.rollouts] == [("failed", False)]


def test_finished_job_is_not_called_healthy():
    (line,) = rollout_text.format_replicas(rollout_view(proved(1, proved=False, state="done")))
    assert "healthy" not in line


@pytest.mark.parametrize("online", [True, False])
def test_an_old_revision_on_an_online_device_is_unfinished(online):
    late = unit(2, wanted=2, online=online, reason="no space")
    rollout = rollout_view(proved(1), late, phase="done")
    fleet = SimpleNamespace(hub=SimpleNamespace(get_rollout_status=lambda _: (rollout, "")))
    draft = SimpleNamespace(
        deployment=WEB, plan=SimpleNamespace(name=REPLICA.deployment, is_new_version=False)
    )
    rows = FleetStatus(nodes=(), replicas=(replace(REPLICA, revision=1, wanted=2),))
    assert changeset.is_unfinished(fleet, draft, rows) == online
    text = " ".join(rollout_text.progress_log_lines(rollout))
    assert ("done" not in text) == ("no space" in text) == online


def is_awaited_by_apply(rollout):
    fleet = SimpleNamespace(hub=SimpleNamespace(get_rollout_status=lambda _: (rollout, "")))
    plan = SimpleNamespace(name=REPLICA.deployment, is_new_version=False)
    replicas = tuple(
        replace(REPLICA, revision=each.version, wanted=each.wanted, healthy=each.healthy)
        for each in rollout.units
    )
    rows = FleetStatus(nodes=(), replicas=replicas)
    return changeset.is_unfinished(fleet, SimpleNamespace(deployment=WEB, plan=plan), rows)


@pytest.mark.parametrize("state", ["pulling", "stopping", "starting"])
def test_a_replica_that_reports_the_revision_but_does_not_serve_it_is_awaited(state):
    late = proved(2, proved=False, healthy=False, state=state)
    rollout = rollout_view(proved(1), late, phase="done")
    assert deploy(rollout).state == "running"
    assert is_awaited_by_apply(rollout)
    assert is_awaited_by_apply(replace(rollout, phase="idle", fallback=0))


@pytest.mark.parametrize("phase", ["rolling", "done"])
def test_a_replica_that_waits_for_anothers_bake_time_is_awaited(phase):
    rollout = rollout_view(proved(1), proved(2, proved=False), unit(3), phase=phase)
    assert deploy(rollout).state == "running"
    assert is_awaited_by_apply(rollout)
