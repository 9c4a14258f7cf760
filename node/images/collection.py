"""Removes images that this daemon fetched itself and nothing needs any more.

What it fetched is on disk before each of them is asked for, and nothing else is ours to
remove: if that file is damaged or full, images stay, nothing worse.
`node.images.needed` decides which one may go. Podman removes none that a container
uses or that carries another name: it is never forced.
"""

from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec import Meta, Struct, field
from msgspec.structs import replace

from edge.errors import StoreError
from edge.names import Digest, Short
from node.containers.actions import Pull
from node.containers.replica import Replica
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.device import checksum
from node.device.disk_space import Room
from node.images import needed
from node.images.needed import Held, Ripe
from node.images.relay import partial

FILE = "images.json"
IMAGES_MAX = 256
"""Of a device; more are fetched as well, and stay until somebody removes them."""
NAME_MAX = 256  # characters
NAMES_MAX = 8  # names under which one image was fetched
FILE_MAX = 1024 * 1024  # bytes; a full one has about 600 KiB
Names = Annotated[tuple[Short, ...], Meta(max_length=NAMES_MAX)]


class Stock:
    """One small file; what did not change is not written again."""

    def __init__(self, folder: Path) -> None:
        """Keep it in ``folder``; nothing is read yet."""
        self.folder = folder
        self._path = folder / FILE
        self._images: dict[str, tuple[str, ...]] = {}

    def load(self) -> None:
        """Read what was kept; raise `StoreError` when it is damaged, and begin anew."""
        content = checksum.read(self._path, at_most=FILE_MAX)
        try:
            kept = msgspec.json.decode(content or b"{}", type=dict[Digest, Names])
        except (msgspec.MsgspecError, UnicodeError) as error:
            raise StoreError(f"cannot use {self._path}: {error}") from error
        self._images = dict(kept)

    @property
    def images(self) -> Mapping[str, tuple[str, ...]]:
        """Return image ID → the repositories it was fetched from."""
        return self._images

    def add(self, image: str, name: str) -> None:
        """Note an image before it is fetched; raise `StoreError` if it cannot be.

        ``name`` is a repository, or one with the tag that we give.
        """
        known = self._images.get(image, ())
        is_full = image not in self._images and len(self._images) >= IMAGES_MAX
        if is_full or name in known or len(known) >= NAMES_MAX or len(name) > NAME_MAX:
            return
        self._save({**self._images, image: (*known, name)})

    def drop(self, image: str) -> None:
        """Forget an image: it is gone, or not ours alone; raises `StoreError`."""
        if image in self._images:
            self._save({i: n for i, n in self._images.items() if i != image})

    def _save(self, images: dict[str, tuple[str, ...]]) -> None:
        checksum.write(self._path, msgspec.json.encode(images, order="deterministic"))
        self._images = images


KEY = "collect "
"""Before an image ID: names its removal among what is in flight."""


class Collection(Struct, kw_only=True):
    """The images of one device, as far as they are its own."""

    agent: Agent
    runtime: Runtime
    stock: Stock
    architecture: str
    sizes: Mapping[str, int] = field(default_factory=dict)
    """Image ID → bytes of disk, for those that there was no room for."""
    _idle: Mapping[str, float] = field(default_factory=dict)

    def load(self) -> None:
        """Take up what was fetched before; what is not known is not removed."""
        try:
            self.stock.load()
        except StoreError as error:
            self.agent.tell("damaged", FILE, f"{error}; images fetched before stay")

    async def expect(self, pull: Pull) -> None:
        """Note an image that is about to be fetched, unless somebody brought it."""
        image = pull.platform.image_id
        if await self.runtime.has_image(image):
            return
        try:
            self.stock.add(image, pull.image.reference)
            self.stock.add(image, needed.local_name(pull.image, pull.platform))
        except StoreError as error:  # fetching it matters more than removing it
            self.agent.tell("failed", FILE, str(error))

    async def missed(self, pull: Pull) -> None:
        """Forget an image that did not come: whoever brings it next, it is theirs."""
        if not await self.runtime.has_image(pull.platform.image_id):
            self._drop(pull.platform.image_id)

    def ripe(
        self, replicas: Iterable[Replica], used: Iterable[str], room: Room, now: float
    ) -> Ripe:
        """Return what may go; ``replicas`` are those that run, or may have to.

        What came of an image that nobody waits for any more goes at once.
        """
        agent, replicas, used = self.agent, tuple(replicas), frozenset(used)
        held = Held(
            replicas=replicas,
            places=(*agent.places.values(), *agent.kept()),
            deployments=agent.ledger.deployments,
            revisions=agent.revisions,
            proved=agent.staged.trials.book.proved,
            id_of=agent.image_ids.of,
        )
        images = needed.of(replicas, self.architecture)
        short = max((self.sizes.get(each, 0) for each in images), default=0)
        need = replace(needed.need(held, self.architecture, used), disk=short)
        partial.sweep(self.stock.folder, needed.awaited(need, used, room))
        found = needed.ripe(self.stock.images, need, self._idle, room, now)
        self._idle = found.idle
        return found

    async def remove(self, ripe: Ripe, now: float) -> None:
        """Remove an image; one that is not ours alone is left, and forgotten.

        Raises what `Runtime` raises; then it is tried again much later.
        """
        self._idle = {**self._idle, ripe.image: now}
        names = self.stock.images.get(ripe.image, ())
        is_gone = await self.runtime.discard(ripe.image, names)
        said = "removed" if is_gone else "left: it has names that are not ours"
        self.agent.tell("image", ripe.image, f"{said}; {ripe.reason}")
        self._drop(ripe.image)

    def _drop(self, image: str) -> None:
        try:
            self.stock.drop(image)
        except StoreError as error:
            self.agent.tell("failed", FILE, str(error))
