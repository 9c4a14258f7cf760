"""The lease protocol: two devices never hold the same lease at once."""

import random

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.documents import Voters
from edge.names import Slot
from node.lease import protocol
from node.lease.copy_notes import CopyNote
from node.lease.holder import CLOCK_DRIFT_MARGIN, DENIED_RETRY_DELAY, RESEND_INTERVAL, LeaseHolder
from node.lease.manager import DesiredLease, LeaseManager
from node.lease.protocol import LeaseDenied, LeaseGranted, LeaseReleased, LeaseRequest, Voter

SLOT = Slot("recorder/recorder.1")
LEASE = 8.0
VOTERS = frozenset({"d-a", "d-b", "d-v"})


def voter(me: str = "d-v") -> Voter:
    """Return a voter among three."""
    created = Voter(me=me)
    created.set_voters(1, ["d-a", "d-b", "d-v"], 0.0)
    return created


def request(term: int = 1, number: int = 1, voters: int = 1) -> LeaseRequest:
    """Return a request for the slot."""
    return LeaseRequest(SLOT, term, LEASE, voters, number)


def denial(answer: LeaseGranted | LeaseDenied) -> str:
    """Return the reason for a denial, or "" for a grant."""
    return answer.why if isinstance(answer, LeaseDenied) else ""


def test_voter_promises_to_one_device_at_a_time() -> None:
    held = voter()
    assert not denial(held.receive(request(), "d-a", 10.0))
    assert denial(held.receive(request(2), "d-b", 17.9)) == "held"
    assert not denial(held.receive(request(2), "d-b", 18.0))


def test_renewal_extends_the_promise_from_its_arrival() -> None:
    held = voter()
    held.receive(request(), "d-a", 10.0)
    held.receive(request(number=2), "d-a", 15.0)
    assert held.promises[SLOT].until == 23.0


def test_delayed_request_does_not_shorten_a_promise() -> None:
    held = voter()
    held.receive(LeaseRequest(SLOT, 1, 2 * LEASE, 1, 7), "d-a", 10.0)
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 5), "d-a", 11.0)
    held.release(LeaseReleased(SLOT, 1, 5), "d-a")
    assert held.promises[SLOT].until == 10.0 + 2 * LEASE
    held.release(LeaseReleased(SLOT, 1, 7), "d-a")
    assert SLOT not in held.promises


def test_round_numbers_restart_after_the_promise_expired() -> None:
    """A rebooted device counts rounds from zero."""
    held = voter()
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 7_000_000), "d-a", 10.0)
    held.receive(LeaseRequest(SLOT, 1, LEASE, 1, 5), "d-a", 10.0 + LEASE)
    held.release(LeaseReleased(SLOT, 1, 5), "d-a")
    assert SLOT not in held.promises


def test_lower_term_is_never_promised_again() -> None:
    """The term is the workload's fencing token."""
    held = voter()
    held.receive(request(5), "d-a", 0.0)
    assert denial(held.receive(request(4), "d-b", 100.0)) == "older-term"
    assert denial(held.receive(request(5), "d-b", 100.0)) == "older-term"


def test_rebooted_voter_abstains_for_one_lease() -> None:
    """It may have promised the slot just before it rebooted."""
    held = voter()
    held.longest_lease = LEASE
    held.suspend_voting(100.0)
    assert denial(held.receive(request(), "d-a", 107.9)) == "abstaining"
    assert not denial(held.receive(request(), "d-a", 108.0))


def test_voter_without_saved_state_abstains_for_the_requested_lease() -> None:
    held = voter()
    held.suspend_voting(100.0)
    assert denial(held.receive(request(), "d-a", 100.0 + LEASE - 0.1)) == "abstaining"
    held.longest_lease = 2 * LEASE  # a deployment that was not on the disk came in
    assert denial(held.receive(request(), "d-a", 100.0 + LEASE)) == "abstaining"
    assert not denial(held.receive(request(), "d-a", 100.0 + 2 * LEASE))


def test_new_voter_list_causes_abstention_and_refuses_older_lists() -> None:
    """Otherwise two changes in a row could give two majorities that do not overlap."""
    held = voter()
    held.longest_lease = LEASE
    held.set_voters(3, ["d-v", "d-c", "d-d"], 50.0)
    assert denial(held.receive(request(voters=2), "d-a", 70.0)) == "older-voters"
    assert denial(held.receive(request(voters=3), "d-c", 57.0)) == "abstaining"


def test_non_voter_promises_nothing() -> None:
    assert denial(voter("d-x").receive(request(), "d-a", 0.0)) == "no-voter"


def test_unplanned_slot_is_not_promised_to_a_new_holder() -> None:
    """Another site may have it by now."""
    with_plan, without_plan = voter(), voter()
    with_plan.planned = frozenset({"web/web.1"})
    assert denial(with_plan.receive(request(), "d-a", 10.0)) == "not-planned"
    assert not denial(without_plan.receive(request(), "d-a", 10.0))


def test_site_plan_does_not_take_away_a_held_lease() -> None:
    """A compromised hub must not be able to stop running replicas."""
    held = voter()
    held.receive(request(2), "d-a", 10.0)
    held.planned = frozenset()
    assert not denial(held.receive(request(2, number=2), "d-a", 12.0))
    assert denial(held.receive(request(2, number=3), "d-a", 50.0)) == "not-planned"
    assert denial(held.receive(request(3), "d-b", 100.0)) == "not-planned"
    assert denial(held.receive(request(3), "d-a", 100.0)) == "not-planned"


def test_denial_states_its_remaining_duration() -> None:
    held = voter()
    held.receive(request(), "d-a", 10.0)
    answer = held.receive(request(2), "d-b", 16.5)
    assert isinstance(answer, LeaseDenied)
    assert answer.left == 1.5
    fresh = voter()
    fresh.suspend_voting(10.0)
    answer = fresh.receive(request(), "d-a", 13.0)
    assert isinstance(answer, LeaseDenied)
    assert (answer.why, answer.left) == ("abstaining", LEASE - 3.0)


def denied(left: float) -> float:
    """Return the retry delay after both other voters denied for ``left`` seconds."""
    holder = LeaseHolder(me="d-v", slot=SLOT, term=2, lease=LEASE)
    voters = frozenset({"d-a", "d-b", "d-v"})
    sent = holder.next_request(1, 10.0)
    assert sent is not None
    holder.receive(LeaseGranted(SLOT, 2, sent.round), "d-v", voters, 10.0)
    for other in ("d-a", "d-b"):
        answer = LeaseDenied(SLOT, 1, sent.round, "held", "d-a", left)
        holder.receive(answer, other, voters, 10.0)
    return holder.next_round_at - 10.0


def test_denied_holder_retries_when_the_promise_ends_or_after_a_second() -> None:
    assert denied(0.3) == pytest.approx(0.3 + CLOCK_DRIFT_MARGIN)
    assert denied(30.0) == DENIED_RETRY_DELAY
    assert denied(0.0) == DENIED_RETRY_DELAY


def test_late_release_does_not_cancel_a_newer_promise() -> None:
    """Datagrams may be reordered."""
    held = voter()
    held.receive(request(number=7), "d-a", 0.0)
    held.release(LeaseReleased(SLOT, 1, 6), "d-a")
    assert SLOT in held.promises
    held.release(LeaseReleased(SLOT, 1, 7), "d-b")
    assert SLOT in held.promises
    held.release(LeaseReleased(SLOT, 1, 7), "d-a")
    assert SLOT not in held.promises


def test_lease_needs_a_quorum_and_counts_from_the_request() -> None:
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    sent = holder.next_request(1, 10.0)
    assert sent is not None
    granted = LeaseGranted(SLOT, 1, sent.round)
    holder.receive(granted, "d-a", VOTERS, 10.0)
    assert holder.valid_lease(10.1) is None
    holder.receive(granted, "d-x", VOTERS, 10.1)
    assert holder.valid_lease(10.1) is None
    holder.receive(granted, "d-v", VOTERS, 13.0)
    assert holder.until == 18.0
    assert holder.valid_lease(18.0 - protocol.KILL_BEFORE_EXPIRY_SECONDS) is None


def test_renewal_may_be_sent_early() -> None:
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    first = holder.next_request(1, 100.0)
    assert first is not None
    for name in ("d-b", "d-v"):
        holder.receive(LeaseGranted(SLOT, 1, first.round), name, VOTERS, 100.0)
    assert holder.next_request_time() == pytest.approx(102.6)
    assert holder.next_request(1, 101.2, may_renew_early=True) is None
    assert holder.next_request(1, 101.4) is None
    assert holder.next_request(1, 101.4, may_renew_early=True) is not None


def renewed(holder: LeaseHolder, now: float, voters: frozenset[str]) -> list[str]:
    """Renew with grants from all voters, and return the voters that were asked."""
    request = holder.next_request(1, now)
    assert request is not None
    sent = holder.voters_to_ask(voters)
    for name in voters:
        holder.receive(LeaseGranted(SLOT, 1, request.round), name, voters, now)
    return sent


def test_renewal_asks_a_rotating_minimal_quorum() -> None:
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    assert renewed(holder, 100.0, VOTERS) == ["d-b", "d-v"]
    sent = [renewed(holder, 102.6 + 2.6 * n, VOTERS) for n in range(4)]
    assert sent in ([["d-b"], ["d-v"]] * 2, [["d-v"], ["d-b"]] * 2)
    many = frozenset({"d-a", "d-b", "d-c", "d-d", "d-e"})
    result = {name for n in range(2) for name in renewed(holder, 113.0 + 2.6 * n, many)}
    assert result == many - {"d-a"}


def test_unanswered_renewal_asks_all_voters() -> None:
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    renewed(holder, 100.0, VOTERS)
    assert holder.next_request(1, 102.6) is not None
    assert len(holder.voters_to_ask(VOTERS)) == 1
    assert holder.next_request(1, 102.6 + RESEND_INTERVAL) is not None
    assert holder.voters_to_ask(VOTERS) == ["d-b", "d-v"]


def test_short_lease_asks_all_voters_at_once() -> None:
    """It has no time for a second try."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=4.0)
    renewed(holder, 100.0, VOTERS)
    assert renewed(holder, 101.0, VOTERS) == ["d-b", "d-v"]


def test_failed_round_is_released_once() -> None:
    """Two requesters with one vote each would block each other for ever."""
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    sent = holder.next_request(1, 10.0)
    assert sent is not None
    for each in ("d-b", "d-v"):
        holder.receive(LeaseDenied(SLOT, 1, sent.round, "held"), each, VOTERS, 10.0)
    assert holder.release_votes_of_lost_round() == LeaseReleased(SLOT, 1, sent.round)
    assert holder.release_votes_of_lost_round() is None
    assert holder.next_request(1, 10.5) is None
    assert holder.next_request(1, 10.0 + DENIED_RETRY_DELAY) is not None


def test_unwanted_lease_has_no_deadline() -> None:
    mine = voter("d-a")
    leasing = LeaseManager(me="d-a", voter=mine)
    leasing.step({SLOT: DesiredLease(term=1, lease=LEASE)}, frozenset(), 10.0)
    assert leasing.next_request_time(10.0) is not None
    leasing.step({}, frozenset({SLOT}), 10.1)
    assert leasing.holders
    assert leasing.next_request_time(10.1) is None


@given(st.binary(max_size=120))
def test_decoding_random_bytes_never_raises(body: bytes) -> None:
    result = protocol.decode(body)
    assert result is None or protocol.decode(protocol.encode(result)) == result


@pytest.mark.parametrize(
    "message",
    [
        request(),
        LeaseGranted(SLOT, 1, 1),
        LeaseDenied(SLOT, 1, 1, "held"),
        LeaseReleased(SLOT, 1, 1),
    ],
)
def test_ignores_extra_fields_from_a_newer_release(message: protocol.LeaseMessage) -> None:
    fields = msgspec.msgpack.decode(protocol.encode(message))
    fields = [[*each, "later"] if isinstance(each, list) else each for each in fields]
    assert protocol.decode(msgspec.msgpack.encode([*fields, {"later": 1}])) == message


class OldRequest(msgspec.Struct, array_like=True, tag="r"):
    """UNTIL 0.8.0: a `LeaseRequest` as release 0.6.0 defines it."""

    slot: str
    term: int
    lease: float
    voters: int
    round: int
    note: protocol.JobRunRecord = protocol.NO_JOB_RUN_RECORD
    copy_note: CopyNote | None = None
    outline: tuple[bytes, bool] | None = None


@pytest.mark.parametrize("outline", [None, (b"abc" * 64, False)])
def test_reads_a_request_of_the_last_release(outline: tuple[bytes, bool] | None) -> None:
    old = OldRequest(SLOT, 1, LEASE, 1, 1, outline=outline)
    message = protocol.decode(msgspec.msgpack.encode(old))
    assert isinstance(message, LeaseRequest)
    assert msgspec.structs.replace(message, unused=None) == request()
    assert not denial(voter().receive(message, "d-a", 10.0))


def test_the_last_release_reads_a_request_with_a_revision() -> None:
    body = protocol.encode(msgspec.structs.replace(request(), revision=7))
    assert msgspec.msgpack.decode(body, type=OldRequest) == OldRequest(SLOT, 1, LEASE, 1, 1)


class Site:
    """Voters and holders of one slot, on a network that loses, delays and reorders."""

    def __init__(self, seed: int, count: int, loss: float) -> None:
        self.rng, self.loss, self.term = random.Random(seed), loss, 0
        self.names = [f"d-{number}" for number in range(count)]
        self.voters = {each: Voter(me=each, longest_lease=LEASE) for each in self.names}
        for each in self.voters.values():
            each.set_voters(1, self.names, 0.0)
        self.holders: dict[str, LeaseHolder] = {}
        self.mail: list[tuple[float, str, str, protocol.LeaseMessage]] = []

    def post(self, now: float, sender: str, to: str, fields: protocol.LeaseMessage) -> None:
        """Put a message on its way, or lose it."""
        if self.rng.random() >= self.loss:
            self.mail.append((now + self.rng.uniform(0, 3), sender, to, fields))

    def step(self, now: float) -> None:
        """Randomly add a holder or reboot a voter, then send and deliver messages."""
        if self.rng.random() < 0.02:
            self.term += 1
            name = self.rng.choice(self.names)
            fresh = LeaseHolder(me=name, slot=SLOT, term=self.term, lease=LEASE)
            self.holders.setdefault(name, fresh)
        if self.rng.random() < 0.01:
            self.reboot(self.rng.choice(self.names), now)
        for name, holder in sorted(self.holders.items()):
            sent = holder.next_request(1, now)
            whom = {name, *holder.voters_to_ask(frozenset(self.names))}
            for each in sorted(whom) if sent else ():
                self.post(now, name, each, sent or request())
        due = sorted((each for each in self.mail if each[0] <= now), key=lambda each: each[:3])
        self.mail = [each for each in self.mail if each[0] > now]
        for _, sender, to, message in due:
            self.deliver(now, sender, to, message)

    def reboot(self, name: str, now: float) -> None:
        """Promises are gone, terms are on disk."""
        self.voters[name].promises.clear()
        self.voters[name].suspend_voting(now)
        self.holders.pop(name, None)

    def deliver(self, now: float, sender: str, to: str, message: protocol.LeaseMessage) -> None:
        if isinstance(message, LeaseRequest):
            answer = self.voters[to].receive(message, sender, now)
            self.post(now, to, sender, answer)
        elif isinstance(message, LeaseGranted | LeaseDenied) and to in self.holders:
            everyone = frozenset(self.names)
            self.holders[to].receive(message, sender, everyone, now)


def voter_list(version: int, *voters: str) -> Voters:
    return Voters(fleet="f", site="a", version=version, voters=voters, issued_at=1_800_000_000.0)


def test_new_holder_waits_one_lease_after_a_voter_change() -> None:
    """Another device may hold a lease from an older list that shares no voter with this one."""
    leasing = LeaseManager(me="d-a", voter=Voter(me="d-a", terms={SLOT: (2, "d-b")}))
    wanted = {SLOT: DesiredLease(term=3, lease=LEASE)}
    leasing.set_voters(voter_list(3, "d-a", "d-b"), 0.0)
    leasing.step(wanted, frozenset(), LEASE)  # only d-a itself grants
    leasing.set_voters(voter_list(4, "d-a"), LEASE + 1)
    leasing.step(wanted, frozenset(), LEASE + 1.1)
    assert leasing.held_leases(LEASE + 1.1) == {}
    assert leasing.next_request_time(LEASE + 1.1) == 2 * LEASE + 1
    leasing.step(wanted, frozenset(), 2 * LEASE + 1)
    assert SLOT in leasing.held_leases(2 * LEASE + 1)


def test_holder_renews_at_once_after_a_voter_change() -> None:
    leasing = LeaseManager(me="d-a", voter=Voter(me="d-a"))
    wanted = {SLOT: DesiredLease(term=3, lease=LEASE)}
    leasing.set_voters(voter_list(1, "d-a"), 0.0)
    leasing.step(wanted, frozenset(), 1.0)
    leasing.set_voters(voter_list(2, "d-a", "d-b", "d-c"), 2.0)
    assert [to for to, _ in leasing.step(wanted, frozenset(), 2.0)] == ["d-b"]


@given(st.integers(0, 2**32), st.integers(2, 5), st.floats(0.0, 0.5))
def test_leases_of_two_devices_never_overlap(seed: int, count: int, loss: float) -> None:
    """Under loss, delay, reordering and voters that lose their memory."""
    site = Site(seed, count, loss)
    for step in range(400):
        site.step(step * 0.25)
        held = [each.valid_lease(step * 0.25) for each in site.holders.values()]
        assert sum(each is not None for each in held) <= 1


def test_new_holder_learns_the_note_of_the_previous_one() -> None:
    voters = {name: voter(name) for name in sorted(VOTERS)}
    first = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    assert first.newest_note is None
    collect(first, voters, {"d-a", "d-b"}, 0.0)
    assert first.newest_note == protocol.NO_JOB_RUN_RECORD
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
    sent = holder.next_request(1, now)
    assert sent is not None
    for name in sorted(reached):
        answer = voters[name].receive(sent, holder.me, now)
        holder.receive(answer, name, VOTERS, now)


def test_note_is_not_recorded_by_voters_of_an_earlier_release() -> None:
    holder = LeaseHolder(me="d-a", slot=SLOT, term=1, lease=LEASE)
    holder.record_note("run#1")
    sent = holder.next_request(1, 0.0)
    assert sent is not None
    for name in sorted(VOTERS):
        answer = LeaseGranted(SLOT, 1, sent.round)
        holder.receive(answer, name, VOTERS, 0.0)
    assert holder.valid_lease(0.0) is not None
    assert not holder.is_note_recorded("run#1")


@given(st.integers(0, 2**32), st.integers(2, 5), st.floats(0.0, 0.5))
def test_scheduled_run_never_starts_twice(seed: int, count: int, loss: float) -> None:
    site, started, pending = Site(seed, count, loss), list[str](), dict[str, str]()
    for step in range(800):
        now, due = step * 0.25, str(step // 80)  # every 20 s
        site.step(now)
        for name, holder in sorted(site.holders.items()):
            if holder.valid_lease(now) is None or holder.newest_note is None:
                continue
            note = pending.get(name)
            if note and holder.is_note_recorded(note):
                started.append(note)
                del pending[name]
            elif due not in {holder.newest_note.text, note}:
                pending[name] = due
                holder.record_note(due)
        pending = {e: note for e, note in pending.items() if e in site.holders}
    assert len(started) == len(set(started))


def test_voter_forgets_only_old_deleted_replicas_that_are_not_promised_or_planned() -> None:
    held = voter()
    recent = [f"recent-{number}" for number in range(protocol.DELETED_REPLICAS_MAX)]
    deleted_at = dict.fromkeys(recent, 2.0) | dict.fromkeys(("old", "promised", "planned"), 1.0)
    for name in ("deployed", *deleted_at):
        asked = LeaseRequest(f"{name}/job.1", 2, LEASE, 1, 1, protocol.JobRunRecord(2, 1, "run"))
        held.receive(asked, "d-a", 99.0 if name == "promised" else 10.0)
    held.planned = frozenset({"planned/job.1"})
    kept = held.terms.keys() - {"old/job.1"}
    held.prune_deleted_replicas(deleted_at, 100.0)
    assert held.terms.keys() == held.notes.keys() == held.promises.keys() == kept
    assert denial(held.receive(LeaseRequest("old/job.1", 1, LEASE, 1, 2), "d-b", 100.0))
