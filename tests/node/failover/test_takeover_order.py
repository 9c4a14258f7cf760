"""The takeover order and the isolation guard."""

import pytest

from edge.names import NodeName, SiteName, Slot
from edge.placement import NodeView
from netmesh.view import MeshView, Peer
from node.desired import site_config
from node.desired.site_config import MovableReplica
from node.failover import takeover_order
from node.failover.models import FailoverInput
from node.failover.state_machine import FailoverStateMachine
from node.lease.protocol import Voter
from tests.support import builders as a
from tests.support.stateful import backup, database

IDS = ("d-1", "d-2", "d-3", "d-4")
SLOT = Slot("web/web.1")
MOVABLE = MovableReplica(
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
    """Rank these candidates for the slot."""
    nodes = {each: NodeView(name=NodeName(each), site=SiteName("home"), **node) for each in IDS}
    return takeover_order.rank_candidates(MOVABLE, candidates, nodes, {}, owners or {})


@pytest.mark.parametrize(
    ("states", "isolation"),
    [
        ((), "free"),
        (("dead",), "half"),
        (("suspect",), "half"),
        (("dead", "suspect"), "held"),
        (("dead", "alive"), "free"),
        (("dead", "dead"), "held"),
        (("dead", "dead", "alive"), "half"),
        (("dead", "unknown", "alive", "alive"), "free"),
    ],
)
def test_isolation_state_depends_on_the_reachable_share(states, isolation):
    assert takeover_order.network_partition_state(view(*states)) == isolation


def test_leaving_peers_do_not_count_towards_the_site_size():
    assert takeover_order.network_partition_state(view("leaving", "leaving", "alive")) == "free"


def test_order_does_not_depend_on_the_input_order():
    assert order(IDS).order == order(reversed(IDS)).order


def test_device_with_fewer_replicas_of_the_workload_ranks_first():
    """Two copies on one device are lost together."""
    first = order(IDS).order[0]
    owners = {Slot("web/web.2"): first}
    assert order(IDS, owners).order[-1] == first


def test_ineligible_device_has_a_reason():
    ranking = order(IDS, scheduling="drained")
    assert ranking.order == ()
    assert set(ranking.reasons.values()) == {"is drained"}


def outcome(*states, holder="d-2", can_take=True):
    """Return the outcome on d-1 after every rank has had its turn."""
    seen = view(*states)
    nodes = {each: NodeView(name=NodeName(each), site=SiteName("home")) for each in IDS[:3]}
    inputs = FailoverInput(
        view=seen,
        movable={SLOT: MOVABLE},
        nodes=nodes,
        planned={SLOT: (holder, 1)},
        can_take_over=can_take,
    )
    machine = FailoverStateMachine(me="d-1", started_at=0.0, voter=Voter(me="d-1"))
    machine.step(inputs, 100.0)
    return machine.step(inputs, 100.0 + 3 * takeover_order.TAKEOVER_DELAY_PER_RANK)


def test_next_devices_in_order_are_standbys():
    assert outcome("alive", "alive").standby == (SLOT,)
    assert outcome("alive", "alive", holder="d-1").standby == ()


def test_cordoned_device_neither_takes_over_nor_is_a_standby():
    assert outcome("dead", "alive").owned == {SLOT: 2}
    assert outcome("dead", "alive", can_take=False).owned == {}
    assert outcome("alive", "alive", can_take=False).standby == ()


def test_detects_a_suspected_owner():
    """Podman is woken then, so that it is ready by the takeover."""
    peers = {
        name: Peer(device=name, name=name, state=state)
        for name, state in (("d-1", "alive"), ("d-2", "suspect"))
    }
    view = MeshView(at=0.0, peers=peers)
    assert takeover_order.is_any_peer_suspected_down(["d-1", "d-2"], view)
    assert not takeover_order.is_any_peer_suspected_down(["d-1", "", "d-3"], view)


@pytest.mark.parametrize(("holder", "expected"), [("d-3", ("d-3",)), ("d-lost", ())])
def test_job_is_taken_over_only_beside_its_service(holder, expected):
    notes = a.deployment("notes", workloads=(backup(), database()))
    ledger = a.ledger_of([*a.enrolled(a.Device("n1")), a.signed(notes)])
    (job,) = site_config.movable_replicas(ledger, ["notes/backup.1"]).values()
    nodes = {e: NodeView(name=NodeName(e), site=SiteName("home")) for e in IDS}
    ranking = takeover_order.rank_candidates(job, IDS, nodes, {}, {Slot("notes/db.1"): holder})
    assert ranking.order == expected
