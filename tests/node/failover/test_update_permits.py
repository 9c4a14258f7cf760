"""What a device says of switches over the mesh, and when it decides anew."""

import msgspec
import pytest

from edge import envelope
from edge.errors import StoreError
from edge.names import Slot
from netmesh.view import MeshView, Peer, Roster, RosterEntry
from node.containers import container_spec
from node.desired.observed import ObservedState
from node.failover.loop import INBOX_MAX, FailoverLoop
from node.failover.update_permits import PREPARING_REASON
from node.rollout import budget_messages
from node.rollout.budget_messages import BudgetReply, BudgetRequest, UpdateIntent
from node.rollout.update_permits import WAITING_FOR_PERMIT
from tests.node.desired.test_agent import assigned, folder
from tests.node.failover import test_loop as sites
from tests.node.failover.test_loop import N2, SLOT, FakeMesh, Start, start
from tests.support import builders as a

__all__ = ["folder", "start"]
KEY = budget_messages.gossip_key("web")
NEW = 2


def device(start: Start, **rollout: object) -> FailoverLoop:
    """A device that runs the slot, healthy, under a rollout of its deployment."""
    site = start()
    sites.give(site)
    newest = site.agent.ledger.deployments["web"]
    site.agent.ledger.deployments["web"] = msgspec.structs.replace(
        newest, rollout=a.rollout(**rollout)
    )
    runs(site, {SLOT: 1})
    return site


def runs(site: FailoverLoop, versions: dict[str, int], *, has_images: bool = True) -> None:
    """Have these slots healthy on it, and the images of all it may have to run."""
    who = site.agent
    images = {
        container_spec.image_id(each, who.facts.architecture)
        for each in (*who.replicas(), *who.standbys())
        if has_images
    }
    statuses = tuple(a.status(slot, version) for slot, version in versions.items())
    who.observed = ObservedState(statuses=statuses, images=frozenset(images))


def change(site: FailoverLoop, *, has_images: bool = True) -> None:
    """Give it a version whose container takes the place of the one that runs."""
    shape = a.workload(failover="available")
    rollout = a.rollout(order="stop-first")
    document = a.deployment("web", NEW, workloads=(shape,), rollout=rollout, fallback=1)
    word = assigned(site.agent, a.place(SLOT, NEW), seq=2)
    assert site.agent.receive(envelope.bundle([a.signed(document), word]))
    runs(site, {SLOT: 1}, has_images=has_images)


def mesh(site: FailoverLoop) -> FakeMesh:
    """What it says to whom."""
    assert isinstance(site.mesh, FakeMesh)
    return site.mesh


def beside(site: FailoverLoop, intent: UpdateIntent | None = None) -> None:
    """Put a neighbour into the site that is alive."""
    entry = RosterEntry(device=N2.id, name="n2", mesh="", sign="")
    site.site_config.refresh()
    site.site_config.roster = Roster(site="s", members={N2.id: entry})
    said = {KEY: budget_messages.encode_intent(intent)} if intent else {}
    peer = Peer(device=N2.id, name="n2", state="alive", since=0.0)
    sites.made_at[0] = 200.0  # long after the start
    mesh(site).view = MeshView(at=200.0, peers={N2.id: peer}, gossip={N2.id: said})


def said(site: FailoverLoop) -> UpdateIntent | None:
    """What it announces of its replicas."""
    return budget_messages.decode_intent(mesh(site).announced.get(KEY, b""))


def test_device_alone_may_switch_and_decides_anew(start: Start) -> None:
    """Whoever works on containers is rung when the answer changes."""
    site = device(start)
    site.step()
    rung: list[str] = []
    site.on_desired_change = lambda: rung.append("bell")
    change(site)
    assert site.agent.revision_of(SLOT) == 1
    assert site.status()["switches"] == {SLOT: WAITING_FOR_PERMIT}
    site.step()
    assert site.agent.revision_of(SLOT) == NEW
    assert "bell" in rung


def test_neighbour_is_asked_and_its_answer_lets_the_copy_stop(start: Start) -> None:
    """An intent for all, a question to each."""
    site = device(start)
    site.step()
    change(site)
    beside(site)
    site.step()
    intent = said(site)
    assert intent is not None
    assert intent.ticket > 0
    waits = {SLOT: "waiting for neighbours: asking them"}
    assert site.status()["switches"] == waits
    (to, body) = mesh(site).told[-1]
    ask = budget_messages.decode_message(body)
    assert isinstance(ask, BudgetRequest)
    answer = BudgetReply("web", ask.ticket, ask.round, 1, 0)
    site.receive([(to, budget_messages.encode_message(answer))])
    site.step()
    assert site.agent.revision_of(SLOT) == NEW
    assert said(site) == UpdateIntent(down=1)
    assert site.status()["switches"] == {}
    runs(site, {SLOT: NEW})
    site.step()
    assert said(site) == UpdateIntent()
    assert site.status()["switches"] == {}


def test_nobody_is_asked_before_everything_is_here(start: Start) -> None:
    """Others wait for us while we hold a permit: not for a slow registry."""
    site = device(start)
    site.step()
    change(site, has_images=False)
    beside(site)
    site.step()
    assert site.status()["switches"] == {SLOT: PREPARING_REASON}
    assert said(site) == UpdateIntent()
    runs(site, {SLOT: 1})
    site.step()
    assert site.status()["switches"] == {SLOT: WAITING_FOR_PERMIT}


def test_neighbours_question_is_answered_in_the_next_turn(start: Start) -> None:
    """With what is down here."""
    site = device(start)
    runs(site, {})
    beside(site, UpdateIntent(ticket=7))
    site.receive([(N2.id, budget_messages.encode_message(BudgetRequest("web", 7, 1)))])
    site.step()
    (to, body) = mesh(site).told[-1]
    assert to == N2.id
    assert budget_messages.decode_message(body) == BudgetReply("web", 7, 1, 1, 1)


def test_questions_do_not_pile_up_while_the_disk_refuses(
    start: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The newest are answered when it takes again what is written."""
    site = device(start)
    beside(site, UpdateIntent(ticket=7))

    def full(_: object) -> None:
        raise StoreError("cannot write: no space left on device")

    with monkeypatch.context() as broken:
        broken.setattr(site.store, "write", full)
        for number in range(3 * INBOX_MAX):
            ask = budget_messages.encode_message(BudgetRequest("web", 7, number + 1))
            site.receive([(N2.id, ask)])
            site.step()
    site.step()
    answers = [budget_messages.decode_message(body) for _, body in mesh(site).told]
    assert len(answers) == INBOX_MAX
    assert answers[-1] == BudgetReply("web", 7, 3 * INBOX_MAX, 1, 0)


def test_rumour_ends_with_the_last_replica(start: Start) -> None:
    """And is said once, not with every turn."""
    site = device(start)
    site.step()
    assert said(site) == UpdateIntent()
    mesh(site).announced.clear()
    site.step()
    assert said(site) is None
    mesh(site).announced[KEY] = b"x"
    site.agent.assigned.clear()
    site.step()
    assert KEY not in mesh(site).announced


def test_copy_that_cannot_move_is_announced_as_such(start: Start) -> None:
    """With this device it would be gone."""
    site = device(start)
    site.step()
    fixed = Slot("web/web@n1")
    site.agent.assigned[fixed] = a.place(fixed)
    runs(site, {SLOT: 1, fixed: 1})
    site.step()
    assert said(site) == UpdateIntent(fixed=1)
