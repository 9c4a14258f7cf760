"""This device's record of which device owns each replica; it survives power cuts.

The owner with the highest term (takeover counter) wins, whether the term comes from the hub's
failover plan or assignments, a neighbour's claim, or this device's own takeover. Owners, and this
device's votes for leases, are on disk before they are acted on.
"""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec import Struct, field

from edge.names import Counter, Seconds, Short, Slot, SlotName, Text
from edge.trust.versions import VERSION_JUMP_MAX

OWNERSHIP_CONFLICT_WINDOW = 10.0
"""Seconds without a new round, after which a dispute over a replica's owner counts as over."""


class ReplicaOwner(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True,
    forbid_unknown_fields=True,
):  # fmt: skip
    """The device that owns a replica; ``original`` is the device it was taken from, or ""."""

    device: Short
    term: Counter
    original: Short = ""


class SavedFailoverState(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True,
    forbid_unknown_fields=True,
):  # fmt: skip
    """The failover state that is stored on disk."""

    owners: dict[Slot, ReplicaOwner] = {}
    promised: dict[SlotName, tuple[Counter, Short]] = {}
    """Replica ID → (highest takeover counter, device) that this device granted a lease for."""
    notes: dict[SlotName, tuple[Counter, Counter, Text]] = {}
    """Replica → the latest job run that this device recorded as a lease quorum member."""
    longest: Seconds = 0.0
    """The longest lease that may be in force, in seconds."""


class OwnershipTable(Struct):
    """Which device owns each replica; ``since`` is when this device got each of its own."""

    owners: dict[Slot, ReplicaOwner] = field(default_factory=dict)
    since: dict[Slot, float] = field(default_factory=dict)
    rivals: dict[Slot, set[str]] = field(default_factory=dict)
    """Replica ID → the other devices that took it over at the same time as this device."""
    raised: dict[Slot, tuple[int, float]] = field(default_factory=dict)
    """Replica ID → (count, last time) of this device's rounds in an ownership dispute."""
    awaited: dict[Slot, tuple[int, float]] = field(default_factory=dict)
    """Replica ID → (local revision, deadline) of a wait for the hub to confirm a peer's claim."""

    versions: dict[Slot, int] = field(default_factory=dict)
    """Replica ID → the revision that its owner last announced, even if that owner is gone."""

    ended: dict[Slot, int] = field(default_factory=dict)
    """Job replica ID → the last finished run that its owner announced; outlasts that owner."""

    confirmed: dict[Slot, int] = field(default_factory=dict)
    """``strict`` replica ID → its term before this device began to ask for a higher one.

    The entry exists until this device gets the lease, or gives the replica up.
    """

    def copy(self) -> OwnershipTable:
        """Return a copy of the ownership table, to revert to if saving fails."""
        return OwnershipTable(
            owners={**self.owners},
            since={**self.since},
            rivals={slot: {*devices} for slot, devices in self.rivals.items()},
            raised={**self.raised},
            awaited={**self.awaited},
            versions={**self.versions},
            ended={**self.ended},
            confirmed={**self.confirmed},
        )

    def restore_from(self, before: OwnershipTable, slots: Iterable[Slot]) -> None:
        """Reset these replicas' owners and terms to those in ``before``, an earlier table."""
        for slot in slots:
            self._reset_conflict(slot)
            del self.owners[slot]
            if slot in before.owners:
                self.owners[slot] = before.owners[slot]
            if slot in before.since:
                self.since[slot] = before.since[slot]
            if slot in before.confirmed:
                self.confirmed[slot] = before.confirmed[slot]

    def last_revisions(self, slots: Iterable[Slot], planned: Mapping[Slot, int]) -> dict[Slot, int]:
        """Return the revision that each replica last ran, from gossip or else the failover plan."""
        revisions = {slot: self.versions.get(slot) or planned.get(slot, 0) for slot in slots}
        return {slot: version for slot, version in revisions.items() if version}

    def finished_runs(self, slots: Iterable[Slot]) -> dict[Slot, int]:
        """Return the last finished run of each of these jobs that has one."""
        return {slot: self.ended[slot] for slot in slots if slot in self.ended}

    def current_term(self, slot: Slot) -> int:
        """Return a replica's highest known takeover counter, or 0 if it never had an owner."""
        owner = self.owners.get(slot)
        return owner.term if owner else 0

    def owner_device_id(self, slot: Slot) -> str:
        """Return the id of the device that owns a replica, or "" if none does."""
        owner = self.owners.get(slot)
        return owner.device if owner else ""

    def owner_device_ids(self) -> dict[Slot, str]:
        """Return `owner_device_id` for every recorded replica."""
        return {slot: owner.device for slot, owner in self.owners.items()}

    def update_owner(self, slot: Slot, device: str, term: int) -> bool:
        """Record a replica's new owner if its takeover counter is higher; else return False."""
        if term <= self.current_term(slot) or not self.is_plausible_term(slot, term):
            return False
        before = self.owners.get(slot)
        original = before.original if before and before.device == device else ""
        self.owners[slot] = ReplicaOwner(device=device, term=term, original=original)
        self._reset_conflict(slot)
        return True

    def correct_owner(self, slot: Slot, device: str) -> None:
        """Replace an outdated owner with one in a lower or equal term; the term never decreases."""
        self.owners[slot] = ReplicaOwner(device=device, term=self.current_term(slot))
        self._reset_conflict(slot)

    def follow_lease(self, slot: Slot, device: str, term: int) -> None:
        """Record the holder of a ``strict`` replica's lease as its owner, even in a lower term.

        The recorded term may be from a takeover that never got the lease. If it stayed on record,
        this device would ignore the next real takeover, whose term would not be higher.
        """
        self.owners[slot] = ReplicaOwner(device=device, term=term)
        self._reset_conflict(slot)

    def is_plausible_term(self, slot: Slot, term: int) -> bool:
        """Return whether a claimed takeover counter (term) is plausible.

        A takeover adds only one. Without this check, one false claim could exhaust the counter.
        """
        return term - self.current_term(slot) <= VERSION_JUMP_MAX

    def take_over(self, slot: Slot, me: str, now: float) -> int:
        """Make this device a replica's owner; return the incremented takeover counter."""
        before = self.owners.get(slot)
        original = (before.original or before.device) if before else ""
        term = self.current_term(slot) + 1
        original = "" if original == me else original
        self.owners[slot] = ReplicaOwner(device=me, term=term, original=original)
        self._reset_conflict(slot)
        self.since[slot] = now
        self.confirmed[slot] = term - 1
        return term

    def outbid_denial(self, slot: Slot, denied_term: int) -> None:
        """Raise a local replica's term above the term for which a voter denied it the lease."""
        self.confirmed.setdefault(slot, self.current_term(slot))
        self.raise_term(slot, denied_term + 1)

    def confirmed_term(self, slot: Slot) -> int:
        """Return a replica's term, ignoring increases for which this device never got a lease."""
        return self.confirmed.get(slot, self.current_term(slot))

    def release(self, slot: Slot) -> None:
        """Record that a local replica has no owner any more.

        If this device raised the term but never got the lease, the term is lowered again. Otherwise
        this device would ignore the real lease holder's claim, which has a lower term.
        """
        self.owners[slot] = ReplicaOwner(device="", term=self.confirmed_term(slot))
        self.confirmed.pop(slot, None)

    def _reset_conflict(self, slot: Slot) -> None:
        self.since.pop(slot, None)
        self.rivals.pop(slot, None)
        self.raised.pop(slot, None)
        self.awaited.pop(slot, None)
        self.confirmed.pop(slot, None)

    def record_conflict_round(self, slot: Slot, now: float) -> None:
        """Record that this device raised a replica's takeover counter to win a conflict."""
        self.raised[slot] = (self.conflict_round_count(slot, now) + 1, now)

    def conflict_round_count(self, slot: Slot, now: float) -> int:
        """Return how many times in a row this device raised a replica's takeover counter."""
        count, last = self.raised.get(slot, (0, now))
        return count if now - last <= OWNERSHIP_CONFLICT_WINDOW else 0

    def raise_term(self, slot: Slot, term: int) -> None:
        """Set a higher takeover counter (term) for a replica that this device owns."""
        self.owners[slot] = msgspec.structs.replace(self.owners[slot], term=term)

    def prune_removed_replicas(self, slots: Iterable[Slot]) -> None:
        """Forget the owners of all replicas but these."""
        for slot in self.owners.keys() - set(slots):
            del self.owners[slot]
            self.versions.pop(slot, None)
            self.ended.pop(slot, None)
            self._reset_conflict(slot)
