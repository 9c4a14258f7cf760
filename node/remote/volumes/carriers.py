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
from node.containers.stored_volumes import Inventory
from node.containers.volume_store import EMPTY_IMAGE, VolumeStore
from node.remote import call as calls
from node.remote.call import Place

LABEL = "tutti.carrier"
WAITING = "/.tutti-cp"
"""A folder of a carrier's own, which goes with it."""


class Carrier(msgspec.Struct, frozen=True, kw_only=True):
    """What it is made of."""

    name: str
    image: str = EMPTY_IMAGE
    """By default one without a file: that of a deleted deployment may be gone."""
    user: str = ""
    """Who owns what is copied in."""
    folder: str = "/volume"
    """Where it has the volume."""


def store(place: Place) -> VolumeStore:
    """Return the volumes of this device."""
    return VolumeStore(PodmanApi(place.podman))


async def inventory(place: Place) -> Inventory:
    """Return the volumes that Podman has now."""
    return await podman_api.call(store(place).inventory)


async def name(place: Place, volume: OfVolume) -> str:
    """Return what Podman calls a volume."""
    return (await inventory(place)).data_name(volume.deployment, volume.volume)


async def ask(place: Place, request: Call, *, missing_is_fine: bool = False) -> Reply:
    """Return what Podman answers."""
    api = PodmanApi(place.podman)
    return await podman_api.call(api.call, request, missing_is_fine=missing_is_fine)


@asynccontextmanager
async def carrying(place: Place, volume: OfVolume) -> AsyncIterator[Carrier]:
    """Have a carrier of a volume while a block lasts."""
    await sweep(place)
    made = await _fitting(place, volume)
    mount = {"Name": await name(place, volume), "Dest": made.folder}
    spec = {
        "name": made.name,
        "image": made.image,
        "user": made.user,
        "command": ["never"],
        "labels": {LABEL: place.host.fleet},
        "netns": {"nsmode": "none"},
        "image_volume_mode": "ignore",
        "volumes": [mount, {"Dest": WAITING}],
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
    request = Call("GET", f"/volumes/{await name(place, volume)}/json")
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
    await podman_api.call(store(place).import_empty_image)
    return Carrier(name=called, user=f"{owner.st_uid}:{owner.st_gid}")


async def _has(place: Place, image: str) -> bool:
    request = Call("GET", f"/images/{image}/exists")
    return (await ask(place, request, missing_is_fine=True)).status != NOT_FOUND


async def _remove(place: Place, carrier: str) -> None:
    """Remove a carrier and its `WAITING` volume.

    Podman's option to remove anonymous volumes would take an adopted one as well.
    """
    path, mounts = f"/containers/{carrier}", []
    with suppress(EdgeError):  # one that a power cut damaged is removed anyway
        mounts = (await ask(place, Call("GET", f"{path}/json"))).json()["Mounts"]
    with suppress(EdgeError):  # the next sweep tries again
        await ask(place, Call("DELETE", path, {"force": "true"}))
        for each in mounts:
            if each["Destination"] == WAITING:
                await ask(place, Call("DELETE", f"/volumes/{each['Name']}"))
