"""Who is next in line, and who had better take nothing."""

import pytest

from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView
from netmesh.view import MeshView, Peer
from node.desired import site_config
from node.desired.site_config import MovableSlot
from node.failover import takeover_order
from node.failover.models import FailoverInput
from node.failover.state_machine import FailoverMachine
from node.lease.protocol import Voter
from tests.support import builders as a
from tests.support.stateful import backup, database

IDS = ("d-1", "d-2", "d-3", "d-4")
SLOT = Slot("web/web.1")
MOVABLE = MovableSlot(
    slot=SLOT, deployment="web", version=1, workload=a.workload(failover="available")
)


def view(*states):
    """A device's view of its neighbours."""
    peers = {
        f"d-{at}": Peer(device=f"d-{at}", name=f"n{at}", state=state)
        for at, state in enumerate(states, start=2)
    }
    return MeshView(at=1.0, peers=peers)


def order(candidates, owners=None, **node):
    """Who may take the slot, the first first."""
    nodes = {each: NodeView(name=NodeName(each), site=SiteName("home"), **node) for each in IDS}
    return takeover_order.rank_candidates(MOVABLE, candidates, nodes, {}, owners or {})


@pytest.mark.parametrize(
    ("states", "brake"),
    [
        ((), "free"),
        (("dead",), "half"),
        (("suspect",), "free"),
        (("dead", "alive"), "free"),
        (("dead", "dead"), "held"),
        (("dead", "dead", "alive"), "half"),
        (("dead", "unknown", "alive", "alive"), "free"),
    ],
)
def test_whoever_reaches_few_is_held_back(states, brake):
    """More likely alone than all others are dead."""
    assert takeover_order.isolation_state(view(*states)) == brake


def test_whoever_said_goodbye_does_not_count():
    """Two of four went home: the two that are left are the whole site."""
    assert takeover_order.isolation_state(view("leaving", "leaving", "alive")) == "free"


def test_every_device_draws_the_same_lot():
    """Whatever the order in which it knows them."""
    assert order(IDS).order == order(reversed(IDS)).order


def test_whoever_has_fewer_of_a_workload_is_first():
    """Two copies on one device are lost together."""
    first = order(IDS).order[0]
    owners = {Slot("web/web.2"): first}
    assert order(IDS, owners).order[-1] == first


def test_a_device_that_is_out_of_the_question_says_why():
    """For whoever looks for the reason at night."""
    found = order(IDS, scheduling="drained")
    assert found.order == ()
    assert set(found.reasons.values()) == {"is drained"}


def outcome(*states, holder="d-2", can_take=True):
    """What d-1 decides, after every rank had its turn."""
    seen = view(*states)
    nodes = {each: NodeView(name=NodeName(each), site=SiteName("home")) for each in IDS[:3]}
    scene = FailoverInput(
        view=seen,
        movable={SLOT: MOVABLE},
        nodes=nodes,
        planned={SLOT: (holder, 1)},
        can_take_over=can_take,
    )
    machine = FailoverMachine(me="d-1", started_at=0.0, voter=Voter(me="d-1"))
    machine.step(scene, 100.0)
    return machine.step(scene, 100.0 + 3 * takeover_order.RANK_DELAY)


def test_the_next_in_line_fetch_images_ahead():
    """A pull in the middle of the night is what a takeover cannot wait for."""
    assert outcome("alive", "alive").standby == (SLOT,)
    assert outcome("alive", "alive", holder="d-1").standby == ()


def test_a_cordoned_device_takes_nothing_and_fetches_nothing():
    """An operator said so; the next one takes it."""
    assert outcome("dead", "alive").owned == {SLOT: 2}
    assert outcome("dead", "alive", can_take=False).owned == {}
    assert outcome("alive", "alive", can_take=False).standby == ()


def test_a_takeover_is_near_while_its_holder_is_suspected():
    """Podman is woken then: a verdict takes longer than its start."""
    peers = {
        name: Peer(device=name, name=name, state=state)
        for name, state in (("d-1", "alive"), ("d-2", "suspect"))
    }
    view = MeshView(at=0.0, peers=peers)
    assert takeover_order.is_any_suspect(["d-1", "d-2"], view)
    assert not takeover_order.is_any_suspect(["d-1", "", "d-3"], view)


@pytest.mark.parametrize(("holder", "takers"), [("d-3", ("d-3",)), ("d-lost", ())])
def test_a_job_is_only_taken_over_beside_its_service(holder, takers):
    notes = a.deployment("notes", workloads=(backup(), database()))
    ledger = a.ledger_of([*a.enrolled(a.Device("n1")), a.signed(notes)])
    (job,) = site_config.movable_slots(ledger, ["notes/backup.1"]).values()
    nodes = {e: NodeView(name=NodeName(e), site=SiteName("home")) for e in IDS}
    ranking = takeover_order.rank_candidates(job, IDS, nodes, {}, {Slot("notes/db.1"): holder})
    assert ranking.order == takers
