"""Co-located slots are taken over together or not at all."""

from typing import Any

import pytest

from edge.model import MIB, Resources
from edge.names import NodeName, SiteName, Slot
from edge.placement import Ask, NodeView
from netmesh.view import MeshView, Peer, PeerState
from node.desired.site_config import MovableReplica
from node.failover import claims, colocation
from node.failover.claims import OwnershipClaim
from node.failover.models import FailoverInput, FailoverOutcome, LocalReplicaState
from node.failover.owners import ReplicaOwner
from node.failover.state_machine import FailoverStateMachine
from node.lease.protocol import Voter
from tests.support import builders as a

ME, HOLDER = "d-1", "d-2"
DB, WEB = SLOTS = Slot("shop/db.1"), Slot("shop/web.1")
RUNS = LocalReplicaState(is_running=True, is_healthy=True, running_for=50.0, is_prepared=True)


def site_input(state: PeerState, *, memory: int = 1024, **changes: Any) -> FailoverInput:
    """Return a site of two devices, in which the plan gives both slots to n2."""
    works = [
        a.workload(name, failover="available", resources=Resources(memory=400 * MIB))
        for name in ("db", "web")
    ]
    movable = {
        slot: MovableReplica(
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


def stepped(failover: FailoverStateMachine, seen: FailoverInput, *times: float) -> FailoverOutcome:
    """Step at each of these times, and return the last outcome."""
    outcomes = [colocation.run_grouped_failover(failover, seen, now) for now in times]
    return outcomes[-1]


def machine() -> FailoverStateMachine:
    """Return the failover of a device that started long ago."""
    return FailoverStateMachine(me=ME, started_at=0.0, voter=Voter(me=ME))


def test_group_is_taken_over_in_one_term() -> None:
    outcome = stepped(machine(), site_input("dead"), 100.0, 103.0)
    assert outcome.owned == {DB: 4, WEB: 4}
    assert set(outcome.claims) == set(SLOTS)


@pytest.mark.parametrize(("refused", "owned"), [([DB], SLOTS), ([WEB], SLOTS), (SLOTS, ())])
def test_group_is_taken_over_if_any_of_it_can_run(refused, owned) -> None:
    seen = site_input("dead", refused=dict.fromkeys(refused, "revision 2 failed"))
    assert set(stepped(machine(), seen, 100.0, 103.0).owned) == set(owned)


def test_group_is_not_taken_over_unless_all_of_it_fits() -> None:
    outcome = stepped(machine(), site_input("dead", memory=600), 100.0, 103.0)
    assert outcome.owned == {}
    assert set(outcome.unschedulable) == set(SLOTS)
    assert "web: needs 400 MiB" in outcome.unschedulable[DB]


@pytest.mark.parametrize("claimed", SLOTS)
def test_claim_to_one_slot_claims_the_whole_group(claimed: Slot) -> None:
    """A neighbour may have another revision, in which another slot comes first."""
    claim = OwnershipClaim(slot=claimed, device=HOLDER, term=3, version=1, state="running")
    peer = Peer(device=HOLDER, name="n2", state="alive", since=0.0)
    gossip = {HOLDER: {claimed: claims.encode(claim)}}
    view = MeshView(at=100.0, peers={HOLDER: peer}, gossip=gossip)
    failover = machine()
    outcome = stepped(failover, site_input("alive", view=view), 100.0, 130.0)
    assert outcome.owned == {}
    assert {failover.ownership.owner_device_id(slot) for slot in SLOTS} == {HOLDER}


def test_owner_is_kept_when_a_revision_changes_the_first_slot() -> None:
    failover = machine()
    failover.ownership.owners[WEB] = ReplicaOwner(device=ME, term=5)
    own = {WEB: RUNS, DB: LocalReplicaState()}
    seen = site_input("alive", planned={}, local=own)
    assert stepped(failover, seen, 100.0).owned == {DB: 5, WEB: 5}


def test_giving_up_one_slot_gives_up_the_group() -> None:
    failover = machine()
    failover.ownership.owners.update(dict.fromkeys(SLOTS, ReplicaOwner(device=ME, term=5)))
    failover.release_replica(WEB)
    assert stepped(failover, site_input("alive", planned={}), 100.0).owned == {}


def test_revision_and_finished_runs_are_recorded_per_slot() -> None:
    """A finished job must not run again after a takeover."""
    claimed = {
        slot: OwnershipClaim(slot=slot, device=HOLDER, term=3, version=version, ended=ended)
        for slot, version, ended in ((DB, 2, 0), (WEB, 1, 7))
    }
    peer = Peer(device=HOLDER, name="n2", state="alive", since=0.0)
    gossip = {HOLDER: {slot: claims.encode(each) for slot, each in claimed.items()}}
    view = MeshView(at=100.0, peers={HOLDER: peer}, gossip=gossip)
    failover = machine()
    stepped(failover, site_input("alive", view=view), 100.0)
    outcome = stepped(failover, site_input("dead"), 101.0, 104.0)
    assert (outcome.versions, outcome.ended) == ({DB: 2, WEB: 1}, {WEB: 7})
