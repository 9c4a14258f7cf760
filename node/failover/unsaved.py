"""Limits what a device does after it has failed to save its failover state to the disk.

The device still follows other devices' takeovers, so that it routes traffic to the new owners. It
still renews the lease votes that are already saved. But it takes over no replica, raises no term
and casts no new vote, because it would not remember these after a power cut.
"""

from collections.abc import Container, Iterable

from msgspec.structs import replace

from edge.names import Slot
from node.failover.models import FailoverOutcome
from node.failover.owners import OwnershipTable, SavedFailoverState
from node.lease.manager import OutgoingLeaseMessage
from node.lease.protocol import LeaseQuery, LeaseReport


def revert_gains(ownership: OwnershipTable, before: OwnershipTable, me: str) -> set[Slot]:
    """Undo this device's takeovers and term increases since ``before``; return their replicas."""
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
    """Return the lease messages, except those about replicas whose state is not on the disk."""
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
    """Return the part of the ``new`` failover outcome that is safe when saving has failed.

    Takeovers that `revert_gains` has undone are left out. The replicas in ``unsaved``, whose state
    is not on the disk, keep their leases from the ``old`` outcome and send no messages.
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
