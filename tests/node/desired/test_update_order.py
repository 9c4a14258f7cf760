"""A replica keeps its revision until its dependencies have the new one."""

import pytest
from msgspec.structs import replace

from edge import envelope
from edge.documents.operator_signed import ALL_SITES
from edge.model import Run
from node.desired.agent import Agent
from node.desired.observed import ObservedState
from node.desired.resolved import resolve_revision
from node.desired.site_decision import FailoverDecision
from node.desired.update_order import dependency_hold
from tests.support import agents
from tests.support import builders as a
from tests.support.agents import agent, assigned
from tests.support.replicas import a_port

folder = agents.folder
__all__ = ["folder"]
DB = a.workload("db")
NEW_DB = a.workload("db", env={"BUILD": "2"})
MIGRATE = a.workload("migrate", run=Run(), needs=("db",))
API = a.workload("api", needs=("db", "migrate"))
FAILED = {"state": "failed", "healthy": False}
ROLLOUTS = [None, a.rollout(), a.rollout(order="stop-first")]


def deploy(node: Agent, version: int, *workloads, rollout=None) -> None:
    workloads = workloads or (DB, MIGRATE, API)
    fallback = version - 1 if rollout else 0
    signed = a.deployment(
        version=version, workloads=workloads, together=True, rollout=rollout, fallback=fallback
    )
    places = (a.place(f"web/{each.name}.1", version) for each in workloads if each.replicas)
    node.receive(envelope.bundle([a.signed(signed), assigned(node, *places, seq=version)]))


def observe(node: Agent, *statuses) -> dict[str, int]:
    """Return each workload's desired revision after a reconcile pass that saw these statuses."""
    node.observed = ObservedState(statuses=statuses)
    node.apply_due_updates()
    return {each.workload.name: each.version for each in node.replicas()}


@pytest.mark.parametrize("rollout", ROLLOUTS)
def test_service_is_updated_after_its_dependencies(folder, rollout):
    node = agent(folder)
    deploy(node, 1)
    observe(node, a.status("web/db.1"), a.status("web/migrate.1", state="done"))
    deploy(node, 2, rollout=rollout)
    db, done = a.status("web/db.1", 2), a.status("web/migrate.1", 2, state="done")
    assert observe(node, *node.observed.statuses) == {"db": 2, "migrate": 2, "api": 1}
    assert observe(node, db, a.status("web/migrate.1", 2, **FAILED))["api"] == 1
    assert "migrate" in node.held_updates[node.replicas()[0].slot].hold.reason
    assert [each.version for each in node.standby_replicas()] == [2]  # its image is pulled
    assert observe(node, db, done)["api"] == 2
    assert not node.apply_due_updates()


def test_old_revision_survives_power_cuts_and_further_failed_revisions(folder):
    node = agent(folder)
    for version in (1, 2, 3, 4):
        deploy(node, version)
        node = agent(folder)
        assert observe(node) == {"db": version, "migrate": version, "api": 1}


def test_scheduled_job_keeps_its_revision_until_its_service_is_updated(folder):
    node, backup = agent(folder), a.workload("backup", run=Run(at="0 2 * * *"), needs=("db",))
    deploy(node, 1, DB, backup)
    deploy(node, 2, DB, backup)
    assert observe(node, a.status("web/db.1"))["backup"] == 1
    assert observe(node, a.status("web/db.1", 2))["backup"] == 2


def test_stopped_dependency_is_not_waited_for(folder):
    node, api = agent(folder), replace(API, needs=("db",))
    deploy(node, 1, DB, api)
    deploy(node, 2, replace(DB, replicas=0), api)
    assert observe(node) == {"api": 2}


def test_replica_that_the_update_removes_is_not_waited_for():
    api = replace(API, needs=("db",))
    revisions = {
        ("web", 1): a.deployment(version=1, workloads=(replace(DB, replicas=2), api)),
        ("web", 2): a.deployment(version=2, workloads=(DB, api)),
    }
    versions = {"web/db.1": 2, "web/db.2": 1, "web/api.1": 2}
    places = {slot: a.place(slot, version) for slot, version in versions.items()}
    observed = ObservedState(statuses=(a.status("web/db.1", 2), a.status("web/db.2")))
    before = resolve_revision(a.place("web/api.1", 1), revisions["web", 1])
    after = resolve_revision(places["web/api.1"], revisions["web", 2])
    assert dependency_hold(before, after, places, observed, None) is None


def test_dependency_that_takes_over_a_port_is_not_waited_for(folder):
    node, api = agent(folder), replace(API, needs=("db",))
    deploy(node, 1, DB, replace(api, ports=(a_port(80),)))
    deploy(node, 2, replace(DB, ports=(a_port(80),)), api)
    assert observe(node) == {"api": 2, "db": 2}


def test_only_the_dependency_asks_for_an_update_permit(folder):
    """A dependant that took the only permit would wait for ever."""
    node = agent(folder, FailoverDecision())
    deploy(node, 1)
    deploy(node, 2, rollout=a.rollout(order="stop-first"))
    assert list(node.disruptive_updates) == ["web/db.1"]


def test_update_that_needs_only_a_start_follows_an_unhealthy_dependency(folder):
    node, api = agent(folder), replace(API, needs=("db:started",))
    deploy(node, 1, DB, api)
    deploy(node, 2, DB, api)
    assert observe(node, a.status("web/db.1", 2, state="pulling", healthy=False))["api"] == 1
    assert observe(node, a.status("web/db.1", 2, healthy=False))["api"] == 2


def stop_api(node: Agent, until: int = 0) -> None:
    """Stop ``api`` at all sites, until the deploy of a revision."""
    order = a.site_stop(site=ALL_SITES, workloads=("api",), until=until)
    assert node.receive(envelope.bundle([a.signed(order)]))


def test_update_that_ends_a_stop_waits_for_dependencies_and_needs_no_permit(folder):
    node = agent(folder, FailoverDecision())
    api = replace(API, needs=("db",))
    deploy(node, 1, DB, api)
    stop_api(node, until=2)
    deploy(node, 2, NEW_DB, api, rollout=a.rollout(order="stop-first"))
    assert list(node.disruptive_updates) == ["web/db.1"]
    node.site_decision = FailoverDecision(permits=frozenset({("web/db.1", 2)}))
    node.recompute_desired_state()
    assert observe(node, a.status("web/db.1", 2, healthy=False)) == {"db": 2, "api": 1}
    assert observe(node, a.status("web/db.1", 2)) == {"db": 2, "api": 2}


def test_replica_that_stays_stopped_is_updated_at_once(folder):
    node = agent(folder, FailoverDecision())
    api = replace(API, needs=("db",))
    deploy(node, 1, DB, api)
    stop_api(node)
    deploy(node, 2, NEW_DB, api, rollout=a.rollout(order="stop-first"))
    assert observe(node, a.status("web/db.1")) == {"db": 1, "api": 2}
