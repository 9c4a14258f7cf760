"""Image garbage collection: removes unused images that this daemon pulled.

Each image is recorded on disk before its pull, and only recorded images are removed. If
that record is damaged or full, images simply stay. `node.images.retention` decides
which image may go. Removal is never forced, so Podman keeps images that are in use or
have other names.
"""

from collections.abc import Container, Iterable, Mapping
from pathlib import Path
from typing import Annotated

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Digest, Short
from edge.placement.disk_space import FreeSpace
from edge.util.units import MIB
from node.containers.actions import Pull, required_pulls
from node.containers.replica import Replica
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.device.state_files import StateFile, StateFolder
from node.images import retention
from node.images.registry_proxy import partial
from node.images.retention import ImageRemoval, RetentionInput

MAX_RECORDED_IMAGES = 256
"""The most images tracked for garbage collection. Further images are never removed."""
MAX_IMAGE_NAME_CHARS = 256  # characters
MAX_NAMES_PER_IMAGE = 8  # names under which one image was fetched
MAX_PULLED_IMAGES_FILE_BYTES = MIB  # bytes; a full one has about 600 KiB
ImageNames = Annotated[tuple[Short, ...], Meta(max_length=MAX_NAMES_PER_IMAGE)]
PULLED_IMAGES_FILE = StateFile(
    "images.json",
    dict[Digest, ImageNames],
    on_damage="raise",
    max_bytes=MAX_PULLED_IMAGES_FILE_BYTES,
    order="deterministic",
)


class PulledImages:
    """The on-disk record of the images that this daemon pulled."""

    def __init__(self, folder: Path) -> None:
        self._folder = StateFolder(folder)
        self._images: dict[str, tuple[str, ...]] = {}

    def load(self) -> None:
        """Load the list of pulled images from disk.

        If the file is damaged, the list stays empty and `StoreError` is raised.
        """
        self._images = self._folder.load(PULLED_IMAGES_FILE) or {}

    @property
    def images(self) -> Mapping[str, tuple[str, ...]]:
        """Return the repositories that each image was pulled from, by image ID."""
        return self._images

    def add(self, image: str, name: str) -> None:
        """Record an image before its pull; raise `StoreError` if the write fails.

        ``name`` is a repository, with or without the local tag.
        """
        known = self._images.get(image, ())
        is_full = image not in self._images and len(self._images) >= MAX_RECORDED_IMAGES
        is_too_large = len(known) >= MAX_NAMES_PER_IMAGE or len(name) > MAX_IMAGE_NAME_CHARS
        if is_full or is_too_large or name in known:
            return
        self._save({**self._images, image: (*known, name)})

    def forget_image(self, image: str) -> None:
        """Stop tracking an image, because it was removed or another program also uses it.

        Raises `StoreError` if the write fails.
        """
        if image in self._images:
            self._save({i: n for i, n in self._images.items() if i != image})

    def _save(self, images: dict[str, tuple[str, ...]]) -> None:
        self._folder.save(PULLED_IMAGES_FILE, images)
        self._images = images


GC_KEY_PREFIX = "collect "
"""Prefix of the key that marks an image removal as in progress in the reconciler."""


class ImageCollector(Struct, kw_only=True):
    """The garbage collector for the images that this daemon pulled."""

    agent: Agent
    runtime: Runtime
    pulled: PulledImages
    architecture: str
    sizes: Mapping[str, int] = field(default_factory=dict)
    """Image key → bytes needed, for pulls that did not fit on the disk."""
    _idle: Mapping[str, float] = field(default_factory=dict)

    def load(self) -> None:
        """Load the list of images that this daemon pulled. Other images are never removed."""
        try:
            self.pulled.load()
        except StoreError as error:
            text = f"{error}; images pulled earlier will not be garbage-collected"
            self.agent.emit_event("damaged", PULLED_IMAGES_FILE.name, text)

    async def record_pull(self, pull: Pull) -> None:
        """Record an image that is about to be pulled, unless it is already present."""
        if not await self.runtime.has_image(pull.platform.image_id):
            self._record(pull)

    def record_new_name(self, pull: Pull) -> None:
        """Record the name that a pull added to a tracked image, or it would look like a user's."""
        if pull.platform.image_id in self.pulled.images:
            self._record(pull)

    def _record(self, pull: Pull) -> None:
        image = pull.platform.image_id
        try:
            self.pulled.add(image, pull.image.reference)
            self.pulled.add(image, retention.local_image_name(pull.image, pull.platform))
        except StoreError as error:  # the pull matters more than its later cleanup
            self.agent.emit_event("failed", PULLED_IMAGES_FILE.name, str(error))

    async def forget_failed_pull(self, pull: Pull) -> None:
        """Drop an image from the record after its pull failed.

        Otherwise garbage collection could remove a copy that someone else pulls later.
        """
        if not await self.runtime.has_image(pull.platform.image_id):
            self._drop(pull.platform.image_id)

    def next_image_to_remove(
        self,
        replicas: Iterable[Replica],
        used: Iterable[str],
        space: FreeSpace,
        now: float,
        present: Container[str] = (),
    ) -> ImageRemoval:
        """Return the next image to garbage-collect.

        ``replicas`` includes the replicas that may fail over to this device, and ``present`` are
        the keys of their stored images. Unneeded partial downloads are deleted immediately.
        """
        agent = self.agent
        replicas = tuple(replicas)
        used = frozenset(used)
        usage = RetentionInput(
            replicas=replicas,
            places=(*agent.assigned.values(), *agent.rollback_targets()),
            deployments=agent.ledger.site_revisions,
            revisions=agent.revisions,
            proved=agent.rollouts.bake.state.proved,
            resolve_id=agent.image_ids.resolve,
            names=self.pulled.images,
            site=agent.device_status().site,
        )
        pulls = [pull for e in replicas for pull in required_pulls(e, self.architecture).values()]
        largest_pull = max((self.sizes.get(each.key, 0) for each in pulls), default=0)
        retained = retention.retained_images(usage, self.architecture, used)
        retained = replace(retained, disk=largest_pull)
        resumable = retention.images_with_resumable_pulls(retained, used, space)
        partial.prune_partial_downloads(self.agent.device.store.private_folder, resumable)
        missing = {each.platform.image_id: each.image for each in pulls if each.key not in present}
        retained = retention.with_pull_inputs(retained, self.pulled.images, missing)
        removal = retention.choose_removal(self.pulled.images, retained, self._idle, space, now)
        self._idle = removal.idle
        return removal

    async def remove(self, removal: ImageRemoval, now: float) -> None:
        """Remove an image from Podman's store.

        An image that someone else has also tagged is kept, and is no longer tracked. Errors of the
        container runtime are passed on; the removal is then retried much later.
        """
        self._idle = {**self._idle, removal.image: now}
        names = self.pulled.images.get(removal.image, ())
        is_gone = await self.runtime.remove_image(removal.image, names)
        result = "removed" if is_gone else "not removed: it has tags that Tutti did not create"
        self.agent.emit_event("image", removal.image, f"{result}; {removal.reason}")
        self._drop(removal.image)

    def _drop(self, image: str) -> None:
        try:
            self.pulled.forget_image(image)
        except StoreError as error:
            self.agent.emit_event("failed", PULLED_IMAGES_FILE.name, str(error))
