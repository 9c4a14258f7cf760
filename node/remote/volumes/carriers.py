"""A container that is never started, and has a volume for as long as a copy takes.

Podman's API reaches files only through a container. The rest of the daemon does not see
a carrier, and so never waits for one.
"""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import msgspec

from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import OfVolume
from node.containers import container_spec, podman_api
from node.containers.podman_api import NOT_FOUND, UNLISTED, Call, PodmanApi, Reply
from node.remote import call as calls
from node.remote.call import Place

LABEL = "tutti.carrier"
EMPTY = "localhost/tutti-empty:1"
"""An image without a file: that of a deleted deployment may be gone."""
WAITING = "/.tutti-cp"
"""A folder of a carrier's own, which goes with it."""


class Carrier(msgspec.Struct, frozen=True, kw_only=True):
    """What it is made of."""

    name: str
    image: str = EMPTY
    user: str = ""
    """Who owns what is copied in."""
    folder: str = "/volume"
    """Where it has the volume."""


def name(volume: OfVolume) -> str:
    """Return what Podman calls a volume."""
    return container_spec.volume_name(volume.deployment, volume.volume)


async def ask(place: Place, request: Call, *, missing_is_fine: bool = False) -> Reply:
    """Return what Podman answers."""
    api = PodmanApi(place.podman)
    return await podman_api.call(api.call, request, missing_is_fine=missing_is_fine)


@asynccontextmanager
async def carrying(place: Place, volume: OfVolume) -> AsyncIterator[Carrier]:
    """Have a carrier of a volume while a block lasts."""
    await sweep(place)
    made = await _fitting(place, volume)
    spec = {
        "name": made.name,
        "image": made.image,
        "user": made.user,
        "command": ["never"],
        "labels": {LABEL: place.host.fleet},
        "netns": {"nsmode": "none"},
        "image_volume_mode": "ignore",
        "volumes": [{"Name": name(volume), "Dest": made.folder}, {"Dest": WAITING}],
    }
    place.carriers.add(made.name)
    try:
        await ask(place, Call("POST", "/containers/create", body=spec))
        yield made
    finally:
        place.carriers.discard(made.name)
        await _remove(place, made.name)


async def sweep(place: Place) -> None:
    """Remove the carriers that a power cut left behind."""
    if place.carriers:  # Podman would list one only when its copy is over
        return
    ours = msgspec.json.encode({"label": [f"{LABEL}={place.host.fleet}"]}).decode()
    request = Call("GET", "/containers/json", {"all": "true", "filters": ours})
    for each in (await ask(place, request)).json() or ():
        if place.carriers.isdisjoint(each["Names"]):
            await _remove(place, each["Id"])


async def folder(place: Place, volume: OfVolume) -> Path | None:
    """Return where the device keeps a volume, None where it has none."""
    request = Call("GET", f"/volumes/{name(volume)}/json")
    found = await ask(place, request, missing_is_fine=True)
    return None if found.status == NOT_FOUND else Path(found.json()["Mountpoint"])


async def _fitting(place: Place, volume: OfVolume) -> Carrier:
    """Return a carrier whose user is the one that will work with the files.

    That is who owns the volume's folder. Before a first start nobody does: then the
    carrier is like the workload, and the volume begins with the files of its image.
    """
    called = f"{container_spec.PREFIX}-carrier-{os.urandom(6).hex()}{UNLISTED}"
    kept = await folder(place, volume)
    owner = kept.stat() if kept else None
    for each in () if owner and owner.st_uid else calls.users(place, volume):
        image = container_spec.image_id(each, place.host.architecture)
        if await _has(place, image := image.removeprefix("sha256:")):
            work = each.workload
            at = next(e.target for e in work.volumes if e.source == volume.volume)
            return Carrier(name=called, image=image, user=work.user, folder=at)
    if owner is None:
        raise ConfigError(f"cannot find {volume.title}; see `edgectl volumes`")
    if not await _has(place, EMPTY):
        nothing = container_spec.END_OF_ARCHIVE
        await ask(place, Call("POST", "/images/import", {"reference": EMPTY}, nothing))
    return Carrier(name=called, user=f"{owner.st_uid}:{owner.st_gid}")


async def _has(place: Place, image: str) -> bool:
    request = Call("GET", f"/images/{image}/exists")
    return (await ask(place, request, missing_is_fine=True)).status != NOT_FOUND


async def _remove(place: Place, carrier: str) -> None:
    query = {"force": "true", "volumes": "true"}  # those without a name
    with suppress(EdgeError):  # the next sweep tries again
        await ask(place, Call("DELETE", f"/containers/{carrier}", query))
