"""Repairs images that are corrupt on disk, by removing and pulling them again.

An image is checked after several consecutive failures, at most once a day, or when a pull finds one
of its layers corrupt. It is removed only if it is provably corrupt (`node.images.damage`). Before
the removal, a source must offer it and the time of the repair must be saved. So an SD card that
corrupts every write causes only one pull a day.
"""

import asyncio
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec import Struct, field

from edge.errors import EdgeError, StoreError
from edge.util import decoding, workers
from edge.util.units import DAY
from node.containers import written_files
from node.containers.actions import Pull, Remove, Stop
from node.containers.image_store import SHA256_PREFIX, without_sha256_prefix
from node.containers.runtime import Runtime
from node.device.state_files import StateFile, StateFolder
from node.images.damage import ImageDamage
from node.images.garbage_collection import PulledImages
from node.images.puller import ImagePuller

INTEGRITY_CHECK_COMMAND = workers.python_command("node.images.damage")
MAX_HISTORY_FILE_BYTES = 64 * 1024  # bytes; each image has a hundred
REPAIR_HISTORY_FILE = StateFile(
    "mended.json", dict[str, float], on_damage="ignore", max_bytes=MAX_HISTORY_FILE_BYTES
)
FAILURES_BEFORE_CHECK = 3
"""Consecutive container failures after which the image is checked for corruption."""
REGISTRY_RETRY_INTERVAL = 600.0
"""Seconds until a corrupt image's repair is retried after its registry did not respond."""
CORRUPTION_SYMPTOMS = (
    "exec format error",
    "exit code 132",  # SIGILL
    "exit code 135",  # SIGBUS
    "exit code 139",  # SIGSEGV
    "file too short",
    "input/output error",
    "invalid elf header",
    "no such file",
    "null bytes",
)
"""Errors and exit codes that are typical of truncated or garbled files."""


def log_suggests_corrupt_image(output: str) -> bool:
    """Return whether a container's failure reason or log suggests corrupt image files.

    The integrity check takes seconds, so a rollback waits for it only in that case.
    """
    text = output.lower()
    return any(each in text for each in CORRUPTION_SYMPTOMS)


class ImageRepairer(Struct, kw_only=True):
    """Checks the images of failing replicas, and removes corrupt ones."""

    runtime: Runtime
    puller: ImagePuller
    pulled: PulledImages
    folder: Path
    emit_event: Callable[[str, str, str], None]
    """Records an event: kind, subject, text."""
    clock: Callable[[], float]
    """Returns the wall clock time, which must never go back."""
    command: Sequence[str] = INTEGRITY_CHECK_COMMAND
    _next_check: dict[str, float] = field(default_factory=dict)
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    def is_check_due(self, image: str, failures: int, now: float) -> bool:
        """Return whether to check an image after this many consecutive failures.

        ``now`` is a monotonic time.
        """
        if image in self.puller.suspect_images:
            return True
        return failures >= FAILURES_BEFORE_CHECK and now >= self._next_check.get(image, now)

    async def repair(self, pull: Pull, now: float) -> bool:
        """Check an image; return whether it was corrupt and has been removed.

        Checks run one at a time, because images may share a corrupt layer.
        """
        image = pull.platform.image_id
        async with self._lock:
            self._next_check[image] = now + DAY
            self.puller.suspect_images.discard(image)
            try:
                damage = await self._check(image)
                if not damage.file:
                    return False
                self.emit_event("damaged", image, f"{damage.file} is corrupt on disk")
                self._check_ours(damage)
                await self._check_registry(pull, now)
                self._record_repair(image)
                await self._remove(damage)
            except (EdgeError, OSError) as error:
                self.emit_event("failed", image, str(error))
                return False
        self.emit_event("image", image, "removed the corrupt image; pulling it again")
        return True

    async def _check(self, image: str) -> ImageDamage:
        store = str(await self.runtime.image_folder())
        image_id = without_sha256_prefix(image)
        command = (*workers.EXIT_WITH_PARENT_WRAPPER, *self.command, store, image_id)
        output = (await workers.run_once(command)).output
        if not output:
            return ImageDamage()
        return decoding.decode(output, ImageDamage, "cannot read the result of the image check")

    def _check_ours(self, damage: ImageDamage) -> None:
        """Raise if the corrupt layer is in an image that Tutti did not pull."""
        theirs = [e for e in damage.images if SHA256_PREFIX + e not in self.pulled.images]
        if theirs:
            command = f"`podman rmi --force {theirs[0][:12]}`"
            problem = "cannot repair the image: another image, which Tutti did not pull, shares"
            raise StoreError(f"{problem} the corrupt layer; run {command}")

    def _record_repair(self, image: str) -> None:
        """Save the time of this repair; raise if the last was less than a day ago."""
        folder = StateFolder(self.folder)
        now = self.clock()
        known = folder.load(REPAIR_HISTORY_FILE) or {}
        recent = {each: at for each, at in known.items() if now < at + DAY}
        if image in recent:
            problem = "the image is corrupt again, although it was repaired less than a day ago"
            raise StoreError(f"{problem}; replace the disk of this device")
        folder.save(REPAIR_HISTORY_FILE, {**recent, image: now})

    async def _check_registry(self, pull: Pull, now: float) -> None:
        """Raise if no source can deliver the image right now."""
        try:
            await self.puller.check_pullable(pull)
        except EdgeError:
            self._next_check[pull.platform.image_id] = now + REGISTRY_RETRY_INTERVAL
            raise

    async def _remove(self, damage: ImageDamage) -> None:
        """Remove all images with the corrupt layer, and their containers."""
        images = {SHA256_PREFIX + image for image in damage.images}
        why = "the container's image is damaged"
        for container in (await self.runtime.list_containers_and_images(())).containers:
            if images.isdisjoint((container.image_id, container.disk_id, *container.mounted_ids)):
                continue
            if container.is_running:
                stop = Stop(slot=container.slot, container=container.id, reason=why)
                await self.runtime.perform(stop)
            if (paths := await self.runtime.written_files(container.id)) != ():
                self.emit_event("recreated", container.slot, written_files.describe_loss(paths))
            remove = Remove(slot=container.slot, container=container.id, reason=why)
            await self.runtime.perform(remove)
        for image in sorted(images):
            await self.runtime.remove_image(image, self.pulled.images.get(image, ()))
