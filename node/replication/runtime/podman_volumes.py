"""Finds a unit's volumes in Podman, and creates and removes them when the data changes its role."""

import asyncio
import fcntl
import os
import struct
from collections.abc import Callable, Collection
from contextlib import suppress
from itertools import count
from pathlib import Path

import msgspec
from msgspec import Struct

from edge.errors import EdgeError, RuntimeFailure
from edge.placement import data_moves
from node.containers import container_spec, podman_api, set_aside
from node.containers.podman_api import PodmanApi, PodmanRequest, run_in_thread
from node.containers.set_aside import SetAside
from node.containers.stored_volumes import (
    SEED_LABEL,
    SEED_MARKER_SUFFIX,
    ImageVolume,
    StoredVolume,
    VolumeListing,
)
from node.containers.volume_store import VolumeStore
from node.replication.engine.jobs import STORE_FOLDER
from node.replication.model.models import Unit, VolumeSpec

RETRY_DELAY = 5.0
LONG_BYTES = struct.calcsize("l")
FS_IOC_GETVERSION = 0x80007601 | LONG_BYTES << 16
"""Reads an inode's generation, which differs when a file system reuses the inode's number."""


class LocalVolume(Struct, frozen=True):
    """A volume that exists in Podman."""

    spec: VolumeSpec
    podman_name: str
    folder: str
    created: str


def volume_identity(volume: LocalVolume) -> str:
    """Return a value that changes if a volume, or only its folder, is deleted and recreated.

    Raises `RuntimeFailure` if the folder is missing, as when its disk is not mounted.
    """
    try:
        descriptor = os.open(volume.folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except FileNotFoundError as error:
        raise RuntimeFailure(f"the folder of volume {volume.spec.name} is missing") from error
    try:
        generation = b""
        with suppress(OSError):  # not every file system has generations
            generation = fcntl.ioctl(descriptor, FS_IOC_GETVERSION, bytes(LONG_BYTES))
        return f"{volume.created} {os.fstat(descriptor).st_ino} {generation.hex()}"
    finally:
        os.close(descriptor)


def unit_volumes(
    listing: VolumeListing, unit: Unit, mounted: Collection[str] = ()
) -> dict[str, LocalVolume]:
    """Return a unit's existing volumes by name; ``mounted`` are those that its containers have."""
    specs: dict[str, VolumeSpec] = {}
    for slot in unit.slots:
        # For each path, the mounted volume counts, or else the one that a new container would get.
        ordered = sorted(listing.volumes_of_replica(slot), key=lambda each: each.data in mounted)
        for each in {each.path: each for each in ordered}.values():
            specs[each.name] = VolumeSpec(
                name=each.name, slot=slot, path=each.path, revision=each.revision
            )
    for name in unit.all_volumes:
        volume = listing.podman.get(listing.podman_volume_name(unit.deployment, name))
        if volume and volume.name + SEED_MARKER_SUFFIX not in listing.podman:
            specs[name] = VolumeSpec(name=name, seed=(volume.labels or {}).get(SEED_LABEL, ""))
    stored = {e: listing.podman[listing.podman_volume_name(unit.deployment, e)] for e in specs}
    return {
        k: LocalVolume(specs[k], e.name, e.mountpoint, e.created_at)
        for k, e in sorted(stored.items())
    }


def find_volume(listing: VolumeListing, deployment: str, name: str) -> LocalVolume | None:
    """Return any volume of a deployment, if it exists."""
    stored = listing.podman.get(listing.podman_volume_name(deployment, name))
    if stored is None:
        return None
    return LocalVolume(VolumeSpec(name=name), stored.name, stored.mountpoint, stored.created_at)


class PodmanVolumes:
    """Podman's volumes, with a cached listing. Coroutines raise `EdgeError`."""

    def __init__(
        self, api: PodmanApi, activity: Callable[[], object], on_change: Callable[[], None]
    ) -> None:
        """``activity`` returns a value that changes whenever containers do."""
        self._api = api
        self._activity = activity
        self._on_change = on_change
        self._store = VolumeStore(self._api)
        self._listing: VolumeListing | None = None
        self._stored: tuple[StoredVolume, ...] | None = None
        self._listed_for: object = None
        self._invalidations = 0
        self._refresh: asyncio.Task[None] | None = None
        self._store_folder: Path | None = None

    def invalidate(self) -> None:
        self._invalidations += 1

    def _state(self) -> object:
        """Return a value that changes whenever the listing may be out of date."""
        return self._activity(), self._invalidations

    def stored(self) -> tuple[StoredVolume, ...] | None:
        """Return the last listing, and refresh it in the background if it may be out of date."""
        if self._listed_for != self._state() and (self._refresh is None or self._refresh.done()):
            self._refresh = asyncio.get_running_loop().create_task(self._refresh_listing())
        return self._stored

    async def listing(self, *, is_fresh: bool = True) -> VolumeListing:
        """Return the volumes. Each query starts Podman, so a recent listing may be good enough."""
        state = self._state()
        if is_fresh or self._listing is None or self._listed_for != state:
            self._listing = await run_in_thread(self._store.list_volumes)
            self._stored = self._listing.deployment_volumes()
            self._listed_for = state
        return self._listing

    async def store_folder(self) -> Path:
        """Return the folder of the copies."""
        if self._store_folder is None:
            info = await run_in_thread(self._api.get, "/info")
            self._store_folder = Path(info["store"]["volumePath"], STORE_FOLDER)
        return self._store_folder

    async def create(self, deployment: str, spec: VolumeSpec) -> str:
        """Create an empty volume that a replica's next container mounts; return its folder."""
        name = container_spec.volume_name(deployment, spec.name)
        labels = {SEED_LABEL: spec.seed} if spec.seed else {}
        if spec.slot:
            generation = (await self.listing()).next_volume_generation(spec.slot)
            fields = {"slot": spec.slot, "path": spec.path, "name": spec.name, "data": name}
            labels = ImageVolume(**fields, generation=generation, revision=spec.revision).labels
        return await self._create(name, labels)

    async def _create(self, name: str, labels: dict[str, str]) -> str:
        # Without an explicit owner, Podman resets the top folder's owner and mode at first use.
        body = {"Name": name, "Label": labels, "Labels": labels, "Options": {"o": "uid=0,gid=0"}}
        self.invalidate()
        reply = await run_in_thread(
            self._api.send_request, PodmanRequest("POST", "/volumes/create", body=body)
        )
        return str(reply.json()["Mountpoint"])

    async def create_diverged(
        self, deployment: str, origin: SetAside, skipped: Collection[int] = ()
    ) -> tuple[str, str]:
        """Create an empty volume for diverged data; return its name and folder."""
        existing = (await self.listing()).podman
        for number in (each for each in count(1) if each not in skipped):
            name = data_moves.diverged_volume_name(origin.volume, number)
            podman_name = container_spec.volume_name(deployment, name)
            if (stored := existing.get(podman_name)) is None:
                return name, await self._create(podman_name, origin.labels)
            label = set_aside.read_label(stored.labels)
            is_own = label and (label.group, label.volume) == (origin.group, origin.volume)
            if is_own and is_empty(stored.mountpoint):  # a power cut came before it was filled
                return name, stored.mountpoint
        raise AssertionError

    async def remove_users(self, volume: LocalVolume) -> None:
        """Remove the stopped containers that mount a volume; raise if one is running."""
        filters = msgspec.json.encode({"volume": [volume.podman_name]}).decode()
        users = await run_in_thread(self._api.get, "/containers/json", all="true", filters=filters)
        for container in users or ():
            name = container["Names"][0]
            if container["State"] in {"running", "paused", "stopping"} or "-carrier-" in name:
                raise RuntimeFailure(f"container {name} is using volume {volume.spec.name}")
        for container in users or ():
            if not container["Names"][0].endswith(podman_api.HELPER_SUFFIX):
                await run_in_thread(self._api.delete, f"/containers/{container['Id']}")

    async def remove(self, deployment: str, volume: LocalVolume) -> None:
        """Remove a volume whose data has been moved away."""
        await self.remove_named(deployment, volume.spec.name)

    async def remove_named(self, deployment: str, name: str) -> None:
        """Remove a volume with its data. Podman refuses if a container mounts it."""
        self.invalidate()
        await run_in_thread(self._store.remove, deployment, name)

    async def has_users(self, deployment: str, names: Collection[str]) -> bool:
        """Return whether any container mounts one of these named volumes."""
        mounted = [container_spec.volume_name(deployment, each) for each in names]
        filters = msgspec.json.encode({"volume": mounted}).decode()
        users = await run_in_thread(self._api.get, "/containers/json", all="true", filters=filters)
        return bool(users)

    async def _refresh_listing(self) -> None:
        with suppress(EdgeError):
            await self.listing()
            self._on_change()
            return
        await asyncio.sleep(RETRY_DELAY)


def is_empty(folder: str | Path) -> bool:
    """Return whether a folder is missing or has no entries."""
    try:
        return not any(Path(folder).iterdir())
    except FileNotFoundError:
        return True
