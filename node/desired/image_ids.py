"""A small on-disk cache of image IDs, for images signed only by manifest digest.

A deployment has no image ID for a CPU architecture that was not in the fleet when it was signed. A
device of that architecture reads the ID from the registry's image manifest and caches it here.
"""

from collections.abc import Iterable
from pathlib import Path

from msgspec.structs import replace

from edge.model import Image, ImageMount, Workload
from edge.names import Digest
from edge.placement import platforms
from node.containers.replica import Replica
from node.device.state_files import StateFile, StateFolder

MAX_CACHED_IDS = 256  # as many images as a device holds; the newest are kept
MAX_CACHE_FILE_BYTES = 64 * 1024  # bytes; a full cache is half of this
IMAGE_IDS_FILE = StateFile(
    "image-ids.json", dict[Digest, Digest], on_damage="ignore", max_bytes=MAX_CACHE_FILE_BYTES
)


class ImageIdCache:
    """Maps manifest digests to image IDs."""

    def __init__(self, folder: Path) -> None:
        """Load the cache; a damaged file counts as empty."""
        self._folder = StateFolder(folder)
        self._ids = self._folder.load(IMAGE_IDS_FILE) or {}

    def add(self, manifest: str, image_id: str) -> None:
        """Cache a manifest's image ID; raise `StoreError` if it cannot be saved.

        The entry stays in memory even then.
        """
        others = [each for each in self._ids.items() if each[0] != manifest]
        self._ids = dict((*others, (manifest, image_id))[-MAX_CACHED_IDS:])
        self._folder.save(IMAGE_IDS_FILE, self._ids)

    def resolve(self, image_id: str) -> str:
        """Return the cached image ID for a manifest digest, or else the argument."""
        return self._ids.get(image_id, image_id)

    def fill_in_image_ids(self, replicas: Iterable[Replica]) -> tuple[Replica, ...]:
        """Return the replicas with the cached image IDs filled in."""
        return tuple(map(self._with_ids, replicas) if self._ids else replicas)

    def _with_ids(self, replica: Replica) -> Replica:
        workload = replica.workload
        image = self._resolve_image(workload)
        mounted = {path: self._resolve_image(each) for path, each in workload.image_mounts.items()}
        workload = workload.with_mounted_images(mounted)
        disk = workload.disk and platforms.with_resolved_image_ids(workload.disk, self._ids)
        if backup := workload.backup:
            restic = platforms.with_resolved_image_ids(backup.image, self._ids)
            workload = replace(workload, backup=replace(backup, image=restic))
        return replace(replica, workload=replace(workload, image=image, disk=disk))

    def _resolve_image(self, owner: Workload | ImageMount) -> Image:
        image = platforms.with_resolved_image_ids(owner.image, self._ids)
        if owner.deploy_keys and image != owner.image:
            return replace(image, on_hub=False)  # the hub never checked who uploaded this ID
        return image
