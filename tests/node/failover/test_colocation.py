"""Slots that share a device: a neighbour takes over all of them, or none."""

from typing import Any

import pytest

from edge.model import MIB, Resources
from edge.names import NodeName, SiteName, Slot
from edge.placement import Ask, NodeView
from netmesh.view import MeshView, Peer, PeerState
from node.desired.site_config import MovableSlot
from node.failover import claims, colocation
from node.failover.claims import Claim
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.owners import SlotOwner
from node.failover.state_machine import FailoverMachine
from node.lease.protocol import Voter
from tests.support import builders as a

ME, HOLDER = "d-1", "d-2"
DB, WEB = SLOTS = Slot("shop/db.1"), Slot("shop/web.1")
RUNS = LocalReplicaState(is_running=True, is_healthy=True, running_for=50.0, is_prepared=True)


def scene(state: PeerState, *, memory: int = 1024, **changes: Any) -> FailoverInput:
    """Return a site of two, in which n2 has both slots by the hub's plan."""
    works = [
        a.workload(name, failover="available", resources=Resources(memory=400 * MIB))
        for name in ("db", "web")
    ]
    movable = {
        slot: MovableSlot(
            slot=slot,
            deployment="shop",
            version=1,
            workload=own,
            co_located=(Ask(deployment="shop", workload=other, copy=1),),
        )
        for slot, own, other in zip(SLOTS, works, reversed(works), strict=True)
    }
    peer = Peer(device=HOLDER, name="n2", state=state, since=0.0)
    nodes = {
        device: NodeView(
            name=NodeName(name),
            site=SiteName("home"),
            architecture="amd64",
            memory=memory * MIB,
            cpus=4,
        )
        for device, name in ((ME, "n1"), (HOLDER, "n2"))
    }
    given: dict[str, Any] = {
        "view": MeshView(at=100.0, peers={HOLDER: peer}),
        "movable": movable,
        "nodes": nodes,
        "planned": {DB: (HOLDER, 1), WEB: (HOLDER, 3)},
    }
    return FailoverInput(**(given | changes))


def stepped(failover: FailoverMachine, seen: FailoverInput, *times: float) -> FailoverOutcome:
    """Return what the last of several steps comes to."""
    outcomes = [colocation.step(failover, seen, now) for now in times]
    return outcomes[-1]


def machine() -> FailoverMachine:
    """Return the failover of a device that started long ago."""
    return FailoverMachine(me=ME, started_at=0.0, voter=Voter(me=ME))


def test_both_are_taken_over_in_one_term() -> None:
    """Above the highest that was known of either."""
    found = stepped(machine(), scene("dead"), 100.0, 103.0)
    assert found.owned == {DB: 4, WEB: 4}
    assert set(found.claims) == set(SLOTS)


def test_without_room_for_both_none_is_taken_over() -> None:
    """One of them alone would fit."""
    found = stepped(machine(), scene("dead", memory=600), 100.0, 103.0)
    assert found.owned == {}
    assert set(found.unschedulable) == set(SLOTS)
    assert "web: needs 400 MiB" in found.unschedulable[DB]


@pytest.mark.parametrize("said", SLOTS)
def test_who_claims_one_has_them_all(said: Slot) -> None:
    """A neighbour may know another version, in which another one comes first."""
    claim = Claim(slot=said, device=HOLDER, term=3, version=1, state="running")
    peer = Peer(device=HOLDER, name="n2", state="alive", since=0.0)
    rumours = {HOLDER: {said: claims.encode(claim)}}
    heard = MeshView(at=100.0, peers={HOLDER: peer}, gossip=rumours)
    failover = machine()
    found = stepped(failover, scene("alive", view=heard), 100.0, 130.0)
    assert found.owned == {}
    assert {failover.ownership.holder(slot) for slot in SLOTS} == {HOLDER}


def test_a_version_with_another_first_one_changes_no_holder() -> None:
    """What was ours is ours, under its new name."""
    failover = machine()
    failover.ownership.owners[WEB] = SlotOwner(device=ME, term=5)
    own = {WEB: RUNS, DB: LocalReplicaState()}
    seen = scene("alive", planned={}, local=own)
    assert stepped(failover, seen, 100.0).owned == {DB: 5, WEB: 5}


def test_what_an_operator_takes_from_one_it_takes_from_all() -> None:
    """Else the others would stay without it."""
    failover = machine()
    failover.ownership.owners.update(dict.fromkeys(SLOTS, SlotOwner(device=ME, term=5)))
    failover.give_up(WEB)
    assert stepped(failover, scene("alive", planned={}), 100.0).owned == {}


def test_what_each_of_them_ran_is_remembered() -> None:
    """A job that is over is not started again by who takes over."""
    said = {
        slot: Claim(slot=slot, device=HOLDER, term=3, version=version, ended=ended)
        for slot, version, ended in ((DB, 2, 0), (WEB, 1, 7))
    }
    peer = Peer(device=HOLDER, name="n2", state="alive", since=0.0)
    rumours = {HOLDER: {slot: claims.encode(each) for slot, each in said.items()}}
    heard = MeshView(at=100.0, peers={HOLDER: peer}, gossip=rumours)
    failover = machine()
    stepped(failover, scene("alive", view=heard), 100.0)
    found = stepped(failover, scene("dead"), 101.0, 104.0)
    assert (found.versions, found.ended) == ({DB: 2, WEB: 1}, {WEB: 7})
