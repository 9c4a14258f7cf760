"""Devices record the holder of a ``strict`` replica's lease as its owner."""

from typing import Any

import pytest
from msgspec.structs import replace

from node.failover.conflicts import TAKEOVER_RACE_WINDOW
from node.failover.models import FailoverInput
from node.failover.owners import ReplicaOwner
from node.failover.state_machine import FailoverStateMachine
from node.failover.takeover_order import TAKEOVER_DELAY_PER_RANK
from node.lease.protocol import LeaseDenied, LeaseGranted, LeaseRequest
from tests.node.failover.inputs import (
    HOLDER,
    ME,
    OTHER,
    RUNS,
    SLOT,
    after,
    claim,
    failover,
    strict,
    view,
)

NOW = 100.0 + 2 * TAKEOVER_DELAY_PER_RANK


def site(*claims: Any, holder: Any = "alive", since: float = 100.0, **fields: Any) -> FailoverInput:
    """Return an input whose outdated plan names n3, shortly after the peers have reconnected."""
    seen = view(holder, "alive", gossiped={each.device: each for each in claims})
    peers = {device: replace(peer, since=since) for device, peer in seen.peers.items()}
    given = {"assigned": {}, "planned": {SLOT: (OTHER, 1)}}
    return strict(replace(seen, peers=peers), **(given | fields))


def recording(device: str, term: int) -> FailoverStateMachine:
    machine = failover()
    machine.ownership.update_owner(SLOT, device, term)
    machine.step(site(), 100.0)
    return machine


def taking_over() -> tuple[FailoverStateMachine, int]:
    """Return a machine that asks for n2's replica in term 10, and the round of its request."""
    machine = recording(HOLDER, 9)
    after(machine, site(claim(HOLDER, 9), holder="dead"), 100.0, NOW)
    assert owner(machine) == (ME, 10)
    return machine, machine.leasing.holders[SLOT].open_round.number


def owner(machine: FailoverStateMachine) -> tuple[str, int]:
    recorded = machine.ownership.owners[SLOT]
    return recorded.device, recorded.term


def vote_for(machine: FailoverStateMachine, device: str, term: int) -> None:
    ((_, reply),) = machine.receive(device, LeaseRequest(SLOT, term, 8.0, 1, 1), 100.0)
    assert isinstance(reply, LeaseGranted)


@pytest.mark.parametrize("planned", [{SLOT: (OTHER, 1)}, {}])
@pytest.mark.parametrize("state", ["running", "prepared"])
def test_abandoned_takeover_leaves_the_replica_to_the_lease_holder(state, planned) -> None:
    machine, _ = taking_over()
    machine.release_replica(SLOT)
    machine.step(site(claim(HOLDER, 9, state=state), planned=planned), NOW + 0.1)
    machine.step(site(claim(HOLDER, 9), planned=planned), NOW + 0.2)
    assert owner(machine) == (HOLDER, 9)


def test_abandoned_takeover_from_a_dead_owner_is_not_repeated_at_once() -> None:
    machine, _ = taking_over()
    machine.release_replica(SLOT)
    assert not after(machine, site(claim(HOLDER, 9), holder="dead"), NOW + 0.1, NOW + 5).owned


def test_term_that_won_a_lease_stays_on_record() -> None:
    machine, number = taking_over()
    machine.receive(OTHER, LeaseGranted(SLOT, 10, number), NOW)
    assert machine.step(site(holder="dead"), NOW).leases
    machine.release_replica(SLOT)
    machine.step(site(claim(HOLDER, 9)), NOW + 0.1)
    assert owner(machine) == (OTHER, 10)


def test_planned_device_in_a_term_that_the_hub_never_gave_it_is_corrected() -> None:
    """Release 0.5.0 may have saved such a record."""
    machine = failover()
    machine.ownership.owners[SLOT] = ReplicaOwner(device=OTHER, term=10)
    machine.step(site(claim(HOLDER, 9)), 100.0 + TAKEOVER_RACE_WINDOW)
    assert owner(machine) == (HOLDER, 9)


@pytest.mark.parametrize("is_denied_first", [False, True])
def test_loser_of_a_term_yields_when_the_winner_starts(is_denied_first: bool) -> None:
    machine, number = taking_over()
    if is_denied_first:
        machine.receive(OTHER, LeaseDenied(SLOT, 10, number, "held", OTHER), NOW)
        assert machine.step(site(holder="dead"), NOW).owned == {SLOT: 11}
    machine.step(site(claim(OTHER, 10, state="starting"), holder="dead"), NOW + 0.1)
    assert owner(machine) == (OTHER, 10)


def test_former_holder_yields_although_it_has_raised_its_term() -> None:
    machine = recording(ME, 9)
    number = machine.leasing.holders[SLOT].open_round.number
    machine.receive(HOLDER, LeaseDenied(SLOT, 10, number, "held", HOLDER), 100.1)
    assert machine.step(site(), 100.1).owned == {SLOT: 11}
    machine.step(site(claim(HOLDER, 10)), 100.2)
    assert owner(machine) == (HOLDER, 10)


def test_outdated_claim_of_the_former_owner_does_not_end_a_takeover() -> None:
    machine, _ = taking_over()
    assert machine.step(site(claim(HOLDER, 9)), NOW + 0.1).owned == {SLOT: 10}


def test_device_whose_container_still_runs_does_not_yield_to_the_same_term() -> None:
    """It claims the replica too, so both devices would yield."""
    machine, _ = taking_over()
    assert SLOT in machine.step(site(claim(OTHER, 10), local={SLOT: RUNS}), NOW + 0.1).owned


def test_false_claim_to_the_same_term_takes_nothing_from_the_lease_holder() -> None:
    machine, number = taking_over()
    machine.receive(OTHER, LeaseGranted(SLOT, 10, number), NOW)
    assert SLOT in machine.step(site(claim(OTHER, 10)), NOW + 0.1).leases


@pytest.mark.parametrize("planned", [{SLOT: (OTHER, 1)}, {SLOT: (OTHER, 10)}])
def test_winner_of_the_recorded_term_replaces_its_loser(planned) -> None:
    machine = recording(OTHER, 10)
    claims = (claim(OTHER, 10, state="prepared"), claim(HOLDER, 10))
    machine.step(site(*claims, planned=planned), 100.1)
    assert owner(machine) == (HOLDER, 10)


@pytest.mark.parametrize(
    ("voted_for", "planned_term", "expected"),
    [(HOLDER, 1, (HOLDER, 9)), (OTHER, 1, (OTHER, 10)), (HOLDER, 10, (OTHER, 10))],
)
def test_lower_term_needs_a_vote_and_no_move_by_the_hub(voted_for, planned_term, expected) -> None:
    machine = recording(OTHER, 10)
    vote_for(machine, voted_for, 9)
    machine.step(site(claim(HOLDER, 9), planned={SLOT: (OTHER, planned_term)}), 100.1)
    assert owner(machine) == expected


@pytest.mark.parametrize("term", [9, 10, 11])
def test_false_claim_with_a_vote_takes_nothing_from_an_owner_that_runs(term: int) -> None:
    machine = recording(OTHER, 10)
    vote_for(machine, HOLDER, term)
    after(machine, site(claim(OTHER, 10), claim(HOLDER, term)), 100.1, 200.0)
    assert owner(machine) == (OTHER, 10)


@pytest.mark.parametrize(("is_granted", "expected_term"), [(True, 11), (False, 10)])
def test_only_lease_holder_outbids_the_plan_for_its_term(is_granted, expected_term) -> None:
    """The hub has recorded the loser of a simultaneous takeover, and needs a higher term."""
    machine, number = taking_over()
    if is_granted:
        machine.receive(OTHER, LeaseGranted(SLOT, 10, number), NOW)
    inputs = site(holder="dead", planned={SLOT: (OTHER, 10)})
    machine.step(inputs, NOW)
    outcome = machine.step(inputs, NOW + 0.1)
    assert outcome.owned[SLOT] == expected_term
    assert (SLOT in outcome.leases) == is_granted
