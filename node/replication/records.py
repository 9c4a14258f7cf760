"""A device's stored role for each unit, and the gossip in which it announces that role."""

from binascii import crc32
from contextlib import suppress
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from edge.names import Counter
from node.replication.lineage import Lineage, Position
from node.replication.models import Snapshot, Unit

NOTICE_KEY_PREFIX = "data:"
"""Followed by `Unit.key`. Releases before 0.3 ignore such gossip entries."""

Role = Literal["primary", "released", "copy", "promoting", "demoting", "diverging"]
"""What a device has of a unit.

- ``primary``: the original, in Podman's volumes. Only then may the replicas run.
- ``released``: the original after the last sync of a move; the target may now promote its copy.
- ``copy``: a copy in the replication folder, complete or not.
- ``promoting``: the copy is becoming the original.
- ``demoting``: the original is becoming a copy or, without a `snapshot`, diverged volumes.
- ``diverging``: the copy is becoming diverged volumes.
"""


class MoveFailure(Struct, frozen=True):
    """A requested move that is not tried again."""

    request: int
    target: str
    problem: str


class UnitRecord(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a device stores about a unit, before it acts on it or announces it."""

    unit: Unit
    role: Role
    lineage: Lineage = Lineage()
    sync: int = 0
    """For a primary: no sync has this number or a higher one yet, unless since this start."""
    snapshot: Snapshot | None = None
    """The data that has been released, or is changing its role."""
    peer: str = ""
    """The other device: a copy's sender, a move's target, or its source until the move succeeds."""
    standbys: tuple[str, ...] = ()
    created: dict[str, str] = {}
    """Volume name → its `volume_identity`, to notice a volume that was deleted and recreated."""
    term: int = 0
    """The replicas' takeover counter when they were last assigned here."""
    may_return: bool = False
    """Whether the target of a move sends the data back if the replicas do not become healthy."""
    return_reason: str = ""
    """For data that is being sent back: why."""
    failure: MoveFailure | None = None
    declined: int = 0
    """For a copy: the number of a final sync that this device has promised never to promote."""
    has_moved: bool = False
    """For a copy: whether it was the original, and the hub still assigns the replicas here."""


class Notice(Struct, frozen=True, array_like=True):
    """A device's gossip about one unit. A gossip entry holds 128 bytes."""

    role: Literal["primary", "released", "copy", "none"]
    """``copy`` means a complete one."""
    generation: Counter = 0
    position: Position = Position()
    parent: Position = Position()
    """For a primary: the snapshot from which its epoch began."""
    peer: int = 0
    """The `device_hash` of a move's target."""
    standbys: Annotated[tuple[int, ...], Meta(max_length=4)] = ()
    declined: Counter = 0
    is_running: bool = False
    is_waiting: bool = False
    """Whether the replicas are assigned to the device, and cannot start without the data."""
    is_prepared: bool = False
    """Whether the device has the replicas' images and secrets."""
    is_settled: bool = False
    """Whether a primary needs no copies other than those on its standbys."""
    has_failed: bool = False
    """Whether a primary has failed to send its data to the device that waits for it."""
    may_return: bool = False
    is_damaged: bool = False
    """Whether something other than a sync has changed the copy's files."""

    @property
    def rank(self) -> tuple[int, int, int]:
        """Return the order in which versions of the data count, the highest first."""
        return self.generation, self.position.epoch, self.position.sync


def device_hash(device: str) -> int:
    """Return a short form of a device ID, for gossip; 0 for none."""
    return crc32(device.encode())


def decode_notice(body: bytes) -> Notice | None:
    """Decode a gossip entry; return None if it is missing or malformed."""
    with suppress(msgspec.MsgspecError, UnicodeError):
        return msgspec.msgpack.decode(body, type=Notice)
    return None
