"""Acquires and renews a lease, by collecting the votes of a majority in rounds of requests.

`node.lease.protocol` has the messages, the voter's rules and the reasons why both are safe.
"""

from collections.abc import Mapping

from msgspec import Struct, field
from msgspec.structs import replace

from edge.names import Slot
from edge.placement.quorum import quorum_size
from node.lease import copy_notes
from node.lease.copy_notes import NO_COPY_NOTE, CopyList, CopyNote
from node.lease.protocol import (
    KILL_BEFORE_EXPIRY_SECONDS,
    NO_JOB_RUN_RECORD,
    JobRunRecord,
    Lease,
    LeaseDenied,
    LeaseGranted,
    LeaseReleased,
    LeaseRequest,
)

RENEW_AFTER_LEASE_FRACTION = 0.4
"""The fraction of a lease's usable time after which it is renewed; the rest is for retries."""
RESEND_INTERVAL = 0.5
"""Seconds until an unanswered request is sent again."""
URGENT_RENEWAL_SECONDS = 3.0
"""With fewer seconds than this left on a lease, a renewal asks all quorum members at once.

Otherwise it first asks only as many as a majority needs, rotating through them.
"""
DENIED_RETRY_DELAY = 1.0
"""Seconds before a denied request is retried."""
CLOCK_DRIFT_MARGIN = 0.02
"""Extra seconds to wait after another device's lease should have expired, for clock drift."""


class _Round(Struct, frozen=True, kw_only=True):
    """One round of collecting votes for a lease; all of them count from ``sent_at``."""

    number: int
    sent_at: float
    asked_at: float
    granted: frozenset[str] = frozenset()
    denied: Mapping[str, LeaseDenied] = field(default_factory=dict)
    notes: Mapping[str, JobRunRecord] = field(default_factory=dict)
    """The recorded job run that each quorum member returned with its vote."""
    copy_notes: Mapping[str, CopyNote | None] = field(default_factory=dict)
    has_informed_grant: bool = False


class LeaseHolder(Struct, kw_only=True):
    """Acquires and renews the lease of one replica for this device."""

    me: str
    slot: Slot
    term: int
    lease: float
    until: float = float("-inf")
    """The end of the current lease; in the past if none is held."""
    open_round: _Round | None = None
    next_round_at: float = float("-inf")
    """When to send the next round of lease requests."""
    not_before: float = float("-inf")
    """The earliest time for the first lease request, after the quorum members changed."""
    backoff: float = 0.0
    """Extra seconds to wait after a denial, so that two devices do not keep colliding."""
    failed_round: _Round | None = None
    """The previous round of lease requests, if it failed; its denials name the lease holder."""
    round_to_release: _Round | None = None
    """A round of lease requests that won no majority, and whose votes must be released."""
    note: JobRunRecord = NO_JOB_RUN_RECORD
    """The job run that this device wants the quorum to record."""
    newest_note: JobRunRecord | None = None
    """The newest job run that a majority of the quorum returned; None before the first lease."""
    copies: CopyList | None = None
    """What this device wants the quorum to record about the copies of the replica's data."""
    returned_copy_notes: tuple[CopyNote, ...] = ()
    """The notes in the grants of the last successful round."""
    leader_note: CopyNote | None = None
    """For a leader's lease: the note to send, which `node.leader.election` numbers itself."""
    voter_notes: dict[str, CopyNote | None] = field(default_factory=dict)
    """For a leader's lease: each voter's newest note, even from a grant that came late."""
    granted_at: dict[str, float] = field(default_factory=dict)
    """For a leader's lease: when each voter's last grant arrived."""
    denied_term: int = 0
    """For a leader's lease: the highest term that a voter has named in refusing an older one."""
    revision: int = 0
    """See `LeaseRequest.revision`."""
    _copy_note: CopyNote = NO_COPY_NOTE
    _rounds: int = 0
    _last_number: int = 0

    def reserve_round_number(self, now: float) -> int | None:
        """Return a number that no other round has had or will have; None if none is free yet."""
        number = _round_number(now) - 1
        if number <= self._last_number:
            return None
        self._last_number = number
        return number

    def record_note(self, text: str) -> None:
        """Ask the quorum to record a job run; poll `is_note_recorded` for the result."""
        last = max(self.newest_note or NO_JOB_RUN_RECORD, self.note)
        serial = last.serial + 1 if last.term == self.term else 1
        self.note = JobRunRecord(self.term, serial, text)
        self.start_new_voting_round()

    def is_note_recorded(self, text: str) -> bool:
        """Return whether a majority has recorded this job run (note) and no newer one."""
        return self.newest_note == self.note and self.note.text == text

    @property
    def previous_holder_job_run(self) -> str | None:
        """Return the job run (note) that an earlier lease holder recorded; None if unknown."""
        if self.newest_note is None:
            return None
        return "" if self.newest_note.term == self.term else self.newest_note.text

    @property
    def _renewal_after(self) -> float:
        return (self.lease - KILL_BEFORE_EXPIRY_SECONDS) * RENEW_AFTER_LEASE_FRACTION

    def valid_lease(self, now: float) -> Lease | None:
        """Return the lease, or None if it is not held or is too close to expiry to be used."""
        lease = Lease(slot=self.slot, term=self.term, until=self.until)
        return lease if now < lease.container_kill_time else None

    def next_request(
        self, version: int, now: float, *, may_renew_early: bool = False
    ) -> LeaseRequest | None:
        """Return the lease request to send to the quorum now, or None if none is due.

        Pass ``may_renew_early`` if another request is due, so that a device's leases fall into
        step. Otherwise an early renewal costs more than the wake-up that it saves.
        """
        current = self.open_round
        if current is None:
            if now < self.not_before:
                return None
            is_renewal = self.failed_round is None and self.valid_lease(now) is not None
            early = self._renewal_after / 2 if is_renewal and may_renew_early else 0.0
            if now < self.next_round_at - early:
                return None
            current = _new_round(now)
            self.failed_round = None
            self._rounds += 1
        elif now < current.asked_at + RESEND_INTERVAL:
            return None
        elif now >= current.sent_at + self.lease / 2:
            current = _new_round(now)  # the old round's lease would be too short
        else:
            current = replace(current, asked_at=now)
        self.open_round = current
        self._last_number = max(self._last_number, current.number)
        if self.copies:
            wanted = CopyNote(term=self.term, voters=version, copies=self.copies)
            self._copy_note = copy_notes.next_note(
                self._copy_note, wanted, self.returned_copy_notes
            )
        return LeaseRequest(
            self.slot,
            self.term,
            self.lease,
            version,
            current.number,
            self.note,
            self.leader_note or self._copy_note,
            revision=self.revision,
            is_extension=False,
        )

    def voters_to_ask(self, voters: frozenset[str]) -> list[str]:
        """Return the other voters to which the lease request must be sent now.

        A routine renewal first asks only as many voters as a majority needs. A repeated request
        skips the voters that have already granted it, once one of those votes is informed. Until
        then it asks them all again, because a new lease needs an informed vote.
        """
        current = self.open_round
        if current is None:
            return []
        skipped = current.granted if current.has_informed_grant else frozenset()
        others = sorted(voters - skipped - {self.me})
        is_first = current.asked_at == current.sent_at
        remaining = self.until - KILL_BEFORE_EXPIRY_SECONDS - current.sent_at
        if self.leader_note or not is_first or remaining < URGENT_RENEWAL_SECONDS:
            return others
        needed = quorum_size(len(voters)) - len(voters & {self.me})
        first = self._rounds * needed % len(others) if others else 0
        return [*others[first:], *others[:first]][:needed]

    def receive(
        self, message: LeaseGranted | LeaseDenied, voter: str, voters: frozenset[str], now: float
    ) -> None:
        """Count a quorum member's reply; late replies to earlier rounds are ignored."""
        if self.leader_note and voter in voters:
            self._keep_reply(message, voter, now)
        current = self.open_round
        if current is None or message.round != current.number or voter not in voters:
            return
        if isinstance(message, LeaseDenied):
            self.open_round = replace(current, denied={**current.denied, voter: message})
        elif message.term == self.term:
            self.open_round = replace(
                current,
                granted=current.granted | {voter},
                notes={**current.notes, voter: message.note},
                copy_notes={**current.copy_notes, voter: message.copy_note},
                has_informed_grant=current.has_informed_grant or not message.is_uninformed,
            )
        self._finish_round(voters, now)

    def _keep_reply(self, message: LeaseGranted | LeaseDenied, voter: str, now: float) -> None:
        if isinstance(message, LeaseDenied):
            if message.why == "older-term":
                self.denied_term = max(self.denied_term, message.term)
        elif message.term == self.term:
            self.granted_at[voter] = now
            before = self.voter_notes.get(voter)
            self.voter_notes[voter] = copy_notes.note_to_keep(before, message.copy_note) or before

    def start_new_voting_round(self) -> None:
        """Start a new round of lease requests, because the quorum or the job note changed."""
        self.open_round = None
        self.next_round_at = float("-inf")

    def release_votes_of_lost_round(self) -> LeaseReleased | None:
        """Return, once, the message that releases the votes of a round that won no majority."""
        failed = self.round_to_release
        self.round_to_release = None
        return LeaseReleased(self.slot, self.term, failed.number) if failed else None

    def release(self, now: float) -> LeaseReleased:
        """Give up the lease; call this only after the replica has stopped."""
        self.until = float("-inf")
        self.open_round = None
        return LeaseReleased(self.slot, self.term, _round_number(now))

    def next_request_time(self) -> float:
        """Return when `next_request` must be called at the latest."""
        if self.open_round is None:
            return max(self.next_round_at, self.not_before)
        return self.open_round.asked_at + RESEND_INTERVAL

    def wait_reason(self, voters: frozenset[str], now: float) -> str:
        """Return why the lease is not held, or "" while it is."""
        if self.valid_lease(now) is not None:
            return ""
        if not voters:
            return "this site has no lease quorum; set one with `edgectl site voters`"
        current = self.open_round
        granted = len(current.granted) if current else 0
        if granted >= quorum_size(len(voters)):
            return "waiting for the lease: new, repaired or rebooted voters need up to a minute"
        text = f"waiting for the lease: {granted} of {quorum_size(len(voters))} grants"
        denied = current.denied.values() if current else ()
        denials = sorted({each.why for each in denied})
        return f"{text} ({', '.join(denials)})" if denials else text

    def _finish_round(self, voters: frozenset[str], now: float) -> None:
        """Take the lease if a majority has granted it; retry later if a majority is impossible."""
        current = self.open_round
        if current is None:
            return
        is_exclusive = current.has_informed_grant or self.valid_lease(now) is not None
        if is_exclusive and len(current.granted & voters) >= quorum_size(len(voters)):
            self.until = max(self.until, current.sent_at + self.lease)
            self._collect_notes(current, voters)
            self.open_round = None
            self.next_round_at = now + self._renewal_after
            self.returned_copy_notes = tuple(filter(None, current.copy_notes.values()))
        elif len(voters - current.denied.keys()) < quorum_size(len(voters)):
            self.open_round = None
            self.failed_round = current
            self.next_round_at = now + self._retry_delay(current, voters) + self.backoff
            if self.valid_lease(now) is None:
                self.round_to_release = current

    def _collect_notes(self, current: _Round, voters: frozenset[str]) -> None:
        """Store in `newest_note` the last started run of a ``strict`` job that the voters know of.

        Each voter returns that information with its vote, in the ``current`` round of requests. A
        run that this device has announced itself counts only once a majority has returned it.
        """
        notes = [note for voter, note in current.notes.items() if voter in voters]
        newest = max(notes, default=NO_JOB_RUN_RECORD)
        is_ours = newest == self.note
        if not is_ours or notes.count(newest) >= quorum_size(len(voters)):
            self.newest_note = newest

    @staticmethod
    def _retry_delay(failed: _Round, voters: frozenset[str]) -> float:
        """Return the seconds until a majority can grant the lease, at most `DENIED_RETRY_DELAY`.

        This lets a takeover start as soon as the old lease ends. A malicious quorum member can only
        change when the next request is sent.
        """
        needed = quorum_size(len(voters)) - len(failed.granted & voters)
        waits = sorted(each.left for each in failed.denied.values() if each.left > 0)
        if len(waits) < needed:
            return DENIED_RETRY_DELAY
        return min(waits[needed - 1] + CLOCK_DRIFT_MARGIN, DENIED_RETRY_DELAY)


def _new_round(now: float) -> _Round:
    return _Round(number=_round_number(now), sent_at=now, asked_at=now)


def _round_number(now: float) -> int:
    """Return a round number that keeps rising across daemon restarts."""
    return int(now * 1000)
