"""Limits a failover decision that could not be saved to the part that is still safe.

A device that cannot write still follows other devices' takeovers, so that it routes to them, and
still renews the leases that it has voted for. It gains no replica and no term, and casts no new
vote. By the time it can write again another device will have acted, and after a power cut it would
not remember.
"""

from collections.abc import Container, Iterable

from msgspec.structs import replace

from edge.names import Slot
from node.failover.models import FailoverOutcome
from node.failover.owners import OwnershipTable, SavedFailoverState
from node.lease.manager import OutgoingLeaseMessage
from node.lease.protocol import LeaseQuery, LeaseReport


def revert_gains(ownership: OwnershipTable, before: OwnershipTable, me: str) -> set[Slot]:
    """Undo the ownership that this device has gained since ``before``; return those replicas."""
    gained = {
        slot
        for slot, owner in ownership.owners.items()
        if owner.device == me and owner != before.owners.get(slot)
    }
    ownership.restore_from(before, gained)
    return gained


def unsaved_votes(saved: SavedFailoverState, current: SavedFailoverState) -> set[Slot]:
    """Return the replicas whose lease votes on this device are not yet on the disk."""
    return {
        Slot(slot)
        for slot, promise in current.promised.items()
        if promise != saved.promised.get(slot)
        or current.notes.get(slot) != saved.notes.get(slot)
        or current.longest > saved.longest
    }


def limit_messages(
    messages: Iterable[OutgoingLeaseMessage], unsaved: Container[str]
) -> list[OutgoingLeaseMessage]:
    """Drop the lease messages about the ``unsaved`` replicas."""
    return [
        (device, message)
        for device, message in messages
        if isinstance(message, LeaseQuery | LeaseReport) or message.slot not in unsaved
    ]


def limit_outcome(
    new: FailoverOutcome,
    old: FailoverOutcome,
    ownership: OwnershipTable,
    unsaved: Container[str],
    me: str,
) -> FailoverOutcome:
    """Return the part of a new outcome that is safe although it could not be saved.

    It omits the takeovers that were undone, and the leases that depend on unsaved votes.
    """
    kept = (slot for slot in new.owned if ownership.owner_device_id(slot) == me)
    owned = {slot: ownership.current_term(slot) for slot in kept}
    reverted = {slot for slot, term in new.owned.items() if owned.get(slot) != term}
    leases = {
        slot: old.leases.get(slot) if slot in unsaved else e for slot, e in new.leases.items()
    }
    return replace(
        new,
        owned=owned,
        claims={s: replace(each, term=owned[s]) for s, each in new.claims.items() if s in owned},
        leases={slot: each for slot, each in leases.items() if each},
        notes={slot: each for slot, each in new.notes.items() if leases.get(slot)},
        messages=tuple(limit_messages(new.messages, unsaved)),
        events=tuple(each for each in new.events if each.subject not in reverted),
    )
