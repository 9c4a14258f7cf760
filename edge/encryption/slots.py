"""Key slots: the disk key, wrapped once for each unlocker.

A slot has a random wrapping key, which the device forgets. Only the unlocker can get it from
``box``, and ``wrapped`` never leaves the disk, so no unlocker learns the disk key.
"""

from collections.abc import Iterable
from typing import Literal

import msgspec
from msgspec import Struct

from edge import sealing
from edge.errors import TrustError
from edge.util import decoding

SLOT_FILE_MAX_BYTES = 256 * 1024  # a slot takes about 700 bytes
BOX_PREFIX = b"tutti key slot 1\n"
"""Begins the plaintext of a box. No other sealed data does, so unlockers reveal nothing else."""

UnlockerKind = Literal["neighbour", "hub", "operator"]


class Unlocker(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A neighbour, hub or operator that has a slot."""

    kind: UnlockerKind
    name: str
    key: str
    """The X25519 public key that the slot is sealed to."""
    device: str = ""
    """A neighbour's device ID."""
    address: str = ""
    """The last address, if it identifies the site. The hub requires it; an operator sees it."""


class KeySlot(Struct, frozen=True, kw_only=True):
    """The disk key, wrapped for one unlocker."""

    unlocker: Unlocker
    box: bytes
    """A `BoxContent`, sealed to the unlocker."""
    wrapped: bytes
    """The disk key, encrypted with the wrapping key."""


class BoxContent(Struct, frozen=True, kw_only=True):
    """What an unlocker finds in a box. A thief cannot change it and keep the wrapping key."""

    device: str
    kind: UnlockerKind
    address: str
    wrapping_key: bytes


class SlotFile(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The content of ``unlock.json``."""

    slots: tuple[KeySlot, ...] = ()
    address: str = ""
    """The address from which the hub last saw the device while it was unlocked."""
    hub_problem: str = ""
    """Why there is no slot for the hub (`edge.encryption.reasons.Reason`)."""

    def of_kind(self, kind: UnlockerKind) -> tuple[KeySlot, ...]:
        return tuple(each for each in self.slots if each.unlocker.kind == kind)


def create_slot(disk_key: bytes, device: str, unlocker: Unlocker) -> KeySlot:
    """Wrap the disk key of ``device`` for an unlocker; raise `TrustError` if its key is weak."""
    content = BoxContent(
        device=device, kind=unlocker.kind, address=unlocker.address, wrapping_key=sealing.new_key()
    )
    return KeySlot(
        unlocker=unlocker,
        box=sealing.seal(unlocker.key, BOX_PREFIX + msgspec.json.encode(content)),
        wrapped=sealing.lock(content.wrapping_key, disk_key),
    )


def update_slots(
    stored: SlotFile, unlockers: Iterable[Unlocker], disk_key: bytes, device: str
) -> SlotFile:
    """Return a slot file with one slot for each of ``unlockers``; existing slots are reused."""
    existing = {each.unlocker: each for each in stored.slots}
    slots = (existing.get(each) or create_slot(disk_key, device, each) for each in unlockers)
    return msgspec.structs.replace(stored, slots=tuple(slots))


def open_box(box: bytes, key: sealing.Opener) -> BoxContent:
    """Open a slot's box; raise `TrustError` if it is for another key, or is not a slot's."""
    try:
        plain = key.open(box)
    except TrustError:
        plain = b""  # the same error for both, so that a caller learns nothing about other data
    is_slot = plain.startswith(BOX_PREFIX)
    content = decoding.try_decode(plain.removeprefix(BOX_PREFIX), BoxContent) if is_slot else None
    if content is None:
        raise TrustError("not-sealed-to-us", "cannot open the key slot: it is for another key")
    return content


def recover_disk_key(slot: KeySlot, key: sealing.Opener) -> bytes:
    """Return the disk key to an unlocker that has the disk itself; raise `TrustError`."""
    return sealing.unlock(open_box(slot.box, key).wrapping_key, slot.wrapped)
