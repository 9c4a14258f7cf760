"""What claims change about who holds a slot: races with the hub, and drains."""

from collections.abc import Mapping
from typing import Any

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from edge.model import Rejoin
from edge.names import COUNTER_MAX
from node.failover import claims, conflicts
from node.failover.claims import Claim
from node.failover.conflicts import MAX_RAISES, RACE_WINDOW, Contender
from node.failover.models import FailoverInput
from node.failover.owners import SlotOwner
from node.failover.state_machine import FailoverMachine
from node.failover.takeover_order import RANK_DELAY
from node.lease.protocol import LeaseGranted, LeaseRequest
from tests.node.failover.test_state_machine import (
    HOLDER,
    ME,
    OTHER,
    RUNS,
    SLOT,
    after,
    as_seen_by,
    claim,
    failover,
    mine,
    movable,
    scene,
    strict,
    view,
)


def test_a_plan_that_says_what_a_claim_says_takes_nothing_away() -> None:
    """The hub has it from the claimant: a liar may tell both."""
    machine = failover()
    machine.step(mine(view("alive", "alive")), 100.0)
    said = {HOLDER: claim(HOLDER, 2, running_for=500.0)}
    seen = view("alive", "alive", said=said)
    for offered in ({}, {SLOT: 1}):
        asked = mine(seen, planned={SLOT: (HOLDER, 2)}, assigned=offered)
        assert SLOT in machine.step(asked, 130.0).owned


def took_with_a_rival() -> FailoverMachine:
    """Return a machine that took the slot in term 2, like n3 in the same moment."""
    machine = failover()
    dead = scene(view("dead", "alive"), local={})
    after(machine, dead, 100.0, 100.0 + 2 * RANK_DELAY)
    assert machine.ownership.owners[SLOT].device == ME
    said = {OTHER: claim(OTHER, 2, running_for=1.0)}
    seen = view("dead", "alive", said=said)
    machine.step(scene(seen, local={SLOT: replace(RUNS, running_for=1.0)}), 102.0)
    return machine


def leased() -> FailoverMachine:
    """Return a machine that has the lease of its strict slot, in term 1."""
    machine = failover()
    outcome = machine.step(strict(view("alive", "alive")), 100.0)
    request = next(said for _, said in outcome.messages if isinstance(said, LeaseRequest))
    machine.receive(HOLDER, LeaseGranted(SLOT, 1, request.round), 100.1)
    return machine


def claimed_by(device: str, term: int, **fields: Any) -> FailoverInput:
    """Return a scene in which a copy runs here and another is claimed, in contact."""
    said = {device: claim(device, term, running_for=60.0, **fields)}
    seen = view("dead", "alive", said=said)
    return scene(seen, local={SLOT: replace(RUNS, running_for=60.0)})


def test_of_two_that_took_a_slot_in_one_race_one_gives_way() -> None:
    """They never lost each other, and a claim came late: two must not stay two."""
    machine = took_with_a_rival()
    term = machine.ownership.term(SLOT)
    ill = claimed_by(OTHER, term + 1, is_healthy=False)
    assert SLOT in machine.step(ill, 160.0).owned
    assert SLOT not in machine.step(claimed_by(OTHER, term + 1), 161.0).owned


def test_who_claims_a_slot_after_the_race_does_not_get_it() -> None:
    """Nor does it help to claim what the hub gave out first."""
    machine = failover()
    after(machine, scene(view("dead", "alive"), local={}), 100.0, 100.0 + 2 * RANK_DELAY)
    machine.step(scene(view("dead", "alive"), local={SLOT: RUNS}), 100.0 + RACE_WINDOW)
    assert SLOT in machine.step(claimed_by(OTHER, 3), 101.0 + 2 * RANK_DELAY + RACE_WINDOW).owned
    fresh = failover()
    given = {"planned": {SLOT: (ME, 1)}, "offered": {SLOT: 1}}
    for now in (100.0, 101.0):
        assert SLOT in fresh.step(replace(claimed_by(OTHER, 2), **given), now).owned


def test_two_that_both_think_they_are_the_original_draw_a_lot() -> None:
    """An old disk forgot whom it took the slot from; terms do not rise for ever."""
    machines = {ME: failover(ME), HOLDER: failover(HOLDER)}
    terms = {ME: 1, HOLDER: 2}
    for who, machine in machines.items():
        machine.ownership.owners[SLOT] = SlotOwner(device=who, term=terms[who])
        machine.ownership.since[SLOT] = 0.0
    for turn in range(20):
        for who, other in ((ME, HOLDER), (HOLDER, ME)):
            said = {other: claim(other, terms[other])} if terms[other] else {}
            seen = view("alive", "alive", said=said, lost_at=50.0)
            asked = mine(seen, movable={SLOT: movable(rejoin="keep_original")})
            asked = as_seen_by(who, asked) if who != ME else asked
            asked = replace(asked, planned={})
            terms[who] = machines[who].step(asked, 100.0 + turn / 10).owned.get(SLOT, 0)
    assert sorted(term > 0 for term in terms.values()) == [False, True]
    assert max(terms.values()) < 20


def test_who_ran_longer_gives_in_to_one_that_may_not_yield() -> None:
    """A device with a full disk came back; to its neighbour it was never lost."""
    machines = {ME: failover(ME), HOLDER: failover(HOLDER)}
    terms, ran = {ME: 1, HOLDER: 4}, {ME: 500.0, HOLDER: 10.0}
    for who, machine in machines.items():
        machine.ownership.owners[SLOT] = SlotOwner(device=who, term=terms[who])
        machine.ownership.since[SLOT] = 0.0
    for turn in range(40):
        for who, other in ((ME, HOLDER), (HOLDER, ME)):
            heard = claim(other, terms[other], running_for=ran[other])
            said = {other: heard} if terms[other] else {}
            runs = {SLOT: replace(RUNS, running_for=ran[who])}
            seen = view("alive", "alive", said=said, lost_at=50.0)
            asked = replace(mine(seen, local=runs), planned={})
            asked = as_seen_by(who, asked) if who != ME else asked
            terms[who] = machines[who].step(asked, 100.0 + turn / 10).owned.get(SLOT, 0)
    assert not terms[ME]
    assert 4 < terms[HOLDER] < 40


def test_a_liar_that_insists_gets_neither_the_slot_nor_a_write_each_time() -> None:
    """Its terms are answered only so often in a row."""
    machine = failover()
    machine.step(mine(view("alive", "alive")), 100.0)
    for turn in range(100):
        term = machine.ownership.term(SLOT) + 1
        said = {HOLDER: claim(HOLDER, term, running_for=500.0)}
        asked = mine(view("alive", "alive", said=said))
        assert SLOT in machine.step(asked, 101.0 + turn / 100).owned
    assert machine.ownership.term(SLOT) <= 1 + 2 * MAX_RAISES


def test_who_holds_the_lease_outbids_a_claim_that_was_made_without_one() -> None:
    """Whoever heard the claim looks for the slot there, unless a higher term comes."""
    machine = leased()
    seen = view("alive", "alive", said={OTHER: claim(OTHER, 5, running_for=1.0)})
    outcome = machine.step(strict(seen, local={SLOT: RUNS}), 100.2)
    assert outcome.claims[SLOT].term == 6
    assert not outcome.lapsed


def test_a_term_that_cannot_be_true_is_neither_outbid_nor_followed() -> None:
    """One more would be no term: nobody would understand what we say, nor our disk."""
    machine = leased()
    said = {OTHER: claim(OTHER, COUNTER_MAX, running_for=500.0)}
    asked = strict(view("alive", "alive", said=said), local={SLOT: RUNS})
    outcome = machine.step(asked, 100.2)
    assert outcome.owned == {SLOT: 1}
    assert machine.ownership.owners[SLOT] == SlotOwner(device=ME, term=1)
    other = failover()
    other.ownership.update_owner(SLOT, HOLDER, 1)
    other.step(strict(asked.view, assigned={}), 100.0)
    assert other.ownership.owners[SLOT] == SlotOwner(device=HOLDER, term=1)


def test_who_claims_nothing_does_not_keep_a_strict_slot_from_its_holder() -> None:
    """It took it without the lease, and gave way: to a term that is lower than its."""
    machine = failover()
    machine.ownership.update_owner(SLOT, HOLDER, 5)
    seen = view("alive", "alive", said={OTHER: claim(OTHER, 2, running_for=60.0)})
    asked = strict(seen, assigned={}, planned={})
    machine.step(asked, RACE_WINDOW / 2)  # its claim may be on its way
    assert machine.ownership.holder(SLOT) == HOLDER
    machine.step(asked, RACE_WINDOW)
    assert machine.ownership.owners[SLOT] == SlotOwner(device=OTHER, term=6)


def test_who_is_about_to_start_a_strict_slot_may_be_silent_so_long() -> None:
    """The hub's plan gave it the slot; the one before it still runs."""
    machine = failover()
    machine.ownership.update_owner(SLOT, HOLDER, 5)
    seen = view("alive", "alive", said={OTHER: claim(OTHER, 2, running_for=60.0)})
    asked = strict(seen, assigned={}, planned={SLOT: (HOLDER, 5)})
    machine.step(asked, 10 * RACE_WINDOW)
    assert machine.ownership.holder(SLOT) == HOLDER


def test_drained_device_is_relieved_by_one_neighbour_without_a_gap() -> None:
    """The first in rank takes; the second follows it though the holder still speaks."""
    seen = view("alive", "alive", said={HOLDER: claim(HOLDER, 1)})
    asked = scene(seen)
    drained = msgspec.structs.replace(asked.nodes[HOLDER], scheduling="drained")
    asked = replace(asked, nodes={**asked.nodes, HOLDER: drained})
    takers = {me: after(failover(me), as_seen_by(me, asked), 100.0) for me in (ME, OTHER)}
    (first,) = [me for me, outcome in takers.items() if SLOT in outcome.owned]
    second = OTHER if first == ME else ME
    said = {HOLDER: claim(HOLDER, 1), first: claim(first, 2, state="starting")}
    machine = failover(second)
    machine.step(as_seen_by(second, asked), 100.0)
    late = replace(asked, view=replace(view("alive", "alive"), gossip=_told(said)))
    outcome = after(machine, as_seen_by(second, late), 100.1, 100.0 + 3 * RANK_DELAY)
    assert SLOT not in outcome.owned
    assert machine.ownership.owners[SLOT] == SlotOwner(device=first, term=2)


def test_drained_holder_stops_only_after_a_healthy_higher_claim() -> None:
    """`node.failover.loop` says of a drained device that it is leaving."""
    machine = failover()
    machine.step(mine(view("alive")), 100.0)
    for fields in ({"is_healthy": False}, {"state": "starting", "is_healthy": False}):
        said = {HOLDER: claim(HOLDER, 2, **fields)}
        asked = mine(view("alive", said=said), is_leaving=True, can_take_over=False)
        assert SLOT in machine.step(asked, 101.0).owned
    said = {HOLDER: claim(HOLDER, 1)}
    asked = mine(view("alive", said=said), is_leaving=True, can_take_over=False)
    assert SLOT in machine.step(asked, 102.0).owned
    said = {HOLDER: claim(HOLDER, 2)}
    asked = mine(view("alive", said=said), is_leaving=True, can_take_over=False)
    assert SLOT not in machine.step(asked, 103.0).owned


def _told(said: Mapping[str, Claim]) -> dict[str, dict[str, bytes]]:
    """Return rumours of these claims."""
    return {device: {each.slot: claims.encode(each)} for device, each in said.items()}


OLD = Contender(device="d-old", term=1, running_for=900.0)
TAKER = Contender(device="d-new", term=2, running_for=30.0)
POLICIES = st.sampled_from(["keep_original", "keep_taker", "keep_longest"])


def winner(policy: Rejoin, *contenders: Contender) -> str:
    """Return whose copy stays after d-new took over from d-old."""
    return conflicts.choose_winner(policy, contenders, "d-old").device


def test_original_gets_its_slot_back_where_asked_for() -> None:
    """keep_original: also if it has to start anew."""
    fresh = Contender(device="d-old", term=1, running_for=0.0)
    assert winner("keep_original", fresh, TAKER) == "d-old"


def test_taker_keeps_it_by_term() -> None:
    """keep_taker: nothing moves a second time."""
    assert winner("keep_taker", OLD, TAKER) == "d-new"


def test_partition_restarts_nothing_that_never_stopped() -> None:
    """keep_longest: the copy that ran all the time stays."""
    assert winner("keep_longest", OLD, TAKER) == "d-old"


def test_rebooted_device_lets_the_taker_go_on() -> None:
    """keep_longest: what had to start anew gives way."""
    fresh = Contender(device="d-old", term=1, running_for=0.0)
    assert winner("keep_longest", fresh, TAKER) == "d-new"


@given(
    POLICIES,
    st.lists(
        st.builds(
            Contender,
            device=st.sampled_from(["d-old", "d-b", "d-c", "d-d"]),
            term=st.integers(1, 5),
            running_for=st.floats(0, 1000),
        ),
        min_size=1,
        max_size=4,
        unique_by=lambda each: each.device,
    ),
    st.randoms(use_true_random=False),
)
def test_answer_does_not_depend_on_the_order(policy, found, rng) -> None:
    """Both sides of a partition see the same contenders in another order."""
    shuffled = list(found)
    rng.shuffle(shuffled)
    assert winner(policy, *found) == winner(policy, *shuffled)
