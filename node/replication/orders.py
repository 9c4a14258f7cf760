"""The work that the rules order for a unit, and its results. A unit has one order at a time.

All orders can be repeated after a failure or a power cut.
"""

from typing import Protocol

from msgspec import Struct

from node.replication.models import Snapshot, SyncMode, Unit


class SyncOffer(Struct, frozen=True, kw_only=True):
    """What a sender says when it connects; the receiver then accepts or refuses the sync."""

    snapshot: Snapshot
    mode: SyncMode
    return_reason: str = ""
    """Why the data is sent back to the device that it came from, or ""."""


class SendOrder(Struct, frozen=True, kw_only=True):
    """Sync to a neighbour. The offer's volumes are filled in from Podman."""

    peer: str
    offer: SyncOffer
    created: dict[str, str]
    """As in `UnitRecord`. If it is out of date, nothing is sent."""
    verify: bool = False
    """Whether the neighbour must read its whole copy, so that any damage is repaired."""


class ReceiveOrder(Struct, frozen=True):
    """Receive an accepted sync; ``connection`` is the driver's own handle for it."""

    offer: SyncOffer
    connection: object


class InspectOrder(Struct, frozen=True):
    """Finish an interrupted sync, and find out what the copy contains."""


class PromoteOrder(Struct, frozen=True):
    """Turn the copy into volumes. Volumes with the same names are kept as diverged."""

    snapshot: Snapshot


class DemoteOrder(Struct, frozen=True):
    """Turn the volumes into a copy of ``snapshot``, or with None into diverged volumes."""

    snapshot: Snapshot | None


class DiscardOrder(Struct, frozen=True):
    """Delete the volumes of ``snapshot`` and the copy, after a move has succeeded."""

    snapshot: Snapshot


class DivergeOrder(Struct, frozen=True):
    """Turn the copy into diverged volumes."""

    snapshot: Snapshot


class DeleteOrder(Struct, frozen=True):
    """Delete the copy, if there is one."""


RoleOrder = PromoteOrder | DemoteOrder | DiscardOrder | DivergeOrder
Order = SendOrder | ReceiveOrder | InspectOrder | RoleOrder | DeleteOrder


class OrderResult(Struct, frozen=True, kw_only=True):
    """The end of an order."""

    problem: str = ""
    is_remote: bool = False
    """Whether the problem is the neighbour's or the network's."""
    is_refused: bool = False
    """Whether the neighbour will not take the data until something about it changes."""
    snapshot: Snapshot | None = None
    """After a `SendOrder`: what was sent. After a `ReceiveOrder` or `InspectOrder`: the copy."""
    taken_at: float | None = None
    """When that state was current, in seconds since boot; None if unknown or unchanged."""
    created: dict[str, str] | None = None
    """The volumes' identities, if a `SendOrder` found other ones."""
    notes: tuple[str, ...] = ()
    """What the user should know, such as the names of diverged volumes."""


class Driver(Protocol):
    """Performs orders: with Podman and the replication process, or in the simulator."""

    def start(self, unit: Unit, order: Order) -> None:
        """Begin an order, and call `DataCoordinator.finish` later, also if it is cancelled."""

    def cancel(self, unit: Unit) -> None:
        """End a unit's sync early."""
