"""The orders (work that the state machine starts for a unit, one at a time) and their results.

All orders can be repeated after a failure or a power cut.
"""

from typing import Annotated, Protocol

from msgspec import Meta, Struct

from node.replication.model.lineage import Position, Takeover
from node.replication.model.models import Snapshot, SyncMode, Unit
from node.replication.model.problem_codes import ProblemCode
from node.replication.model.records import Cause, Regrouping, Replacement


class SyncOffer(Struct, frozen=True, kw_only=True):
    """The message with which a sender opens a sync; the receiver then accepts or refuses it."""

    snapshot: Snapshot
    mode: SyncMode
    return_reason: str = ""
    """Why the data is sent back to the device that it came from, or ""."""
    needs_point: bool = False
    """Whether the data is unverified, so that the receiver must keep its state before the boot."""
    freezes_points: bool = False
    """Whether there is time to prepare the receiver's restore points for its promotion."""
    follows_volumes: bool = False
    """Whether the sender keeps one history across edits of the manifest; 0.3.0 does not."""
    takeovers: Annotated[tuple[Takeover, ...], Meta(max_length=32)] = ()
    is_exact: bool = False
    """Whether to fail rather than omit anything, because a move then deletes the original."""


class LocalSync(Struct, frozen=True, kw_only=True):
    """The options of a sync to the device's own copy (`node.replication.rules.local_copy`)."""

    takes_points: bool
    is_for_backup: bool
    copy_age: float | None
    exclude: tuple[str, ...] = ()
    """`Backup.exclude`. The local copy leaves out what the backups do not need."""


class SendOrder(Struct, frozen=True, kw_only=True):
    """Sync to a neighbour. The offer's volumes are filled in from Podman."""

    peer: str
    offer: SyncOffer
    created: dict[str, str]
    """`UnitRecord.created`. If the volumes no longer match it, nothing is sent."""
    verify: bool = False
    """Whether the neighbour must read its whole copy, so that any damage is repaired."""
    is_for_point: bool = False
    """Whether an update waits to make this sync a restore point, so quick hashes are confirmed."""
    marker: str = ""
    """The marker file in which the sync is recorded before the neighbour commits it."""
    local: LocalSync | None = None
    """Set if ``peer`` is this device."""


class ReceiveOrder(Struct, frozen=True):
    """Receive an accepted sync; ``connection`` is the driver's own handle for it."""

    offer: SyncOffer
    connection: object
    copy_age: float | None = None
    """Seconds since the present copy was current, for a restore point."""


class CheckOrder(Struct, frozen=True, kw_only=True):
    """Read the original's marker ``previous``, and create or update ``marker``."""

    previous: str
    marker: str
    is_boot: bool


class DiskCheck(Struct, frozen=True, kw_only=True):
    """The result of a `CheckOrder`."""

    order: CheckOrder
    sent: Position | None
    """The last sync that the volumes contain; None if the marker is missing."""
    base: Position | None
    """What the new marker contains; None if it cannot be created."""
    emptied: tuple[str, ...] = ()
    """After a boot: the volumes that had files, and have none now."""


class CompareOrder(Struct, frozen=True):
    """Check whether a former primary's stopped volumes are unchanged since the sync ``snapshot``.

    The `OrderResult` has a snapshot only if they are.
    """

    snapshot: Snapshot
    marker: str


class InspectOrder(Struct, frozen=True):
    """Finish an interrupted sync, and find out what the copy contains."""

    regrouping: Regrouping | None = None
    """A move of the copy from another unit's folder, to perform first."""


class GatherOrder(Struct, frozen=True):
    """Move the volumes that an operator chose with ``promote --from`` to the staging folder.

    The device's own copy is first deleted, or kept as diverged volumes.
    """

    replacement: Replacement
    cause: Cause


class PromoteOrder(Struct, frozen=True):
    """Turn the copy into volumes. Volumes with the same names are kept as diverged."""

    snapshot: Snapshot
    cause: Cause
    is_staged: bool = False


class DemoteOrder(Struct, frozen=True):
    """Turn the volumes into a copy of ``snapshot``, or with None into diverged volumes."""

    snapshot: Snapshot | None
    cause: Cause


class DiscardOrder(Struct, frozen=True):
    """Delete the volumes of ``snapshot`` and the copy, after a move has succeeded."""

    snapshot: Snapshot


class DivergeOrder(Struct, frozen=True):
    """Turn the copy into diverged volumes."""

    snapshot: Snapshot
    cause: Cause


class DeleteOrder(Struct, frozen=True):
    """Delete the copy, if there is one."""

    with_points: bool = False


RoleOrder = GatherOrder | PromoteOrder | DemoteOrder | DiscardOrder | DivergeOrder
LocalOrder = CheckOrder | CompareOrder | InspectOrder | RoleOrder | DeleteOrder
Order = SendOrder | ReceiveOrder | LocalOrder


class OrderResult(Struct, frozen=True, kw_only=True):
    """The result of an order, which is a piece of work on the data, such as a sync."""

    problem: str = ""
    code: ProblemCode = ""
    is_remote: bool = False
    """Whether the problem is the neighbour's or the network's."""
    unsynced_for: float = 0.0
    """For a `CompareOrder`: the seconds for which the volumes were written after the last sync."""
    has_pause_failed: bool = False
    """Whether pausing the containers gave no snapshot, or was skipped as it would take too long."""
    is_refused: bool = False
    """Whether the neighbour will not take the data until something about it changes."""
    snapshot: Snapshot | None = None
    """After a `SendOrder`: what was sent. After a `ReceiveOrder` or `InspectOrder`: the copy."""
    taken_at: float | None = None
    """When `snapshot` was current, in seconds since boot; None if unknown or unchanged."""
    created: dict[str, str] | None = None
    """The volumes' current identities, if they differ from `SendOrder.created`."""
    check: DiskCheck | None = None
    notes: tuple[str, ...] = ()
    """Messages for the user, such as the names of diverged volumes."""


class Driver(Protocol):
    """Performs orders: with Podman and the replication process, or in the simulator."""

    def start(self, unit: Unit, order: Order) -> None:
        """Begin an order, and call `DataCoordinator.finish` later, also if it is cancelled."""

    def cancel(self, unit: Unit) -> None:
        """End a unit's sync early."""
