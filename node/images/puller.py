"""Pulls images, through the local registry proxy where possible."""

import os
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge.errors import EdgeError, RuntimeFailure, TemporaryError
from edge.registry.access import RegistryAccess
from node.containers.actions import Pull
from node.containers.runtime import PROXY_NAMESPACE, ProxyPull, Runtime
from node.device import disk_space
from node.device.disk_space import DISK_RESERVE, FreeSpace
from node.images import pull_route, retention, signature_policy
from node.images.registry_proxy import partial
from node.images.registry_proxy.messages import PullError, ServeImage
from node.images.registry_proxy.process import RegistryProxyProcess


class ImagePuller(Struct, kw_only=True):
    """Pulls images for one device, and tracks their progress and failures."""

    runtime: Runtime
    proxy: RegistryProxyProcess
    access: Callable[[str], RegistryAccess | None]
    """Returns the operator's login and settings for an image's registry."""
    free_space: Callable[[], FreeSpace]
    folder: Path
    """The state folder, in which partial downloads are kept."""
    is_confined: Callable[[str], bool] = lambda _: False
    """Returns `Fetch.is_confined` for an image."""
    needed: dict[str, int] = field(default_factory=dict)
    """Image ID → bytes needed, for pulls that did not fit on the disk."""
    _failed: dict[str, tuple[str, RegistryAccess | None]] = field(default_factory=dict)
    """Image ID → its reference, and the registry login with which the pull failed."""
    _open: dict[str, str] = field(default_factory=dict)
    """Image ID → its request ID at the proxy."""

    @property
    def progress(self) -> dict[str, str]:
        """Return image ID → progress message, for slow pulls."""
        messages = {image: self.proxy.progress(ident) for image, ident in self._open.items()}
        return {image: text for image, text in messages.items() if text}

    def take_retryable(self) -> frozenset[str]:
        """Return, once each, the failed images whose registry login has since changed.

        Their backoff is reset, so that a new login takes effect immediately.
        """
        failed = self._failed.items()
        changed = {image for image, (name, login) in failed if self.access(name) != login}
        for image in changed:
            del self._failed[image]
        return frozenset(changed)

    async def check_pullable(self, pull: Pull) -> None:
        """Raise if an image that is present could not be pulled again now."""
        request = await self._proxy_request(pull)
        if request is None:  # Podman contacts the registry but downloads nothing
            await self.runtime.pull(pull.image, pull.platform)
            return
        try:
            answer = await self.proxy.serve(request)
        finally:
            await self.proxy.close(request.id)
        if isinstance(answer, PullError):
            raise _error(pull, answer)

    async def pull_image(self, pull: Pull) -> None:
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
            request, partial=str(partial.download_folder(self.folder, image))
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
            await self.proxy.close(request.id)

    async def resolve_image_id(self, pull: Pull) -> str:
        """Return the ID of an image that was signed only by its manifest digest.

        Raises as `pull_image` does. If the proxy cannot be used, Podman pulls the
        image.
        """
        request = await self._proxy_request(pull)
        if request is None:
            return await self.runtime.pull(pull.image, pull.platform)
        login = self.access(pull.image.reference)
        try:
            answer = await self.proxy.serve(request)
        finally:
            await self.proxy.close(request.id)
        if not isinstance(answer, PullError):
            return answer.image_id
        if login is None and answer.is_locked_out:
            return await self._pull_directly(pull, answer)
        self._failed[pull.platform.image_id] = (pull.image.reference, login)
        raise _error(pull, answer)

    async def _proxy_request(self, pull: Pull) -> ServeImage | None:
        """Return the request for the proxy, or None if Podman must pull directly."""
        reference = pull.image.reference
        registry, _, repository = reference.partition("/")
        settings = await self.runtime.registries()
        access = pull_route.proxy_access(reference, settings, self.access(reference))
        if access is None or not signature_policy.load_policy().accepts_unsigned(reference):
            return None
        return ServeImage(
            id=f"{PROXY_NAMESPACE}/{os.urandom(16).hex()}",
            registry=registry,
            repository=repository,
            manifest=pull.platform.manifest,
            access=access,
            store=str(await self.runtime.image_folder()),
            reserve=DISK_RESERVE,
            is_confined=self.is_confined(reference),
        )

    async def _pull_via_proxy(self, pull: Pull, request: ServeImage) -> None:
        answer = await self.proxy.serve(request)
        if isinstance(answer, PullError):
            is_known = self.access(pull.image.reference) is not None
            if is_known or not answer.is_locked_out:
                raise _error(pull, answer)
            await self._pull_directly(pull, answer)
            return
        self._check_room(pull, answer.needed)
        try:
            via = ProxyPull(answer.source, retention.local_name(pull.image, pull.platform))
            await self.runtime.pull(pull.image, pull.platform, via)
        except RuntimeFailure as error:
            trouble = self.proxy.pull_error(request.id)
            raise (_error(pull, trouble) if trouble else error) from error

    async def _pull_directly(self, pull: Pull, trouble: PullError) -> str:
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
        problem = disk_space.disk_shortage(self.free_space(), pull.image, needed)
        if problem:
            self.needed[image] = needed
            raise RuntimeFailure(problem)


def _error(pull: Pull, trouble: PullError) -> TemporaryError:
    problem = f"cannot pull {pull.image.reference}: {trouble.problem}"
    return TemporaryError(problem, retry_after=trouble.retry_after)
