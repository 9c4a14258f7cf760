"""Exchanging update permits over the mesh."""

import msgspec
import pytest

from edge import envelope
from edge.errors import StoreError
from edge.model import Run
from edge.names import Slot
from edge.placement.disk_space import DISK_FULL_PROBLEM
from netmesh.view import MeshView, Peer, SiteMemberEntry, SiteMemberList
from node.containers import container_spec
from node.desired.observed import ObservedState
from node.failover.loop import MAX_INBOX_SIZE, FailoverLoop
from node.failover.update_permits import WAITING_FOR_IMAGE_REASON
from node.rollout import budget_messages
from node.rollout.budget_messages import (
    BudgetReply,
    BudgetRequest,
    UpdateIntent,
)
from node.rollout.update_permits import WAITING_FOR_PERMIT_STATUS
from tests.support import agents, failover_loop
from tests.support import builders as a
from tests.support.agents import assigned
from tests.support.failover_loop import N2, SLOT, FakeMesh, Start

start = failover_loop.start
folder = agents.folder
__all__ = ["folder", "start"]
KEY = budget_messages.gossip_key("web")
NEW = 2


def device(start: Start, **rollout: object) -> FailoverLoop:
    """A device that runs the slot, healthy, under a rollout of its deployment."""
    site = start()
    failover_loop.give(site)
    newest = site.agent.ledger.deployments["web"]
    site.agent.ledger.deployments["web"] = msgspec.structs.replace(
        newest, rollout=a.rollout(**rollout)
    )
    runs(site, {SLOT: 1})
    return site


def runs(site: FailoverLoop, versions: dict[str, int], *, has_images: bool = True) -> None:
    """Make these slots healthy, and optionally pull all needed images."""
    agent = site.agent
    images = {
        container_spec.image_id(each, agent.facts.architecture)
        for each in (*agent.replicas(), *agent.standby_replicas())
        if has_images
    }
    statuses = tuple(a.status(slot, version) for slot, version in versions.items())
    agent.observed = ObservedState(statuses=statuses, images=frozenset(images))


def deploy_update(site: FailoverLoop, *, has_images: bool = True) -> None:
    """Assign a new revision with a stop-first rollout."""
    workload = a.workload(failover="available", env={"BUILD": "2"})
    rollout = a.rollout(order="stop-first")
    document = a.deployment("web", NEW, workloads=(workload,), rollout=rollout, fallback=1)
    assignment = assigned(site.agent, a.place(SLOT, NEW), seq=2)
    assert site.agent.receive(envelope.bundle([a.signed(document), assignment]))
    runs(site, {SLOT: 1}, has_images=has_images)


def mesh(site: FailoverLoop) -> FakeMesh:
    assert isinstance(site.mesh, FakeMesh)
    return site.mesh


def add_neighbour(site: FailoverLoop, intent: UpdateIntent | None = None) -> None:
    entry = SiteMemberEntry(device=N2.id, name="n2", mesh="", sign="")
    site.site_config.refresh()
    site.site_config.roster = SiteMemberList(site="s", members={N2.id: entry})
    announced_intent = {KEY: budget_messages.encode_update_intent(intent)} if intent else {}
    peer = Peer(device=N2.id, name="n2", state="alive", since=0.0)
    failover_loop.clock[0] = 200.0  # long after the start
    mesh(site).view = MeshView(at=200.0, peers={N2.id: peer}, gossip={N2.id: announced_intent})


def announced_intent(site: FailoverLoop) -> UpdateIntent | None:
    return budget_messages.decode_update_intent(mesh(site).announced.get(KEY, b""))


def test_lone_device_gets_a_permit_and_reconciles(start: Start) -> None:
    site = device(start)
    site.step()
    calls: list[str] = []
    site.on_desired_change = lambda: calls.append("reconcile")
    deploy_update(site)
    assert site.agent.assigned_revision(SLOT) == 1
    assert site.status()["switches"] == {SLOT: WAITING_FOR_PERMIT_STATUS}
    site.step()
    assert site.agent.assigned_revision(SLOT) == NEW
    assert "reconcile" in calls


def test_replica_stops_after_the_neighbour_replies(start: Start) -> None:
    site = device(start)
    site.step()
    deploy_update(site)
    add_neighbour(site)
    site.step()
    intent = announced_intent(site)
    assert intent is not None
    assert intent.ticket > 0
    waits = {SLOT: "waiting for neighbours: requesting permission to update"}
    assert site.status()["switches"] == waits
    assert [e.reason for e in site.permits.annotate(site.agent.observed.statuses)] == [waits[SLOT]]
    (to, body) = mesh(site).sent[-1]
    ask = budget_messages.decode_message(body)
    assert isinstance(ask, BudgetRequest)
    answer = BudgetReply("web", ask.ticket, ask.round, 1, 0)
    site.receive([(to, budget_messages.encode_message(answer))])
    site.step()
    assert site.agent.assigned_revision(SLOT) == NEW
    assert announced_intent(site) == UpdateIntent(down=1)
    assert site.status()["switches"] == {}
    runs(site, {SLOT: NEW})
    site.step()
    assert announced_intent(site) == UpdateIntent()
    assert site.status()["switches"] == {}


def test_permit_is_requested_only_once_images_are_pulled(start: Start) -> None:
    """Neighbours wait while a permit is held, and must not wait for a slow registry."""
    site = device(start)
    site.step()
    deploy_update(site, has_images=False)
    add_neighbour(site)
    site.step()
    assert site.status()["switches"] == {SLOT: WAITING_FOR_IMAGE_REASON}
    site.agent.problems.report(DISK_FULL_PROBLEM, "no block is free", "")
    assert "disk" in site.status()["switches"][SLOT]
    assert announced_intent(site) == UpdateIntent()
    runs(site, {SLOT: 1})
    site.step()
    assert site.status()["switches"] == {SLOT: WAITING_FOR_PERMIT_STATUS}


def test_request_is_answered_in_the_next_step(start: Start) -> None:
    site = device(start)
    runs(site, {})
    add_neighbour(site, UpdateIntent(ticket=7))
    site.receive([(N2.id, budget_messages.encode_message(BudgetRequest("web", 7, 1)))])
    site.step()
    (to, body) = mesh(site).sent[-1]
    assert to == N2.id
    assert budget_messages.decode_message(body) == BudgetReply("web", 7, 1, 1, 1)


def test_requests_are_answered_while_the_disk_fails(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    site = device(start)
    add_neighbour(site, UpdateIntent(ticket=7))

    def full(_: object) -> None:
        raise StoreError("cannot write: no space left on device")

    with monkeypatch.context() as broken:
        broken.setattr(site.store, "write", full)
        for number in range(3 * MAX_INBOX_SIZE):
            ask = budget_messages.encode_message(BudgetRequest("web", 7, number + 1))
            site.receive([(N2.id, ask)])
            site.step()
    site.step()
    answers = [budget_messages.decode_message(body) for _, body in mesh(site).sent]
    assert len(answers) == 3 * MAX_INBOX_SIZE
    assert answers[-1] == BudgetReply("web", 7, 3 * MAX_INBOX_SIZE, 1, 0)


def test_intent_is_announced_once_and_withdrawn_with_the_last_replica(start: Start) -> None:
    site = device(start)
    site.step()
    assert announced_intent(site) == UpdateIntent()
    mesh(site).announced.clear()
    site.step()
    assert announced_intent(site) is None
    mesh(site).announced[KEY] = b"x"
    site.agent.assigned.clear()
    site.step()
    assert KEY not in mesh(site).announced


def test_intent_counts_replicas_that_cannot_move(start: Start) -> None:
    site = device(start)
    site.step()
    fixed = Slot("web/web@n1")
    site.agent.assigned[fixed] = a.place(fixed)
    runs(site, {SLOT: 1, fixed: 1})
    site.step()
    assert announced_intent(site) == UpdateIntent(fixed=1)


def test_dependants_that_are_down_do_not_block_the_update_that_repairs_them(start):
    site = start()
    workloads = (
        a.workload("db"),
        a.workload("migrate", run=Run(), needs=("db",)),
        a.workload("api", needs=("migrate",)),
    )
    for version in (1, NEW):
        settings = {"rollout": a.rollout(order="stop-first"), "fallback": version - 1}
        document = a.deployment("web", version, workloads=workloads, together=True, **settings)
        places = (a.place(f"web/{each.name}.1", version) for each in workloads)
        assignment = assigned(site.agent, *places, seq=version)
        assert site.agent.receive(envelope.bundle([a.signed(document), assignment]))
        runs(site, {"web/db.1": 1})
    site.step()
    assert site.agent.assigned_revision("web/db.1") == NEW


@pytest.mark.parametrize(("replicas", "down"), [(1, 0), (2, 1)])
def test_surplus_replica_does_not_count_as_down(start: Start, replicas: int, down: int) -> None:
    site = start()
    places = (a.place(SLOT), a.place("web/web.2"))
    old = a.deployment("web", workloads=(a.workload(replicas=2),))
    assert site.agent.receive(envelope.bundle([a.signed(old), assigned(site.agent, *places)]))
    workloads = (a.workload(replicas=replicas, env={"BUILD": "2"}),)
    new = a.deployment("web", NEW, workloads=workloads, rollout=a.rollout(), fallback=1)
    assert site.agent.receive(envelope.bundle([a.signed(new)]))
    runs(site, {SLOT: 1})
    add_neighbour(site)
    site.step()
    assert (announced_intent(site) or UpdateIntent()).down == down
