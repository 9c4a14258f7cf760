"""Manages one device's leases: its own vote, and a holder for each ``strict`` slot.

The device's own vote is asked directly, without a message. A slot's promises are
released only after its container has stopped, or when a round fails for a slot that is
not running.
"""

from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from edge.documents import Voters
from edge.names import Slot
from node.lease.lease import (
    Denied,
    Granted,
    Holder,
    Lease,
    LeaseMessage,
    Released,
    Request,
    Voter,
)

Mail = tuple[str, LeaseMessage]


class Want(Struct, frozen=True, kw_only=True):
    """A ``strict`` slot that this device owns: its term and its lease duration."""

    term: int
    lease: float
    patience: float = 0.0


class Leasing(Struct, kw_only=True):
    """Runs the lease protocol for a device; the caller sends the returned messages."""

    me: str
    voter: Voter
    holders: dict[Slot, Holder] = field(default_factory=dict)
    _wanted: Mapping[Slot, Want] = field(default_factory=dict)
    _changed_at: float = float("-inf")
    """When this device learned of a new voter list, or read one at start-up."""

    def take_up(self, document: Voters | None, now: float) -> bool:
        """Adopt a voter list if it is newer; return whether it was."""
        if document is None or document.version <= self.voter.version:
            return False
        self.voter.take_up(document.version, document.voters, now)
        if document.version > 1:
            self._changed_at = now
        for holder in self.holders.values():
            holder.restart()
            if holder.held(now) is None:
                holder.opens_at = self._not_before(holder.lease)
        return True

    def restore(self, leases: Iterable[Lease], lengths: Mapping[Slot, float]) -> None:
        """Restore the leases held before the daemon restarted; they are still valid."""
        for lease in leases:
            length = lengths.get(lease.slot)
            if length is not None:
                holder = Holder(
                    me=self.me, slot=lease.slot, term=lease.term, lease=length
                )
                holder.until = lease.until
                self.holders[lease.slot] = holder

    def receive(self, device: str, message: LeaseMessage, now: float) -> list[Mail]:
        """Handle a peer's message; return the reply, if any."""
        match message:
            case Request():
                return [(device, self.voter.receive(message, device, now))]
            case Released():
                self.voter.release(message, device)
            case Granted() | Denied():
                holder = self.holders.get(Slot(message.slot))
                if holder is not None:
                    holder.receive(message, device, self.voter.voters, now)
        return []

    def step(
        self, wanted: Mapping[Slot, Want], running: frozenset[Slot], now: float
    ) -> list[Mail]:
        """Request the wanted leases, and release the others once they have stopped."""
        self._wanted = wanted
        messages: list[Mail] = []
        for slot in sorted(self.holders.keys() - wanted.keys()):
            if slot not in running:
                messages += self._broadcast(self.holders.pop(slot).release(now))
        return [*messages, *self.renew(now)]

    def renew(self, now: float) -> list[Mail]:
        """Send the requests that are due for the leases wanted at the last step."""
        messages: list[Mail] = []
        for slot, want in sorted(self._wanted.items()):
            messages += self._advance(self._holder(slot, want), now)
        return messages

    def held(self, now: float) -> dict[Slot, Lease]:
        """Return the leases under which replicas may run now."""
        leases = ((slot, each.held(now)) for slot, each in sorted(self.holders.items()))
        return {slot: lease for slot, lease in leases if lease is not None}

    def notes(self, now: float) -> dict[Slot, str]:
        """Return earlier holders' last notes for the held leases, where known.

        The note is "" if there was none. This device's own runs are on its own disk.
        """
        holders = ((slot, self.holders[slot]) for slot in self.held(now))
        return {
            slot: each.foreign for slot, each in holders if each.foreign is not None
        }

    def write(self, slot: Slot, text: str) -> None:
        """Ask a majority of the voters to record what is about to start."""
        if (holder := self.holders.get(slot)) is not None:
            holder.write(text)

    def has_written(self, slot: Slot, text: str) -> bool:
        """Return whether a majority of the voters has recorded the note."""
        holder = self.holders.get(slot)
        return holder is not None and holder.has_written(text)

    def problem(self, slot: Slot, now: float) -> str:
        """Return why a slot has no lease, or "" while it has one."""
        holder = self.holders.get(slot)
        if holder is None:
            return "waiting for the lease"
        return holder.problem(self.voter.voters, now)

    @property
    def is_contested(self) -> bool:
        """Return whether a voter denied a request in the current or last round."""
        rounds = (each.open or each.failed for each in self.holders.values())
        return any(each.denied for each in rounds if each)

    def denial(self, slot: Slot) -> tuple[str, int] | None:
        """Return the holder and term that the voters' denials name for a slot.

        This device is returned only if they name no other: then it forgot a term. An
        abstaining voter is ignored, because it only knows the holder from before its
        reboot.
        """
        holder = self.holders.get(slot)
        current = holder.open or holder.failed if holder else None
        denied = current.denied.values() if current else ()
        candidates = [
            (each.device != self.me, each.term, each.device)
            for each in denied
            if each.device and each.why in {"held", "older-term"}
        ]
        if not candidates:
            return None
        _, term, device = max(candidates)
        return device, term

    def deadline(self, now: float) -> float | None:
        """Return when `step` must be called next."""
        if not self.voter.voters:
            return None
        asking = self.holders.keys() & self._wanted.keys()
        times = [self.holders[slot].deadline() for slot in asking]
        times += [each.kill_at for each in self.held(now).values()]
        return min(times, default=None)

    def _holder(self, slot: Slot, want: Want) -> Holder:
        holder = self.holders.get(slot)
        if holder is None or holder.term != want.term:
            before = holder
            holder = Holder(me=self.me, slot=slot, term=want.term, lease=want.lease)
            holder.opens_at = self._not_before(want.lease)
            if before is not None:
                # A raised term continues the same ownership, so its promises still
                # stand.
                holder.until, holder.newest = before.until, before.newest
                holder.opens_at = before.opens_at
            self.holders[slot] = holder
        holder.lease, holder.patience = want.lease, want.patience
        return holder

    def _not_before(self, lease: float) -> float:
        """Return when a device without a lease may request one."""
        return self._changed_at + max(self.voter.longest, lease)

    def _advance(self, holder: Holder, now: float) -> list[Mail]:
        if not self.voter.voters:
            return []
        messages: list[Mail] = []
        request = holder.ask(self.voter.version, now)
        if request is not None:
            messages = self._send_request(holder, request, now)
        release = holder.give_back()
        return messages + (self._broadcast(release) if release else [])

    def _send_request(self, holder: Holder, request: Request, now: float) -> list[Mail]:
        recipients = holder.whom(self.voter.voters)
        if self.me in self.voter.voters:
            answer = self.voter.receive(request, self.me, now)
            holder.receive(answer, self.me, self.voter.voters, now)
        return [(device, request) for device in recipients]

    def _broadcast(self, message: Released) -> list[Mail]:
        self.voter.release(message, self.me)
        return [(each, message) for each in sorted(self.voter.voters - {self.me})]
