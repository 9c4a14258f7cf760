"""Leases: two devices never hold one at the same moment, whatever the network does."""

import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.documents import Voters
from edge.names import Slot
from node.lease import protocol
from node.lease.manager import DesiredLease, LeaseManager
from node.lease.protocol import (
    LeaseDenied,
    LeaseGranted,
    LeaseHolder,
    LeaseReleased,
    LeaseRequest,
    Voter,
)

SLOT = Slot("recorder/recorder.1")
LEASE = 8.0
VOTERS = frozenset({"d-a", "d-b", "d-v"})


def voter(me: str = "d-v") -> Voter:
    """Return a voter among three."""
    made = Voter(me=me)
    made.set_voters(1, ["d-a", "d-b", "d-v"], 0.0)
    return made


def request(term: int = 1, number: int = 1, voters: int = 1) -> LeaseRequest:
    """Return a request for the slot."""
    return LeaseRequest(SLOT, term, LEASE, voters, number)


def why(answer: LeaseGranted | LeaseDenied) -> str:
    """Return why there is no promise, "" if there is one."""
    return answer.why if isinstance(answer, LeaseDenied) else ""


def test_voter_promises_to_one_at_a_time() -> None:
    """Until the promise has run out."""
    held = voter()
    assert not why(held.receive(request(), "d-a", 10.0))
    assert why(held.receive(request(2), "d-b", 17.9)) == "held"
    assert not why(held.receive(request(2), "d-b", 18.0))


def test_promise_is_renewed_by_its_holder() -> None:
    """From the moment the new request arrives."""
    held = voter()
    held.receive(request(), "d-a", 10.0)
    held.receive(request(number=2), "d-a", 15.0)
    assert held.promises[SLOT].until == 23.0


def test_a_request_that_arrives_late_takes_nothing_back() -> None:
    """It may have waited in a broken connection, and its release with it."""
    held = voter()
    held.receive(LeaseRequest(SLOT, 1, 2 * LEASE, 1, 7), "d-a", 10.0)
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 5), "d-a", 11.0)
    held.release(LeaseReleased(SLOT, 1, 5), "d-a")
    assert held.promises[SLOT].until == 10.0 + 2 * LEASE
    held.release(LeaseReleased(SLOT, 1, 7), "d-a")
    assert SLOT not in held.promises


def test_rounds_of_a_former_boot_count_no_more_once_the_promise_is_over() -> None:
    """A device that boots counts from the beginning."""
    held = voter()
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 7_000_000), "d-a", 10.0)
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 5), "d-a", 10.0 + LEASE)
    held.release(LeaseReleased(SLOT, 1, 5), "d-a")
    assert SLOT not in held.promises


def test_lower_term_is_never_promised_again() -> None:
    """The term is the workload's fencing token."""
    held = voter()
    held.receive(request(5), "d-a", 0.0)
    assert why(held.receive(request(4), "d-b", 100.0)) == "older-term"
    assert why(held.receive(request(5), "d-b", 100.0)) == "older-term"


def test_voter_without_memory_abstains_for_one_lease() -> None:
    """It may have promised the slot just before it rebooted."""
    held = voter()
    held.longest_lease = LEASE
    held.abstain(100.0)
    assert why(held.receive(request(), "d-a", 107.9)) == "abstaining"
    assert not why(held.receive(request(), "d-a", 108.0))


def test_voter_without_any_memory_abstains_for_the_lease_it_is_asked_for() -> None:
    """Its disk is damaged, or older than the first lease: the asker knows how long."""
    held = voter()
    held.abstain(100.0)
    assert why(held.receive(request(), "d-a", 100.0 + LEASE - 0.1)) == "abstaining"
    held.longest_lease = 2 * LEASE  # a deployment that was not on the disk came in
    assert why(held.receive(request(), "d-a", 100.0 + LEASE)) == "abstaining"
    assert not why(held.receive(request(), "d-a", 100.0 + 2 * LEASE))


def test_new_version_of_the_voters_abstains_and_refuses_the_old() -> None:
    """Or two changes in a row would make two majorities that do not overlap."""
    held = voter()
    held.longest_lease = LEASE
    held.set_voters(3, ["d-v", "d-c", "d-d"], 50.0)
    assert why(held.receive(request(voters=2), "d-a", 70.0)) == "older-voters"
    assert why(held.receive(request(voters=3), "d-c", 57.0)) == "abstaining"


def test_who_is_no_voter_promises_nothing() -> None:
    """The operator says who counts."""
    assert why(voter("d-x").receive(request(), "d-a", 0.0)) == "no-voter"


def test_a_slot_that_is_not_of_this_site_any_more_is_promised_to_nobody_new() -> None:
    """Another site may have it. Where there is no plan, nothing speaks against it."""
    told, untold = voter(), voter()
    told.planned = frozenset({"web/web.1"})
    assert why(told.receive(request(), "d-a", 10.0)) == "not-planned"
    assert not why(untold.receive(request(), "d-a", 10.0))


def test_a_plan_takes_no_lease_away() -> None:
    """A hub that was taken over must not be able to stop what runs."""
    held = voter()
    held.receive(request(2), "d-a", 10.0)
    held.planned = frozenset()
    assert not why(held.receive(request(2, number=2), "d-a", 12.0))
    assert not why(held.receive(request(2, number=3), "d-a", 50.0)), "after a reboot too"
    assert why(held.receive(request(3), "d-b", 100.0)) == "not-planned"
    assert why(held.receive(request(3), "d-a", 100.0)) == "not-planned"


def test_a_refusal_says_how_long_it_stands() -> None:
    """Of a promise as long as it lasts, of a reboot as long as the longest lease."""
    held = voter()
    held.receive(request(), "d-a", 10.0)
    told = held.receive(request(2), "d-b", 16.5)
    assert isinstance(told, LeaseDenied)
    assert told.left == 1.5
    fresh = voter()
    fresh.abstain(10.0)
    told = fresh.receive(request(), "d-a", 13.0)
    assert isinstance(told, LeaseDenied)
    assert (told.why, told.left) == ("abstaining", LEASE - 3.0)


def denied(left: float) -> float:
    """Return the pause after both other voters refused for that long."""
    holder = LeaseHolder(me="d-v", slot=SLOT, term=2, lease=LEASE)
    voters = frozenset({"d-a", "d-b", "d-v"})
    asked = holder.next_request(1, 10.0)
    assert asked is not None
    holder.receive(LeaseGranted(SLOT, 2, asked.round), "d-v", voters, 10.0)
    for other in ("d-a", "d-b"):
        answer = LeaseDenied(SLOT, 1, asked.round, "held", "d-a", left)
        holder.receive(answer, other, voters, 10.0)
    return holder.next_round_at - 10.0


def test_a_refused_holder_asks_again_when_the_promise_is_over() -> None:
    """Not a pause later; and at least every second, whatever it was told."""
    assert denied(0.3) == pytest.approx(0.3 + protocol.CLOCK_DRIFT_MARGIN)
    assert denied(30.0) == protocol.DENIED_RETRY_DELAY
    assert denied(0.0) == protocol.DENIED_RETRY_DELAY


def test_late_release_undoes_no_newer_promise() -> None:
    """Datagrams overtake each other."""
    held = voter()
    held.receive(request(number=7), "d-a", 0.0)
    held.release(LeaseReleased(SLOT, 1, 6), "d-a")
    assert SLOT in held.promises
    held.release(LeaseReleased(SLOT, 1, 7), "d-b")
    assert SLOT in held.promises
    held.release(LeaseReleased(SLOT, 1, 7), "d-a")
    assert SLOT not in held.promises


def test_holder_needs_a_majority_and_counts_from_the_asking() -> None:
    """An answer that took three seconds leaves three seconds less."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    asked = holder.next_request(1, 10.0)
    assert asked is not None
    granted = LeaseGranted(SLOT, 1, asked.round)
    holder.receive(granted, "d-a", VOTERS, 10.0)
    assert holder.held(10.1) is None
    holder.receive(granted, "d-x", VOTERS, 10.1)
    assert holder.held(10.1) is None
    holder.receive(granted, "d-v", VOTERS, 13.0)
    assert holder.until == 18.0
    assert holder.held(18.0 - protocol.KILL_MARGIN) is None


def test_renewal_comes_early_for_who_is_awake_anyway() -> None:
    """From half of its pause on; a first request, or one after a refusal, does not."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    first = holder.next_request(1, 100.0)
    assert first is not None
    for who in ("d-b", "d-v"):
        holder.receive(LeaseGranted(SLOT, 1, first.round), who, VOTERS, 100.0)
    assert holder.deadline() == pytest.approx(102.6)
    assert holder.next_request(1, 101.2) is None
    assert holder.next_request(1, 101.4) is not None


def renewed(holder: LeaseHolder, now: float, voters: frozenset[str]) -> list[str]:
    """Renew at this moment with everybody's promise; return who was asked for it."""
    request = holder.next_request(1, now)
    assert request is not None
    asked = holder.recipients(voters)
    for who in voters:
        holder.receive(LeaseGranted(SLOT, 1, request.round), who, voters, now)
    return asked


def test_a_renewal_asks_as_many_voters_as_it_needs_in_turn() -> None:
    """So everybody knows of the lease. Who answers in time is the rule."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    assert renewed(holder, 100.0, VOTERS) == ["d-b", "d-v"]
    asked = [renewed(holder, 102.6 + 2.6 * n, VOTERS) for n in range(4)]
    assert asked in ([["d-b"], ["d-v"]] * 2, [["d-v"], ["d-b"]] * 2)
    many = frozenset({"d-a", "d-b", "d-c", "d-d", "d-e"})
    found = {who for n in range(2) for who in renewed(holder, 113.0 + 2.6 * n, many)}
    assert found == many - {"d-a"}


def test_a_renewal_that_is_not_answered_asks_everybody() -> None:
    """Half a second later, with more than three seconds to go."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    renewed(holder, 100.0, VOTERS)
    assert holder.next_request(1, 102.6) is not None
    assert len(holder.recipients(VOTERS)) == 1
    assert holder.next_request(1, 102.6 + protocol.RESEND_INTERVAL) is not None
    assert holder.recipients(VOTERS) == ["d-b", "d-v"]


def test_a_short_lease_asks_everybody_at_once() -> None:
    """It has no time for a second try."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=4.0)
    renewed(holder, 100.0, VOTERS)
    assert renewed(holder, 101.0, VOTERS) == ["d-b", "d-v"]


def test_failed_round_is_given_back_unless_a_lease_is_held() -> None:
    """Two askers that hold a vote each would block each other for ever."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    asked = holder.next_request(1, 10.0)
    assert asked is not None
    for each in ("d-b", "d-v"):
        holder.receive(LeaseDenied(SLOT, 1, asked.round, "held"), each, VOTERS, 10.0)
    assert holder.release_failed_round() == LeaseReleased(SLOT, 1, asked.round)
    assert holder.release_failed_round() is None
    assert holder.next_request(1, 10.5) is None
    assert holder.next_request(1, 10.0 + protocol.DENIED_RETRY_DELAY) is not None


def test_a_lease_that_nobody_wants_any_more_wakes_nobody() -> None:
    """Its copy is still stopping: there is nothing to ask for."""
    mine = voter("d-a")
    leasing = LeaseManager(me="d-a", voter=mine)
    leasing.step({SLOT: DesiredLease(term=1, lease=LEASE)}, frozenset(), 10.0)
    assert leasing.deadline(10.0) is not None
    leasing.step({}, frozenset({SLOT}), 10.1)
    assert leasing.holders
    assert leasing.deadline(10.1) is None


@given(st.binary(max_size=120))
def test_random_bytes_are_no_message(body: bytes) -> None:
    """Nothing raises."""
    found = protocol.decode(body)
    assert found is None or protocol.decode(protocol.encode(found)) == found


@pytest.mark.parametrize(
    "message",
    [
        request(),
        LeaseGranted(SLOT, 1, 1),
        LeaseDenied(SLOT, 1, 1, "held"),
        LeaseReleased(SLOT, 1, 1),
    ],
)
def test_a_newer_neighbour_may_say_more(message: protocol.LeaseMessage) -> None:
    """In the message and in its note; or no lease would be had in a mixed site."""
    said = msgspec.msgpack.decode(protocol.encode(message))
    said = [[*each, "later"] if isinstance(each, list) else each for each in said]
    assert protocol.decode(msgspec.msgpack.encode([*said, {"later": 1}])) == message


class Site:
    """Voters and askers of one slot on a network that loses, delays and reorders."""

    def __init__(self, seed: int, count: int, loss: float) -> None:
        """Everybody is a voter, and may ask."""
        self.rng, self.loss, self.term = random.Random(seed), loss, 0
        self.names = [f"d-{number}" for number in range(count)]
        self.voters = {each: Voter(me=each, longest_lease=LEASE) for each in self.names}
        for each in self.voters.values():
            each.set_voters(1, self.names, 0.0)
        self.holders: dict[str, LeaseHolder] = {}
        self.mail: list[tuple[float, str, str, protocol.LeaseMessage]] = []

    def post(self, now: float, sender: str, to: str, said: protocol.LeaseMessage) -> None:
        """Put a message on its way, or lose it."""
        if self.rng.random() >= self.loss:
            self.mail.append((now + self.rng.uniform(0, 3), sender, to, said))

    def step(self, now: float) -> None:
        """Let something happen, then everybody ask and answer."""
        if self.rng.random() < 0.02:
            self.term += 1
            name = self.rng.choice(self.names)
            fresh = LeaseHolder(me=name, slot=SLOT, term=self.term, lease=LEASE)
            self.holders.setdefault(name, fresh)
        if self.rng.random() < 0.01:
            self.reboot(self.rng.choice(self.names), now)
        for name, holder in sorted(self.holders.items()):
            asked = holder.next_request(1, now)
            whom = {name, *holder.recipients(frozenset(self.names))}
            for each in sorted(whom) if asked else ():
                self.post(now, name, each, asked or request())
        due = sorted((each for each in self.mail if each[0] <= now), key=lambda each: each[:3])
        self.mail = [each for each in self.mail if each[0] > now]
        for _, sender, to, message in due:
            self.deliver(now, sender, to, message)

    def reboot(self, name: str, now: float) -> None:
        """Promises are gone, terms are on disk."""
        self.voters[name].promises.clear()
        self.voters[name].abstain(now)
        self.holders.pop(name, None)

    def deliver(self, now: float, sender: str, to: str, message: protocol.LeaseMessage) -> None:
        """Hand a message over."""
        if isinstance(message, LeaseRequest):
            answer = self.voters[to].receive(message, sender, now)
            self.post(now, to, sender, answer)
        elif isinstance(message, LeaseGranted | LeaseDenied) and to in self.holders:
            everyone = frozenset(self.names)
            self.holders[to].receive(message, sender, everyone, now)


def named(version: int, *voters: str) -> Voters:
    """The operator's word on who votes."""
    return Voters(fleet="f", site="a", version=version, voters=voters, issued_at=1_800_000_000.0)


def test_who_has_no_lease_waits_for_one_after_a_change_of_the_voters() -> None:
    """Somebody may hold one by the list before the last, and share no voter with us."""
    leasing = LeaseManager(me="d-a", voter=Voter(me="d-a"))
    wanted = {SLOT: DesiredLease(term=3, lease=LEASE)}
    leasing.set_voters(named(3, "d-a", "d-b"), 0.0)
    leasing.step(wanted, frozenset(), LEASE)  # d-b says nothing, d-a promised itself
    leasing.set_voters(named(4, "d-a"), LEASE + 1)
    leasing.step(wanted, frozenset(), LEASE + 1.1)
    assert leasing.held(LEASE + 1.1) == {}
    assert leasing.deadline(LEASE + 1.1) == 2 * LEASE + 1
    leasing.step(wanted, frozenset(), 2 * LEASE + 1)
    assert SLOT in leasing.held(2 * LEASE + 1)


def test_a_lease_outlives_a_change_of_the_voters() -> None:
    """Its holder goes on with the new ones at once."""
    leasing = LeaseManager(me="d-a", voter=Voter(me="d-a"))
    wanted = {SLOT: DesiredLease(term=3, lease=LEASE)}
    leasing.set_voters(named(1, "d-a"), 0.0)
    leasing.step(wanted, frozenset(), 1.0)
    leasing.set_voters(named(2, "d-a", "d-b", "d-c"), 2.0)
    assert [to for to, _ in leasing.step(wanted, frozenset(), 2.0)] == ["d-b"]


@given(st.integers(0, 2**32), st.integers(2, 5), st.floats(0.0, 0.5))
def test_leases_of_two_devices_never_overlap(seed: int, count: int, loss: float) -> None:
    """Under loss, delay, reordering and voters that lose their memory."""
    site = Site(seed, count, loss)
    for step in range(400):
        site.step(step * 0.25)
        held = [each.held(step * 0.25) for each in site.holders.values()]
        assert sum(each is not None for each in held) <= 1


def test_a_holder_knows_what_was_begun_before_it() -> None:
    """From any majority, as soon as it has a lease of its own."""
    voters = {name: voter(name) for name in sorted(VOTERS)}
    first = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    assert first.newest_note is None
    collect(first, voters, {"d-a", "d-b"}, 0.0)
    assert first.newest_note == protocol.NO_NOTE
    first.record_note("run#1")
    assert not first.is_note_recorded("run#1")
    collect(first, voters, {"d-a", "d-b"}, 1.0)
    assert first.is_note_recorded("run#1")
    second = LeaseHolder(me="d-b", slot=SLOT, term=2, lease=LEASE)
    collect(second, voters, {"d-b", "d-v"}, 20.0)
    assert second.newest_note is not None
    assert second.newest_note.text == "run#1"
    second.record_note("run#2")
    collect(second, voters, {"d-b", "d-v"}, 21.0)
    assert second.is_note_recorded("run#2")


def collect(holder: LeaseHolder, voters: dict[str, Voter], reached: set[str], now: float) -> None:
    """Hold a round in which these voters answer."""
    asked = holder.next_request(1, now)
    assert asked is not None
    for name in sorted(reached):
        answer = voters[name].receive(asked, holder.me, now)
        holder.receive(answer, name, VOTERS, now)


def test_voters_of_an_earlier_release_write_nothing_down() -> None:
    """So nothing is begun that others would not hear of."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    holder.record_note("run#1")
    asked = holder.next_request(1, 0.0)
    assert asked is not None
    for name in sorted(VOTERS):
        answer = LeaseGranted(SLOT, 1, asked.round)
        holder.receive(answer, name, VOTERS, 0.0)
    assert holder.held(0.0) is not None
    assert not holder.is_note_recorded("run#1")


@given(st.integers(0, 2**32), st.integers(2, 5), st.floats(0.0, 0.5))
def test_no_moment_of_a_schedule_is_begun_twice(seed: int, count: int, loss: float) -> None:
    """Whoever has the lease, and whatever is lost or rebooted meanwhile."""
    site, begun, wishes = Site(seed, count, loss), list[str](), dict[str, str]()
    for step in range(800):
        now, due = step * 0.25, str(step // 80)  # every 20 s
        site.step(now)
        for name, holder in sorted(site.holders.items()):
            if holder.held(now) is None or holder.newest_note is None:
                continue
            wish = wishes.get(name)
            if wish and holder.is_note_recorded(wish):
                begun.append(wish)
                del wishes[name]
            elif due not in {holder.newest_note.text, wish}:
                wishes[name] = due
                holder.record_note(due)
        wishes = {e: wish for e, wish in wishes.items() if e in site.holders}
    assert len(begun) == len(set(begun))
