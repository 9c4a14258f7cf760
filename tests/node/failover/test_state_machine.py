"""The failover state machine: when a device takes over, keeps and yields a slot."""

from collections.abc import Mapping
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace

from edge.documents import Voters
from edge.model import Port
from edge.names import Slot
from netmesh.view import MeshView, Peer
from node.failover.claims import OwnershipClaim
from node.failover.models import LocalReplicaState
from node.failover.owners import ReplicaOwner
from node.failover.state_machine import (
    NEVER_SEEN_PEER_TIMEOUT,
    REPLICA_RECLAIM_DELAY,
    STARTUP_WAIT,
    UNCLAIMED_REPLICA_TIMEOUT,
    FailoverStateMachine,
)
from node.failover.takeover_order import EVEN_PARTITION_TAKEOVER_DELAY, TAKEOVER_DELAY_PER_RANK
from node.lease.protocol import LeaseDenied, LeaseGranted, LeaseReleased, LeaseRequest
from tests.node.failover.inputs import (
    HOLDER,
    ME,
    OTHER,
    RUNS,
    SLOT,
    after,
    as_seen_by,
    claim,
    failover,
    kinds,
    mine,
    movable,
    site_input,
    strict,
    view,
)


def test_slot_of_a_dead_device_is_taken_over_in_the_next_term() -> None:
    inputs = site_input(view("dead", "alive"))
    unhealthy = msgspec.structs.replace(inputs.nodes[OTHER], scheduling="cordoned")
    outcome = failover().step(replace(inputs, nodes={**inputs.nodes, OTHER: unhealthy}), 100.0)
    assert outcome.owned == {SLOT: 2}
    assert kinds(outcome) == ["takeover"]
    assert outcome.claims[SLOT].term == 2


def test_slot_of_a_live_or_suspect_device_is_not_taken_over() -> None:
    for state in ("alive", "suspect"):
        assert not failover().step(site_input(view(state, "alive")), 100.0).owned


def test_device_not_yet_in_the_mesh_is_not_treated_as_gone() -> None:
    """Right after start-up, the mesh thread has not received the roster."""
    inputs = site_input(view())
    known = {**inputs.nodes, HOLDER: site_input(view("dead")).nodes[HOLDER]}
    outcome = after(failover(), replace(inputs, nodes=known), 100.0, 110.0)
    assert (outcome.owned, outcome.unschedulable, outcome.events) == ({}, {}, ())


def test_slot_of_a_device_that_left_the_site_is_taken_over() -> None:
    inputs = site_input(view("alive"), planned={SLOT: ("d-9", 1)})
    assert after(failover(), inputs, 100.0, 100.0 + TAKEOVER_DELAY_PER_RANK).owned == {SLOT: 2}


def test_survivors_agree_on_the_takeover_order() -> None:
    """Rank 0 acts at once, rank 1 a step later, if the other has not."""
    first = failover(ME).step(site_input(view("dead", "alive")), 100.0)
    seen = site_input(view("dead", "alive"))
    peers = {
        HOLDER: seen.view.peers[HOLDER],
        ME: Peer(device=ME, name="n1", state="alive", since=0.0),
    }
    mirrored = replace(seen, view=MeshView(at=100.0, peers=peers))
    second = failover(OTHER).step(mirrored, 100.0)
    assert bool(first.owned) != bool(second.owned)
    slow = (ME, seen) if not first.owned else (OTHER, mirrored)
    machine = failover(slow[0])
    assert not after(machine, slow[1], 100.0, 100.0 + TAKEOVER_DELAY_PER_RANK * 0.9).owned
    assert machine.step(slow[1], 100.0 + TAKEOVER_DELAY_PER_RANK).owned == {SLOT: 2}


def test_minority_takes_over_nothing() -> None:
    """It is more likely to be isolated than the only survivor."""
    outcome = after(failover(), site_input(view("dead", "dead")), 100.0, 200.0)
    assert not outcome.owned


def test_half_of_a_site_takes_over_after_an_extra_delay() -> None:
    machine, inputs = failover(), site_input(view("dead"))
    assert not after(machine, inputs, 100.0, 100.0 + EVEN_PARTITION_TAKEOVER_DELAY * 0.9).owned
    assert machine.step(inputs, 100.0 + EVEN_PARTITION_TAKEOVER_DELAY).owned == {SLOT: 2}


def test_port_conflict_makes_a_slot_unschedulable() -> None:
    second = Slot("web/web.2")
    wanted = movable(ports=(Port(host=8080, container=80),))
    both = {SLOT: wanted, second: replace(wanted, slot=second)}
    inputs = site_input(view("dead"), movable=both, planned={SLOT: (HOLDER, 1), second: (ME, 1)})
    outcome = failover().step(inputs, 100.0)
    assert "port 8080" in outcome.unschedulable[SLOT]
    assert "homeless" in kinds(outcome)


def test_claim_is_ignored_while_the_owner_is_reachable() -> None:
    """A lying device must not take a slot from its owner."""
    gossiped = {HOLDER: claim(HOLDER, 1), OTHER: claim(OTHER, 9)}
    machine = failover()
    machine.step(site_input(view("alive", "alive", gossiped=gossiped)), 100.0)
    assert machine.ownership.owner_device_id(SLOT) == HOLDER


def test_higher_claim_counts_once_the_owner_is_dead() -> None:
    gossiped = {HOLDER: claim(HOLDER, 1), OTHER: claim(OTHER, 2)}
    machine = failover()
    outcome = machine.step(site_input(view("dead", "alive", gossiped=gossiped)), 100.0)
    assert machine.ownership.owner_device_id(SLOT) == OTHER
    assert not outcome.owned


@pytest.mark.parametrize("was_lost", [True, False])
def test_own_slot_is_yielded_only_after_lost_contact(was_lost: bool) -> None:
    """Without lost contact, a neighbour's claim is a lie or a mistake."""
    machine = failover()
    machine.step(mine(view("alive", "alive")), 100.0)
    gossiped = {HOLDER: claim(HOLDER, 2, running_for=500.0)}
    lost_at = 150.0 if was_lost else 50.0
    seen = view("alive", "alive", gossiped=gossiped, lost_at=lost_at)
    outcome = machine.step(mine(seen), 200.0)
    assert bool(outcome.owned) != was_lost


def test_longest_running_replica_stays_and_raises_its_term() -> None:
    machine = failover()
    machine.step(mine(view("alive")), 100.0)
    gossiped = {HOLDER: claim(HOLDER, 2, running_for=5.0)}
    outcome = machine.step(mine(view("alive", gossiped=gossiped, lost_at=150.0)), 200.0)
    assert outcome.owned == {SLOT: 3}
    assert kinds(outcome) == ["kept"]


def test_does_not_yield_to_an_unhealthy_claim() -> None:
    machine = failover()
    machine.step(mine(view("alive")), 100.0)
    gossiped = {HOLDER: claim(HOLDER, 2, running_for=500.0, is_healthy=False)}
    outcome = machine.step(mine(view("alive", gossiped=gossiped, lost_at=150.0)), 200.0)
    assert SLOT in outcome.owned


def test_waits_for_claims_after_startup() -> None:
    """Its replica may be running elsewhere by now."""
    machine = failover(started_at=100.0)
    inputs = mine(view("unknown", "unknown"), local={})
    assert SLOT in machine.step(inputs, 100.5).waits
    assert SLOT not in machine.step(inputs, 100.0 + STARTUP_WAIT).waits


def test_waits_after_startup_while_the_mesh_has_no_peers() -> None:
    machine, inputs = failover(started_at=100.0), mine(view("unknown"), local={})
    early = replace(inputs, view=MeshView(at=100.0))
    assert SLOT in machine.step(early, 100.0).waits


def test_slot_owned_before_startup_is_yielded_to_a_higher_claim() -> None:
    machine = failover(started_at=100.0)
    machine.ownership.owners[SLOT] = ReplicaOwner(device=ME, term=1)
    fresh = LocalReplicaState(is_running=True, is_healthy=True, running_for=1.0)
    alone = site_input(view("alive", "alive"), planned={SLOT: (ME, 1)}, local={SLOT: fresh})
    assert SLOT in machine.step(alone, 104.0).owned
    gossiped = {HOLDER: claim(HOLDER, 2, running_for=20.0)}
    with_claim = site_input(view("alive", "alive", gossiped=gossiped), local={SLOT: fresh})
    assert SLOT not in machine.step(with_claim, 105.0).owned


def test_device_never_seen_counts_as_down_after_a_timeout() -> None:
    """A whole site lost its power, and one device does not come back."""
    machine, inputs = failover(started_at=100.0), site_input(view("unknown", "alive"))
    early = after(machine, inputs, 103.0, 100.0 + NEVER_SEEN_PEER_TIMEOUT * 0.9)
    assert (early.owned, early.events) == ({}, ())
    assert early.wake_at == pytest.approx(100.0 + NEVER_SEEN_PEER_TIMEOUT)
    assert after(machine, inputs, 200.0, 200.0 + TAKEOVER_DELAY_PER_RANK).owned == {SLOT: 2}


def test_device_never_seen_keeps_its_replicas_while_neighbours_confirm_it() -> None:
    seen = view("unknown", "alive")
    peers = {**seen.peers, HOLDER: replace(seen.peers[HOLDER], confirmed_at=150.0)}
    machine, inputs = failover(started_at=100.0), site_input(replace(seen, peers=peers))
    assert after(machine, inputs, 150.0, 150.0 + NEVER_SEEN_PEER_TIMEOUT * 0.9).owned == {}
    assert after(machine, inputs, 200.0, 200.0 + TAKEOVER_DELAY_PER_RANK).owned == {SLOT: 2}


def test_slot_claimed_by_a_live_device_in_a_lower_term_is_no_orphan() -> None:
    gossiped = {OTHER: claim(OTHER, 3)}
    inputs = site_input(view("dead", "alive", gossiped=gossiped), planned={SLOT: (HOLDER, 4)})
    assert not after(failover(), inputs, 100.0, 110.0).owned
    leaving = site_input(view("dead", "leaving", gossiped=gossiped), planned={SLOT: (HOLDER, 4)})
    late = 100.0 + EVEN_PARTITION_TAKEOVER_DELAY + TAKEOVER_DELAY_PER_RANK
    assert after(failover(), leaving, 100.0, late).owned == {SLOT: 5}


def test_timeout_for_an_unseen_device_starts_when_it_is_listed() -> None:
    machine, named_at = failover(started_at=100.0), 150.0
    seen = view("unknown", "alive")
    peers = {who: replace(each, since=named_at) for who, each in seen.peers.items()}
    inputs = site_input(replace(seen, peers=peers))
    assert not after(machine, inputs, named_at, named_at + NEVER_SEEN_PEER_TIMEOUT * 0.9).owned
    gone = named_at + NEVER_SEEN_PEER_TIMEOUT
    assert after(machine, inputs, gone, gone + TAKEOVER_DELAY_PER_RANK).owned == {SLOT: 2}


def test_leaving_device_yields_to_a_healthy_claim() -> None:
    machine = failover()
    machine.step(mine(view("alive")), 100.0)
    inputs = mine(view("alive"), is_leaving=True)
    assert SLOT in machine.step(inputs, 101.0).owned
    gossiped = {HOLDER: claim(HOLDER, 2)}
    inputs = mine(view("alive", gossiped=gossiped), is_leaving=True)
    assert SLOT not in machine.step(inputs, 102.0).owned


def test_strict_slot_waits_for_a_quorum() -> None:
    machine, inputs = failover(), strict(view("alive", "alive"))
    outcome = machine.step(inputs, 100.0)
    assert "1 of 2 grants" in outcome.waits[SLOT]
    assert outcome.claims[SLOT].state == "prepared"
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    machine.receive(HOLDER, LeaseGranted(SLOT, 1, request.round), 100.1)
    outcome = machine.step(inputs, 100.1)
    assert SLOT not in outcome.waits
    assert outcome.leases[SLOT].term == 1


def test_strict_slot_lapses_with_its_lease() -> None:
    machine = failover()
    outcome = machine.step(strict(view("alive", "alive")), 100.0)
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    machine.receive(HOLDER, LeaseGranted(SLOT, 1, request.round), 100.1)
    running = strict(view("dead", "dead"), local={SLOT: RUNS})
    assert not machine.step(running, 100.2).lapsed
    assert machine.step(running, 108.0).lapsed == {SLOT}


def test_leaving_strict_owner_stops_once_a_successor_is_prepared() -> None:
    machine = failover()
    outcome = machine.step(strict(view("alive", "alive")), 100.0)
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    machine.receive(HOLDER, LeaseGranted(SLOT, 1, request.round), 100.1)
    leaving = strict(view("alive", "alive"), local={SLOT: RUNS}, is_leaving=True)
    assert not machine.step(leaving, 100.2).lapsed
    ready = {OTHER: claim(OTHER, 2, state="prepared", is_healthy=False)}
    seen = view("alive", "alive", gossiped=ready)
    outcome = machine.step(replace(leaving, view=seen), 100.3)
    assert outcome.lapsed == {SLOT}
    assert not any(isinstance(gossiped, LeaseReleased) for _, gossiped in outcome.messages)
    stopped = replace(leaving, view=seen, local={SLOT: LocalReplicaState(is_prepared=True)})
    outcome = machine.step(stopped, 100.9)
    assert any(isinstance(gossiped, LeaseReleased) for _, gossiped in outcome.messages)


def taken(*deniers: str) -> tuple[FailoverStateMachine, dict[str, Any]]:
    """Return a machine that took a ``strict`` slot from n2, whose lease is still valid."""
    machine = failover()
    given: dict[str, Any] = {"assigned": {}, "planned": {SLOT: (HOLDER, 1)}}
    gone = strict(view("dead", "alive"), **given)
    outcome = after(machine, gone, 100.0, 100.0 + 2 * TAKEOVER_DELAY_PER_RANK)
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    assert request.term == 2
    for voter in deniers:
        machine.receive(voter, LeaseDenied(SLOT, 1, request.round, "held", HOLDER), 101.5)
    return machine, given


def test_strict_slot_returns_to_an_owner_whose_lease_never_expired() -> None:
    """Otherwise this device would wait for the lease for ever."""
    machine, given = taken(OTHER)
    gossiped = {HOLDER: claim(HOLDER, 1)}
    back = strict(view("alive", "alive", gossiped=gossiped), **given)
    assert SLOT in machine.step(back, 101.6).owned
    outcome = machine.step(back, 101.6 + REPLICA_RECLAIM_DELAY)
    assert SLOT not in outcome.owned
    assert "yielded" in kinds(outcome)


def test_strict_slot_is_kept_if_the_old_owner_is_only_prepared() -> None:
    """If both yielded, the slot would have no owner."""
    machine, given = taken(OTHER)
    gossiped = {HOLDER: claim(HOLDER, 1, state="prepared")}
    back = strict(view("alive", "alive", gossiped=gossiped), **given)
    assert SLOT in after(machine, back, 101.6, 101.6 + REPLICA_RECLAIM_DELAY).owned


def denied(me: str, rival: str, gossiped: Mapping[str, OwnershipClaim]) -> FailoverStateMachine:
    """Return a machine whose request in term 2 a voter denied because of a rival."""
    machine = failover(me)
    seen = view("alive", "alive", gossiped=gossiped)
    inputs = as_seen_by(me, strict(seen, assigned={SLOT: 2}))
    outcome = machine.step(inputs, 100.0)
    request = next(each for _, each in outcome.messages if isinstance(each, LeaseRequest))
    machine.receive(HOLDER, LeaseDenied(SLOT, 2, request.round, "held", rival), 100.1)
    machine.step(inputs, 100.2)
    return machine


def test_higher_device_id_wins_a_strict_slot_taken_in_the_same_term() -> None:
    for me, rival, holds in ((ME, OTHER, (OTHER, 2)), (OTHER, ME, (OTHER, 3))):
        gossiped = {rival: claim(rival, 2, state="prepared")}
        owner = denied(me, rival, gossiped).ownership.owners[SLOT]
        assert (owner.device, owner.term) == holds


def test_outbids_a_denial_that_names_a_device_without_a_claim() -> None:
    owner = denied(ME, OTHER, {}).ownership.owners[SLOT]
    assert (owner.device, owner.term) == (ME, 3)


def test_own_vote_for_a_rival_counts_as_a_denial() -> None:
    gossiped = {OTHER: claim(OTHER, 2, state="prepared")}
    named = Voters(fleet="shop", site="lab", version=1, voters=(ME, OTHER), issued_at=1)
    seen = view("alive", "alive", gossiped=gossiped)
    inputs = strict(seen, assigned={SLOT: 2}, voters=named)
    machine = failover()
    machine.step(inputs, 100.0)
    machine.voter.promises.clear()
    machine.voter.terms[SLOT] = (2, OTHER)
    assert after(machine, inputs, 110.0, 110.1).owned == {}


def test_replica_that_is_added_again_gets_the_full_time_to_be_claimed() -> None:
    machine = failover()
    inputs = site_input(view("alive"))
    machine.step(inputs, 100.0)
    machine.step(replace(inputs, movable={}, planned={}), 101.0)
    assert not after(machine, inputs, 200.0, 200.0 + UNCLAIMED_REPLICA_TIMEOUT * 0.9).owned


def test_unclaimed_slot_of_a_live_owner_is_taken_over_after_a_timeout() -> None:
    machine, inputs = failover(), site_input(view("alive"))
    assert not after(machine, inputs, 100.0, 100.0 + UNCLAIMED_REPLICA_TIMEOUT * 0.9).owned
    late = 100.0 + UNCLAIMED_REPLICA_TIMEOUT
    assert after(
        machine, inputs, late, late + EVEN_PARTITION_TAKEOVER_DELAY + TAKEOVER_DELAY_PER_RANK
    ).owned == {SLOT: 2}


def test_strict_slot_is_kept_while_the_old_owner_is_dead() -> None:
    machine, given = taken(OTHER)
    gossiped = {HOLDER: claim(HOLDER, 1)}
    gone = strict(view("dead", "alive", gossiped=gossiped), **given)
    assert SLOT in after(machine, gone, 101.6, 101.6 + REPLICA_RECLAIM_DELAY).owned


def test_strict_slot_assigned_by_the_hub_is_kept_during_the_handover() -> None:
    machine, given = taken(OTHER)
    gossiped = {HOLDER: claim(HOLDER, 1)}
    moved = strict(view("alive", "alive", gossiped=gossiped), **(given | {"assigned": {SLOT: 2}}))
    assert SLOT in after(machine, moved, 101.6, 101.6 + REPLICA_RECLAIM_DELAY).owned


def test_slot_removed_by_an_operator_is_not_taken_back() -> None:
    machine, inputs = failover(), mine(view("alive"))
    machine.step(inputs, 100.0)
    machine.release_replica(SLOT)
    assert not after(machine, replace(inputs, assigned={}), 101.0, 200.0).owned


def test_denial_from_an_abstaining_voter_does_not_take_a_strict_slot() -> None:
    machine = failover()
    machine.ownership.owners[SLOT] = ReplicaOwner(device=ME, term=2, original=HOLDER)
    inputs = strict(view("alive", "alive"), planned={}, assigned={})
    outcome = machine.step(inputs, 100.0)
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    machine.receive(OTHER, LeaseGranted(SLOT, 2, request.round), 100.1)
    claimed = view("alive", "alive", gossiped={HOLDER: claim(HOLDER, 1)})
    running = strict(claimed, planned={}, assigned={}, local={SLOT: RUNS})
    outcome = machine.step(running, 104.2)
    request = next(
        gossiped for _, gossiped in outcome.messages if isinstance(gossiped, LeaseRequest)
    )
    denied = LeaseDenied(SLOT, 1, request.round, "abstaining", HOLDER)
    machine.receive(HOLDER, denied, 104.3)
    assert machine.step(running, 104.4).owned == {SLOT: 2}
