"""Removes Tutti's containers, volumes, images, secrets and logs, on an operator's stored order.

It runs before the daemon starts, so nothing recreates what it removes, and it resumes after a power
cut. The device keeps its identity to report the result, but accepts no more documents.

An encrypted device first destroys its key slots, so that a power cut leaves it locked for good. If
it is locked, its store stays on the disk, where nothing can decrypt it.
"""

import asyncio
import os
import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path

from msgspec.structs import replace

from edge.documents import kinds
from edge.errors import EdgeError, RuntimeFailure
from edge.remote.wipe import WipeStatus
from edge.util import files
from node.containers.container_spec import FLEET_LABEL, TUTTI_PREFIX
from node.containers.image_store import ImageStore, with_sha256_prefix
from node.containers.mounted_images import MountedImages
from node.containers.podman_api import HELPER_SUFFIX, PodmanApi, PodmanRequest
from node.containers.volume_store import EMPTY_IMAGE, VolumeStore
from node.device import device, systemd
from node.device.state_files import StateFolder
from node.device.store import ROOT_FILE, StateStore
from node.encryption import disk_key, folders
from node.images.garbage_collection import PULLED_IMAGES_FILE
from node.network import forwarding
from node.remote.stream import run_in_background
from node.remote.wipe_handler import WIPE_FILE
from node.replication.engine import jobs
from node.replication.runtime.process import ReplicationProcess
from node.settings import Settings

KEPT_FILES = (
    device.TRUST_ANCHOR_FILE,
    device.CERTIFICATE_FILE,
    device.KEYS_FILE,
    forwarding.CHOICE_FILE.name,
    files.FORMAT_FILE,
    ROOT_FILE.name,
    WIPE_FILE.name,
    PULLED_IMAGES_FILE.name,  # until the images are gone
    "boot",
    folders.ENCRYPTED_FOLDER,  # emptied, but a new one would be plain
)
KEPT_DOCUMENT_KINDS = frozenset({*kinds.TRUST_LISTS, "voucher", "member", "node"})
VOLUME_NAME = re.compile(rf"{TUTTI_PREFIX}-[a-z0-9-]+_[a-z0-9-]+(\.\w+)?")
"""Matches the volumes of deployments, and the empty volumes that hold their metadata."""
REMOVAL_TIMEOUT = 1800.0  # seconds; a large volume on an SD card
PASSES = 2  # Podman may still be finishing a request of the previous daemon
LISTED_MAX = 20


def is_pending(settings: Settings) -> bool:
    status = StateFolder(settings.state).load(WIPE_FILE)
    return status is not None and not status.has_ended


def run(settings: Settings) -> None:
    """Carry out the operator's stored wipe order, if there is one, and store the result."""
    folder = StateFolder(settings.state)
    if status := folder.load(WIPE_FILE):
        folder.save(WIPE_FILE, asyncio.run(_run_with_watchdog(settings, status)))


async def _run_with_watchdog(settings: Settings, status: WipeStatus) -> WipeStatus:
    async with run_in_background(systemd.ping_watchdog()):
        for _ in range(PASSES):
            wiper = _Wiper(settings)
            await asyncio.to_thread(wiper.run)
        wiper.remove_key_from_memory()
    return replace(
        status,
        has_ended=True,
        has_destroyed_key=wiper.has_destroyed_key,
        problems=tuple(wiper.problems[:LISTED_MAX]),
        other_images=tuple(wiper.other_images[:LISTED_MAX]),
    )


class _Wiper:
    """Wipes the device once. A failure is recorded, and the rest is still removed."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._api = PodmanApi(settings.podman)
        self.problems: list[str] = []
        self.other_images: list[str] = []
        self.has_destroyed_key = False
        self._has_destroyed_slots = False

    def run(self) -> None:
        settings = self._settings
        if folders.is_encrypted(settings.state):
            with self._removing("the disk key"):
                disk_key.destroy_stored(settings)
                self._has_destroyed_slots = True
                if disk_key.is_store_locked(settings):
                    self._remove_state()
                    os.sync()
                    return
        with self._removing("the containers"):
            self._remove_containers()
        with self._removing("the secrets and logs"):
            self._remove_state()
        with self._removing("the volumes"):
            self._remove_volumes()
        with self._removing("the copies and restore points"):
            asyncio.run(self._remove_copies())
        with self._removing("the images"):
            self._remove_images()
        os.sync()

    def remove_key_from_memory(self) -> None:
        if self._has_destroyed_slots:
            with self._removing("the disk key"):
                disk_key.lock(self._settings)
                self.has_destroyed_key = True

    @contextmanager
    def _removing(self, subject: str) -> Iterator[None]:
        try:
            yield
        except (EdgeError, OSError) as error:
            self.problems.append(f"cannot remove {subject}: {error}")

    def _delete(self, path: str, **query: str) -> None:
        request = PodmanRequest("DELETE", path, query, within=REMOVAL_TIMEOUT)
        self._api.send_request(request, missing_is_fine=True)

    def _remove_containers(self) -> None:
        fleet = device.joined_fleet_name(self._settings.state)
        for container in self._api.get("/containers/json", all="true") or ():
            name = container["Names"][0]
            is_helper = name.startswith(f"{TUTTI_PREFIX}-") and name.endswith(HELPER_SUFFIX)
            if is_helper or (container["Labels"] or {}).get(FLEET_LABEL) == fleet:
                with self._removing(f"container {name}"):
                    self._delete(f"/containers/{name}", force="true", timeout="0", volumes="true")

    def _remove_state(self) -> None:
        settings = self._settings
        store = StateStore(settings.state)
        for folder in (store.documents, store.copies):
            for path in folder.glob("*"):
                if re.split(r"[+.]", path.name)[0] not in KEPT_DOCUMENT_KINDS:
                    path.unlink()
        self._empty_folder(settings.state, (*KEPT_FILES, store.documents.name, store.copies.name))
        if (encrypted := settings.state / folders.ENCRYPTED_FOLDER).exists():
            self._empty_folder(encrypted, (device.KEYS_FILE,))
        for folder in (settings.run / "secrets", settings.run / "logs"):
            if folder.exists():
                self._empty_folder(folder)
        settings.readings_log.unlink(missing_ok=True)

    def _empty_folder(self, folder: Path, kept: Collection[str] = ()) -> None:
        for path in [each for each in folder.iterdir() if each.name not in kept]:
            with self._removing(str(path)):
                if path.is_symlink() or not path.is_dir():
                    path.unlink()
                    continue
                if path.is_mount():
                    raise RuntimeFailure("another file system is mounted there")
                # A container may own it, and the daemon's unit lacks CAP_DAC_OVERRIDE.
                os.chown(path, os.geteuid(), -1)
                path.chmod(files.PRIVATE_FOLDER_MODE)
                self._empty_folder(path)
                path.rmdir()

    def _remove_volumes(self) -> None:
        """Remove Tutti's volumes.

        This does not use Podman's force option, which would also remove any other program's
        container that mounts one.
        """
        listing = VolumeStore(self._api).list_volumes()
        for volume in listing.image_volumes.values():
            if volume.uses_anonymous_volume:  # a failure must keep the volume that names it
                self._delete(f"/volumes/{volume.data}")
        MountedImages(self._api).prune()
        for name in filter(VOLUME_NAME.fullmatch, sorted(listing.podman)):
            with self._removing(f"volume {name}"):
                self._delete(f"/volumes/{name}")

    async def _remove_copies(self) -> None:
        """Remove the device's copies of replicated volumes.

        The replication process deletes the files, because the daemon lacks the permission.
        """
        store = Path(self._api.get("/info")["store"]["volumePath"], jobs.STORE_FOLDER)
        if not await asyncio.to_thread(store.exists):
            return
        settings = self._settings
        process = ReplicationProcess(settings.pause_folder, is_unit=settings.guard == "unit")
        job = jobs.RemoveFilesJob(folder=str(store.parent), pattern=store.name, is_dry_run=False)
        request = jobs.JobRequest(store=str(store), name=jobs.BACKUPS_FOLDER, job=job)
        result = await process.run(request)
        process.stop_if_idle()
        if result.problem:
            raise RuntimeFailure(result.problem)

    def _remove_images(self) -> None:
        folder = StateFolder(self._settings.state)
        containers = self._api.get("/containers/json", all="true") or ()
        used = {with_sha256_prefix(each["ImageID"]) for each in containers}
        for image, names in (folder.load(PULLED_IMAGES_FILE) or {}).items():
            if image not in used:
                with self._removing(f"image {min(names, default=image)}"):
                    ImageStore(self._api).discard(image, frozenset(names))
        self._delete(f"/images/{EMPTY_IMAGE}")
        remaining = self._api.get("/images/json") or ()
        self.other_images = sorted(min(e.get("Names") or [e["Id"]]) for e in remaining)
        if not remaining:
            folder.save(PULLED_IMAGES_FILE, None)
