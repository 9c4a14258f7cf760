"""Has Podman fetch an image from our relay, which asks the registry."""

import os
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge.errors import EdgeError, RuntimeFailure, TemporaryError
from edge.registry.access import Access
from node.containers.actions import Pull
from node.containers.runtime import FOLDER, Detour, Runtime
from node.device import disk_space
from node.device.disk_space import DISK_RESERVE, Room
from node.images import needed, policy, roads
from node.images.relay import partial
from node.images.relay.messages import Fetch, Trouble
from node.images.relay.process import RelayProcess


class Fetching(Struct, kw_only=True):
    """How images come to one device."""

    runtime: Runtime
    relay: RelayProcess
    access: Callable[[str], Access | None]
    """Returns what an operator said of the registry of an image."""
    room: Callable[[], Room]
    folder: Path
    """The device's state: what came of slow layers is kept in there."""
    is_confined: Callable[[str], bool] = lambda _: False
    """Returns `Fetch.is_confined` for an image."""
    needed: dict[str, int] = field(default_factory=dict)
    """Image ID → bytes of disk, for those that there was no room for."""
    _failed: dict[str, tuple[str, Access | None]] = field(default_factory=dict)
    """Image ID → its name, and what an operator had said of its registry."""
    _open: dict[str, str] = field(default_factory=dict)
    """Image ID → what the relay calls it."""

    @property
    def steps(self) -> dict[str, str]:
        """Return image ID → how far it is, for pulls that take a while."""
        found = {image: self.relay.step(ident) for image, ident in self._open.items()}
        return {image: words for image, words in found.items() if words}

    def renewed(self) -> frozenset[str]:
        """Return images that failed, of whose registry an operator says more by now.

        Each of them once: nobody should wait for hours who just logged in.
        """
        failed = self._failed.items()
        found = {image for image, (name, said) in failed if self.access(name) != said}
        for image in found:
            del self._failed[image]
        return frozenset(found)

    async def ask(self, pull: Pull) -> None:
        """Raise where an image that is here could not be fetched again now."""
        order = await self._order(pull)
        if order is None:  # Podman asks as well, and finds all of it here
            await self.runtime.pull(pull.image, pull.platform)
            return
        try:
            answer = await self.relay.offer(order)
        finally:
            await self.relay.close(order.id)
        if isinstance(answer, Trouble):
            raise _error(pull, answer)

    async def fetch(self, pull: Pull) -> None:
        """Fetch an image; raise what says why it does not come, and what to do.

        Raises what `Runtime.pull` raises, and `TemporaryError` with the seconds that a
        registry wants to be left alone.
        """
        order = await self._order(pull)
        if order is None:
            await self.runtime.pull(pull.image, pull.platform)
            return
        image = pull.platform.image_id
        order = msgspec.structs.replace(
            order, partial=str(partial.place(self.folder, image))
        )
        self._open[image] = order.id
        self._failed.pop(image, None)
        said = self.access(pull.image.reference)
        try:
            await self._relayed(pull, order)
        except EdgeError:
            self._failed[image] = (pull.image.reference, said)
            raise
        finally:
            del self._open[image]
            await self.relay.close(order.id)

    async def identify(self, pull: Pull) -> str:
        """Return the ID of an image that was signed by its manifest alone.

        Raises what `fetch` raises. Where only Podman knows the way, it fetches it all.
        """
        order = await self._order(pull)
        if order is None:
            return await self.runtime.pull(pull.image, pull.platform)
        said = self.access(pull.image.reference)
        try:
            answer = await self.relay.offer(order)
        finally:
            await self.relay.close(order.id)
        if not isinstance(answer, Trouble):
            return answer.image_id
        if said is None and answer.is_locked_out:
            return await self._alone(pull, answer)
        self._failed[pull.platform.image_id] = (pull.image.reference, said)
        raise _error(pull, answer)

    async def _order(self, pull: Pull) -> Fetch | None:
        """Return what the relay is told, None where Podman goes alone."""
        reference = pull.image.reference
        registry, _, repository = reference.partition("/")
        settings = await self.runtime.registries()
        access = roads.choose(reference, settings, self.access(reference))
        if access is None or not policy.read().is_open(reference):
            return None
        return Fetch(
            id=f"{FOLDER}/{os.urandom(16).hex()}",
            registry=registry,
            repository=repository,
            manifest=pull.platform.manifest,
            access=access,
            store=str(await self.runtime.store()),
            reserve=DISK_RESERVE,
            is_confined=self.is_confined(reference),
        )

    async def _relayed(self, pull: Pull, order: Fetch) -> None:
        answer = await self.relay.offer(order)
        if isinstance(answer, Trouble):
            is_known = self.access(pull.image.reference) is not None
            if is_known or not answer.is_locked_out:
                raise _error(pull, answer)
            await self._alone(pull, answer)
            return
        self._check_room(pull, answer.needed)
        try:
            detour = Detour(answer.source, needed.local_name(pull.image, pull.platform))
            await self.runtime.pull(pull.image, pull.platform, detour)
        except RuntimeFailure as error:
            trouble = self.relay.trouble(order.id)
            raise (_error(pull, trouble) if trouble else error) from error

    async def _alone(self, pull: Pull, trouble: Trouble) -> str:
        """Let Podman try where nobody told us how to get in; return the image's ID.

        It may have been told on this device: ``podman login``, ``certs.d``.
        """
        try:
            return await self.runtime.pull(pull.image, pull.platform)
        except RuntimeFailure as error:
            raise _error(pull, trouble) from error

    def _check_room(self, pull: Pull, needed: int) -> None:
        """Refuse, before a layer is fetched, what would fill the disk."""
        image = pull.platform.image_id
        self.needed.pop(image, None)
        problem = disk_space.shortage(self.room(), pull.image, needed)
        if problem:
            self.needed[image] = needed
            raise RuntimeFailure(problem)


def _error(pull: Pull, trouble: Trouble) -> TemporaryError:
    problem = f"cannot pull {pull.image.reference}: {trouble.problem}"
    return TemporaryError(problem, retry_after=trouble.retry_after)
