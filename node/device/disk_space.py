"""Decides whether this device has room for an image, before anything is fetched.

A pull that fills the disk breaks more than itself: Podman's database, the logs, our own
state. So some is always left free. The size of an image is unknown until its registry
was asked; then a common size is assumed.
"""

from msgspec import Struct

from edge.model import MIB, Image, Workload

DISK_RESERVE = 64 * MIB
"""Bytes always left: Podman's database and every container's log still fit."""
UNKNOWN_IMAGE = 64 * MIB
"""Bytes assumed for an image of unknown size."""
UNPACKED = 3
"""Times its compressed size an image takes: the layers fetched, then unpacked."""
MEMORY_RESERVE = 32 * MIB
"""Bytes of memory that unpacking layers needs beside what runs."""


class Room(Struct, frozen=True, kw_only=True):
    """What this device has left, in bytes."""

    disk_free: int
    memory_total: int
    memory_available: int
    disk_total: int = 0


def problem(
    room: Room,
    workload: Workload,
    needed: int = UNKNOWN_IMAGE,
    image: Image | None = None,
) -> str:
    """Return why ``workload`` must not be fetched now, "" if it may.

    ``needed`` is what its image takes, or ``image`` of several. A memory limit may
    exceed what is free at this moment (the old revision still runs, and gives its own
    back), never what the device has.
    """
    image = image or workload.image
    if short := shortage(room, image, needed):
        return short
    if workload.resources.memory > room.memory_total:
        return (
            f"cannot run {workload.name}: it may use "
            f"{_mib(workload.resources.memory)} of memory and this device has "
            f"{_mib(room.memory_total)}; lower resources.memory"
        )
    if room.memory_available < MEMORY_RESERVE:
        return (
            f"cannot fetch {image.reference}: {_mib(room.memory_available)} "
            f"of memory are free and {_mib(MEMORY_RESERVE)} are needed to unpack it"
        )
    return ""


def shortage(room: Room, image: Image, needed: int) -> str:
    """Return why there is no room for an image that takes ``needed`` bytes, or ""."""
    if room.disk_free >= DISK_RESERVE + needed:
        return ""
    return (
        f"cannot fetch {image.reference}: it takes {_mib(needed)} of disk until it is "
        f"unpacked, {_mib(room.disk_free)} are free and {_mib(DISK_RESERVE)} stay "
        "free; remove images that are not used, or use a larger disk"
    )


def fullness(free: int, total: int) -> str:
    """Return what it means that a device's disk is full, "" while there is room.

    A device that does not know its disk has a ``total`` of 0.
    """
    if not total or free >= DISK_RESERVE:
        return ""
    return f"its disk is full, {_mib(free)} are free: it fetches no image"


def _mib(size: int) -> str:
    return f"{size / MIB:.0f} MiB"
