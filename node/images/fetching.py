"""Pulls images, through the local registry proxy where possible."""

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
    """Pulls images for one device, and tracks their progress and failures."""

    runtime: Runtime
    relay: RelayProcess
    access: Callable[[str], Access | None]
    """Returns the operator's login and settings for an image's registry."""
    room: Callable[[], Room]
    folder: Path
    """The state folder, in which partial downloads are kept."""
    is_confined: Callable[[str], bool] = lambda _: False
    """Returns `Fetch.is_confined` for an image."""
    needed: dict[str, int] = field(default_factory=dict)
    """Image ID → bytes needed, for pulls that did not fit on the disk."""
    _failed: dict[str, tuple[str, Access | None]] = field(default_factory=dict)
    """Image ID → its reference, and the registry login with which the pull failed."""
    _open: dict[str, str] = field(default_factory=dict)
    """Image ID → its request ID at the proxy."""

    @property
    def steps(self) -> dict[str, str]:
        """Return image ID → progress message, for slow pulls."""
        messages = {
            image: self.relay.step(ident) for image, ident in self._open.items()
        }
        return {image: text for image, text in messages.items() if text}

    def renewed(self) -> frozenset[str]:
        """Return, once each, the failed images whose registry login has since changed.

        Their backoff is reset, so that a new login takes effect immediately.
        """
        failed = self._failed.items()
        changed = {
            image for image, (name, login) in failed if self.access(name) != login
        }
        for image in changed:
            del self._failed[image]
        return frozenset(changed)

    async def ask(self, pull: Pull) -> None:
        """Raise if an image that is present could not be pulled again now."""
        request = await self._proxy_request(pull)
        if request is None:  # Podman contacts the registry but downloads nothing
            await self.runtime.pull(pull.image, pull.platform)
            return
        try:
            answer = await self.relay.offer(request)
        finally:
            await self.relay.close(request.id)
        if isinstance(answer, Trouble):
            raise _error(pull, answer)

    async def fetch(self, pull: Pull) -> None:
        """Pull an image.

        Raises what `Runtime.pull` raises, and `TemporaryError` with the delay that the
        registry requested.
        """
        request = await self._proxy_request(pull)
        if request is None:
            await self.runtime.pull(pull.image, pull.platform)
            return
        image = pull.platform.image_id
        request = msgspec.structs.replace(
            request, partial=str(partial.place(self.folder, image))
        )
        self._open[image] = request.id
        self._failed.pop(image, None)
        login = self.access(pull.image.reference)
        try:
            await self._pull_via_proxy(pull, request)
        except EdgeError:
            self._failed[image] = (pull.image.reference, login)
            raise
        finally:
            del self._open[image]
            await self.relay.close(request.id)

    async def identify(self, pull: Pull) -> str:
        """Return the ID of an image that was signed only by its manifest digest.

        Raises as `pull_image` does. If the proxy cannot be used, Podman pulls the
        image.
        """
        request = await self._proxy_request(pull)
        if request is None:
            return await self.runtime.pull(pull.image, pull.platform)
        login = self.access(pull.image.reference)
        try:
            answer = await self.relay.offer(request)
        finally:
            await self.relay.close(request.id)
        if not isinstance(answer, Trouble):
            return answer.image_id
        if login is None and answer.is_locked_out:
            return await self._pull_directly(pull, answer)
        self._failed[pull.platform.image_id] = (pull.image.reference, login)
        raise _error(pull, answer)

    async def _proxy_request(self, pull: Pull) -> Fetch | None:
        """Return the request for the proxy, or None if Podman must pull directly."""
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

    async def _pull_via_proxy(self, pull: Pull, request: Fetch) -> None:
        answer = await self.relay.offer(request)
        if isinstance(answer, Trouble):
            is_known = self.access(pull.image.reference) is not None
            if is_known or not answer.is_locked_out:
                raise _error(pull, answer)
            await self._pull_directly(pull, answer)
            return
        self._check_room(pull, answer.needed)
        try:
            via = Detour(answer.source, needed.local_name(pull.image, pull.platform))
            await self.runtime.pull(pull.image, pull.platform, via)
        except RuntimeFailure as error:
            trouble = self.relay.trouble(request.id)
            raise (_error(pull, trouble) if trouble else error) from error

    async def _pull_directly(self, pull: Pull, trouble: Trouble) -> str:
        """Let Podman pull directly when we have no login; return the image's ID.

        Podman may have local credentials: ``podman login``, ``certs.d``.
        """
        try:
            return await self.runtime.pull(pull.image, pull.platform)
        except RuntimeFailure as error:
            raise _error(pull, trouble) from error

    def _check_room(self, pull: Pull, needed: int) -> None:
        """Raise before any layer is downloaded if the image would fill the disk."""
        image = pull.platform.image_id
        self.needed.pop(image, None)
        problem = disk_space.shortage(self.room(), pull.image, needed)
        if problem:
            self.needed[image] = needed
            raise RuntimeFailure(problem)


def _error(pull: Pull, trouble: Trouble) -> TemporaryError:
    problem = f"cannot pull {pull.image.reference}: {trouble.problem}"
    return TemporaryError(problem, retry_after=trouble.retry_after)
