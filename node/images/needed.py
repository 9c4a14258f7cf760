"""Decides which images this device may remove: its own, that nothing needs any more.

- Its own are those this daemon fetched (`node.images.collection`). Whatever anybody
  else brought here, tags or runs is never touched; Podman has the last word on that.
- Needed is what runs, what may have to, the newest revision of what is here, and what
  any container on the device was made from.
- So is a way back: the fallback of a newest revision that has not proved itself in all
  its slots here. Afterwards it is kept for a day, for a rollout fails elsewhere, too.
- What is not needed goes an hour later, one at a time, when nothing else is to do;
  after a minute when the disk is nearly full. The time counts anew after each start.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from msgspec import Struct

from edge.documents import Deployment
from edge.model import Image, PlatformImage, ReplicaPlace
from edge.placement import platforms
from node.containers import container_spec
from node.containers.replica import Replica
from node.device import disk_space
from node.device.disk_space import Room

UNUSED_FOR = 3600.0
"""Seconds after its last need that an image goes: a slot that moves to a neighbour
often comes back within that."""
SPARE_FOR = 24 * 3600.0
"""Seconds after its revision proved itself here that the way back goes."""
HURRIED_FOR = 60.0
"""… either of them when the disk is nearly full: after a start it takes a moment until
neighbours are heard, and with them what may have to run here."""
NEARLY_FULL = disk_space.DISK_RESERVE + disk_space.UNPACKED * disk_space.UNKNOWN_IMAGE
"""Bytes of disk free below which a common image could not be fetched safely."""
TAG_MAX = 128  # characters, by the distribution specification
SHOWN = 12  # characters of a digest, as in all of Podman's lists


class Need(Struct, frozen=True, kw_only=True):
    """Image IDs that must stay, and those that may yet come in useful."""

    needed: frozenset[str] = frozenset()
    spare: frozenset[str] = frozenset()
    disk: int = 0
    """Bytes that an image takes for which there was no room."""


class Held(Struct, frozen=True, kw_only=True):
    """What this device holds and what of it has proved itself."""

    replicas: Collection[Replica] = ()
    """What runs here and what may have to."""
    places: Collection[ReplicaPlace] = ()
    """Slots of this device; a slot may be there twice, with what ran in it before."""
    deployments: Mapping[str, Deployment]
    """The newest of each."""
    revisions: Mapping[tuple[str, int], Deployment]
    """By name and version, those that are on disk."""
    proved: Mapping[str, int]
    """Slot → the version that proved itself in it last."""
    id_of: Callable[[str], str] = str
    """Returns the ID of an image, by what was signed for one."""


class Ripe(Struct, frozen=True, kw_only=True):
    """An image that may go now, "" for none; ``idle`` is for the next call."""

    image: str = ""
    reason: str = ""
    idle: Mapping[str, float]
    """Image ID → since when nothing needs it."""
    wake_at: float | None = None


def of(replicas: Iterable[Replica], architecture: str) -> set[str]:
    """Return the IDs of all images of replicas."""
    return {
        image
        for each in replicas
        for image in container_spec.image_ids(each, architecture)
    }


def need(held: Held, architecture: str, used: Iterable[str] = ()) -> Need:
    """Return what must stay; ``used`` are the images of all containers that are."""
    here = {each.deployment for each in held.places}
    newest = [held.deployments[name] for name in here if name in held.deployments]
    revisions = [
        held.revisions.get((each.deployment, each.version)) for each in held.places
    ]
    needed = {
        *used,
        *of(held.replicas, architecture),
        *map(
            held.id_of,
            _images((*newest, *(each for each in revisions if each)), architecture),
        ),
    }
    spare: set[str] = set()
    for each in newest:
        back = held.revisions.get((each.name, each.fallback))
        if back is not None:
            kept = spare if _is_proved(each, held) else needed
            kept |= set(map(held.id_of, _images((back,), architecture)))
    return Need(needed=frozenset(needed), spare=frozenset(spare - needed))


def awaited(need: Need, used: Collection[str], room: Room) -> frozenset[str]:
    """Return the images of which a part may stay here until the rest comes.

    ``used`` are the images of all containers: those came whole.
    """
    if _is_full(need, room):
        return frozenset()
    return (need.needed | need.spare).difference(used)


def ripe(
    stock: Iterable[str],
    need: Need,
    idle: Mapping[str, float],
    room: Room,
    now: float,
) -> Ripe:
    """Return the image of ours that may go now, the longest idle one first.

    ``idle`` is what the last call returned, ``now`` of a clock that never jumps.
    """
    since = {each: idle.get(each, now) for each in stock if each not in need.needed}
    is_full = _is_full(need, room)
    due = sorted(
        (at + _kept_for(each, need, is_full=is_full), each)
        for each, at in since.items()
    )
    if not due:
        return Ripe(idle=since)
    at, image = due[0]
    if now < at:
        return Ripe(idle=since, wake_at=at)
    minutes = (now - since[image]) / 60
    reason = f"not needed for {minutes:.0f} min"
    if is_full:
        reason += ", and the disk is nearly full"
    return Ripe(image=image, reason=reason, idle=since)


def _is_full(need: Need, room: Room) -> bool:
    return room.disk_free < max(NEARLY_FULL, disk_space.DISK_RESERVE + need.disk)


def _kept_for(image: str, need: Need, *, is_full: bool) -> float:
    if is_full:
        return HURRIED_FOR
    return SPARE_FOR if image in need.spare else UNUSED_FOR


def _is_proved(newest: Deployment, held: Held) -> bool:
    """Return whether the newest revision proved itself in all its slots here."""
    slots = {e.slot for e in held.places if e.deployment == newest.name}
    return all(held.proved.get(slot) == newest.version for slot in slots)


def _images(deployments: Iterable[Deployment], architecture: str) -> Iterator[str]:
    for deployment in deployments:
        for workload in deployment.workloads:
            yield from platforms.wanted(workload, architecture)


def local_name(image: Image, platform: PlatformImage) -> str:
    """Return the name an image gets here: ``registry/web:1.4-2cf24dba5fb0``.

    Podman gives no digest for a name, and a plain tag might belong to another user of
    the store. So the tag combines the signed tag with the start of the digest.
    """
    digest = platform.manifest.partition(":")[2][:SHOWN]
    tag = f"{image.tag[: TAG_MAX - SHOWN - 1]}-{digest}" if image.tag else digest
    return f"{image.reference}:{tag}"
