"""Pulls images, through the local registry proxy where possible."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, nullcontext, suppress
from pathlib import Path
from weakref import WeakValueDictionary

from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import ConfigError, EdgeError, RuntimeFailure, StoreError, TemporaryError
from edge.model import image_keys
from edge.placement import disk_space
from edge.placement.disk_space import DISK_RESERVE, FreeSpace
from edge.registry.access import ANONYMOUS_ACCESS, RegistryAccess
from edge.web.proxy_setting import ProxySetting
from node.containers.actions import Pull
from node.containers.runtime import PROXY_HOST, PROXY_NAMESPACE, ProxyPull, Runtime
from node.images import pull_route, retention, signature_policy
from node.images.garbage_collection import PULLED_IMAGES_FILE, PulledImages
from node.images.registry_proxy import partial
from node.images.registry_proxy.messages import (
    ProxyReply,
    PullError,
    PullWarning,
    ServeImageRequest,
    ServeLayerRequest,
)
from node.images.registry_proxy.process import RegistryProxyProcess
from node.images.registry_proxy.progress import PROGRESS_INTERVAL
from node.images.signature_policy import SignaturePolicy
from node.images.source_config import Claim, ClaimHook, HubSourceConfig, SourceConfig

LOCAL_REGISTRY = "localhost"
"""The registry in the reference of a built or local image, which no registry has."""
LAYER_ATTEMPTS_MAX = 12
"""Pulls of one layer before the reconciler's backoff applies. Each rules out a source."""
PROGRESS_DELAY = 2.0
"""Seconds until a pull shows its first progress message."""
PROGRESS_POLL_INTERVAL = 0.5


class ImagePuller(Struct, kw_only=True):
    """Pulls images for one device, and tracks their progress and failures."""

    runtime: Runtime
    proxy: RegistryProxyProcess
    access: Callable[[str], RegistryAccess | None]
    """Returns the operator's login and settings for an image's registry."""
    free_space: Callable[[], FreeSpace]
    folder: Path
    """The private folder, in which partial downloads are kept."""
    pulled: PulledImages
    emit_event: Callable[[str, str, str], None] = lambda *_: None
    """Records an event: kind, subject, text."""
    on_progress: Callable[[], None] = lambda: None
    load_policy: Callable[[], SignaturePolicy] = signature_policy.load_signature_policy
    hubs: Callable[[], Sequence[SourceConfig]] = tuple
    """Returns the hub's blob store, if a hub is known."""
    http_proxy: Callable[[], ProxySetting | None] = lambda: None
    is_confined: Callable[[str], bool] = lambda _: False
    """Returns True for an image unless a deployment with access to the host uses it."""
    is_watched: Callable[[str], bool] = lambda _: False
    """Returns True for an image that `edgectl deploy --watch` will soon replace."""
    claim: ClaimHook = lambda _: nullcontext(())
    """Asks the neighbours about an image, then about each layer, before the uplink is used."""
    bundles: Callable[[str], Sequence[SourceConfig]] = lambda _: ()
    """Returns the offline bundles that contain an image key."""
    needed: dict[str, int] = field(default_factory=dict)
    """Image key → bytes needed, for pulls that did not fit on the disk."""
    suspect_images: set[str] = field(default_factory=set)
    """The IDs of stored images in which a pull found a corrupt layer."""
    progress: dict[str, str] = field(default_factory=dict)
    """Image key → the progress message of a slow pull."""
    _retry_now: set[str] = field(default_factory=set)
    _waiting: dict[str, str] = field(default_factory=dict)
    """Image ID → the progress message while its pull waits for a neighbour."""
    _progress_timers: dict[str, asyncio.TimerHandle] = field(default_factory=dict)
    _finished_layers: int = 0
    _locks: WeakValueDictionary[str, asyncio.Lock] = field(default_factory=WeakValueDictionary)
    _failed: dict[str, tuple[str, RegistryAccess | None]] = field(default_factory=dict)
    """Image key → its reference, and the registry login with which the pull failed."""

    def __post_init__(self) -> None:
        self.proxy.on_warning = self._on_warning

    def pop_retryable_images(self) -> frozenset[str]:
        """Return the images whose pull failed and whose registry login has since changed.

        Each image is returned only once. Its backoff is reset, so that a new login takes effect
        immediately.
        """
        failed = self._failed.items()
        changed = {image for image, (name, login) in failed if self.access(name) != login}
        for image in changed:
            del self._failed[image]
        changed |= self._retry_now
        self._retry_now = set()
        return frozenset(changed)

    def retry_failed_pulls(self) -> None:
        """Reset the backoff of all failed pulls, because a new source has appeared."""
        self._retry_now.update(self._failed)

    def image_lock(self, image_id: str) -> asyncio.Lock:
        """Return the lock for pulls of one ID from different repositories, which share files."""
        return self._locks.setdefault(f"image {image_id}", asyncio.Lock())

    async def check_pullable(self, pull: Pull) -> None:
        """Raise an error unless an image can be pulled again right now."""
        request = await self._proxy_request(pull)
        if request is None:  # Podman contacts the registry but downloads nothing
            await self.runtime.pull(pull.image, pull.platform)
            return
        request = self._with_sources(pull, request)
        async with self._claim(request, request.image_id) as neighbours:
            sources = (*neighbours, *request.sources)
            answer = await self._ask_proxy(replace(request, sources=sources))
        if isinstance(answer, PullError):
            raise _error(pull, answer)

    async def pull_image(self, pull: Pull) -> None:
        """Pull an image.

        Raises what `Runtime.pull` raises, and `TemporaryError` with the delay that the
        registry requested.
        """
        await self._pull_image(pull)
        if pull.repository and not await self.runtime.has_image(pull.key):
            problem = "Podman stores it under another name; use the name that `podman images` shows"
            raise RuntimeFailure(f"cannot use {pull.repository}: {problem}")

    async def _pull_image(self, pull: Pull) -> None:
        image = pull.platform.image_id
        request = await self._proxy_request(pull)
        if request is None:
            await self.runtime.pull(pull.image, pull.platform)
            return
        folder = partial.download_folder(self.folder, image)
        request = replace(self._with_sources(pull, request), partial=str(folder))
        self._failed.pop(pull.key, None)
        login = self.access(pull.image.reference)
        self._schedule_progress(request, PROGRESS_DELAY)
        try:
            await self.proxy.start(request.id)  # it loads while this device waits for its turn
            async with self._claim(request, image) as neighbours:
                sources = (*neighbours, *request.sources)
                await self._pull_via_proxy(pull, replace(request, sources=sources))
                # Releasing the claim starts the pack server, so free the proxy's memory first.
                expects_more = self.is_watched(pull.image.reference)
                await self.proxy.close(request.id, expects_more=expects_more)
        except EdgeError:
            self._failed[pull.key] = (pull.image.reference, login)
            raise
        finally:
            self._progress_timers.pop(request.id).cancel()
            self.progress.pop(pull.key, None)
            await self.proxy.close(request.id)
        partial.delete_download(self.folder, image)
        await self._remove_interim_images(image)

    async def resolve_image_id(self, pull: Pull) -> str:
        """Return the image ID for an image that the deployment names only by digest.

        Raises the same errors as `pull_image`. If the local registry proxy cannot be used, Podman
        pulls the image to find its ID.
        """
        request = await self._proxy_request(pull)
        if request is None:
            return await self.runtime.pull(pull.image, pull.platform)
        login = self.access(pull.image.reference)
        answer = await self._ask_proxy(request)
        if not isinstance(answer, PullError):
            return answer.image_id
        if login is None and answer.is_locked_out:
            return await self._pull_directly(pull, answer)
        self._failed[pull.key] = (pull.image.reference, login)
        raise _error(pull, answer)

    def _schedule_progress(self, request: ServeImageRequest, delay: float) -> None:
        timer = asyncio.get_running_loop().call_later(delay, self._publish_progress, request)
        self._progress_timers[request.id] = timer

    def _publish_progress(self, request: ServeImageRequest) -> None:
        """Update a pull's progress message, rarely, because each change costs a status report."""
        image = request.image_id
        delay = PROGRESS_POLL_INTERVAL
        text = self._waiting.get(image) or self.proxy.progress(request.id)
        key = image_keys.make_key(request.required_repository, image)
        if text and text != self.progress.get(key):
            self.progress[key] = text
            delay = PROGRESS_INTERVAL
            self.on_progress()
        self._schedule_progress(request, delay)

    async def _ask_proxy(self, request: ServeImageRequest) -> ProxyReply:
        """Return the proxy's reply to a request, without pulling the image."""
        try:
            return await self.proxy.serve(request)
        finally:
            await self.proxy.close(request.id)

    async def _proxy_request(self, pull: Pull) -> ServeImageRequest | None:
        """Return the request for the proxy, or None if Podman must pull directly."""
        reference = pull.image.reference
        registry, _, repository = reference.partition("/")
        is_built = pull.image.on_hub and registry == LOCAL_REGISTRY
        settings = await self.runtime.registry_config()
        access = pull_route.proxy_connection_settings(reference, settings, self.access(reference))
        is_allowed = self.load_policy().accepts_unsigned(reference)
        if is_built and not is_allowed:
            problem = "Podman's policy.json does not accept images from the hub"
            remedy = f"accept {LOCAL_REGISTRY} and {PROXY_HOST} there, or use a registry"
            raise ConfigError(f"cannot pull {reference}: {problem}; {remedy}")
        if not is_allowed or (access is None and not pull.image.on_hub):
            return None
        return ServeImageRequest(
            id=f"{PROXY_NAMESPACE}/{os.urandom(16).hex()}",
            registry=registry,
            repository=repository,
            manifest=pull.platform.manifest,
            access=access or ANONYMOUS_ACCESS,
            store=str(await self.runtime.image_folder()),
            reserve=DISK_RESERVE,
            is_confined=self.is_confined(reference),
            has_registry=access is not None and not is_built,
            is_built=is_built,
            required_repository=pull.repository,
            http_proxy=self.http_proxy(),
        )

    def _with_sources(self, pull: Pull, request: ServeImageRequest) -> ServeImageRequest:
        image = pull.platform.image_id
        hubs = self.hubs() if pull.image.on_hub else ()
        return replace(request, image_id=image, sources=(*self.bundles(pull.key), *hubs))

    @asynccontextmanager
    async def _claim(
        self, request: ServeImageRequest, digest: str
    ) -> AsyncIterator[Sequence[SourceConfig]]:
        """Claim an image or a layer at the site, and yield the neighbours that already have it."""
        image = request.image_id
        is_at_site = any(not isinstance(each, HubSourceConfig) for each in request.sources)
        if not digest or (is_at_site and digest != image):
            yield ()
            return

        def report(text: str) -> None:
            self._waiting[image] = text

        claim = Claim(
            image_id=image,
            digest=digest,
            received_bytes=lambda: self.proxy.activity(request.id) + self._finished_layers,
            report=report,
            repository=request.required_repository,
        )
        try:
            async with self.claim(claim) as neighbours:
                self._waiting.pop(image, None)
                yield neighbours
        finally:
            self._waiting.pop(image, None)

    async def _pull_via_proxy(self, pull: Pull, request: ServeImageRequest) -> None:
        answer = await self.proxy.serve(request)
        if isinstance(answer, PullError):
            await self._fall_back(pull, request, answer)
            return
        self._check_room(pull, answer.needed)
        for digest in answer.missing or ("",):
            # Another image on this device may be downloading the same layer.
            lock = self._locks.setdefault(digest or request.id, asyncio.Lock())
            async with lock, self._claim(request, digest) as neighbours:
                step = ServeLayerRequest(id=request.id, digest=digest, neighbours=tuple(neighbours))
                if failure := await self._pull_layer(pull, step):
                    await self._fall_back(pull, request, failure)
                    return
            self._finished_layers += 1

    async def _pull_layer(self, pull: Pull, step: ServeLayerRequest) -> PullError | None:
        """Pull the image that adds one layer; return the proxy's error if no source is left."""
        for attempts_left in reversed(range(LAYER_ATTEMPTS_MAX)):
            answer = await self.proxy.serve_layer(step)
            if isinstance(answer, PullError):
                return answer
            name = retention.local_image_name(pull.image, pull.platform)
            if answer.image_id != pull.platform.image_id:
                name = retention.interim_image_name(pull.platform.image_id, answer.image_id)
                self._record_interim_image(answer.image_id, name)
            served = replace(pull.platform, manifest=answer.manifest, image_id=answer.image_id)
            try:
                await self.runtime.pull(pull.image, served, ProxyPull(answer.source, name))
            except RuntimeFailure as error:
                failure = self.proxy.pull_error(step.id)
                if failure is None or not failure.can_retry or not attempts_left:
                    raise (_error(pull, failure) if failure else error) from error
            else:
                break
        return None

    async def _fall_back(self, pull: Pull, request: ServeImageRequest, failure: PullError) -> None:
        """Let Podman pull directly if that might work; otherwise raise the proxy's error."""
        is_known = self.access(pull.image.reference) is not None
        if is_known or not failure.is_locked_out or not request.has_registry:
            raise _error(pull, failure)
        await self._pull_directly(pull, failure)

    def _record_interim_image(self, image: str, name: str) -> None:
        """Record an interim image, so that it is garbage-collected if the pull never ends."""
        try:
            self.pulled.add(image, name)
        except StoreError as error:  # the pull matters more than its later cleanup
            self.emit_event("failed", PULLED_IMAGES_FILE.name, str(error))

    async def _remove_interim_images(self, image: str) -> None:
        for interim, target in retention.interim_images(self.pulled.images).items():
            if target == image:
                with suppress(EdgeError):  # garbage collection tries again
                    await self.runtime.remove_image(interim, ())
                    self.pulled.forget_image(interim)

    def _on_warning(self, warning: PullWarning) -> None:
        self.suspect_images.update(warning.damaged_images)
        kind = "damaged" if warning.damaged_images else "refused"
        self.emit_event(kind, warning.image_id, warning.text)

    async def _pull_directly(self, pull: Pull, failure: PullError) -> str:
        """Pull without the proxy when the fleet has no registry login; return the image ID.

        Podman may have local credentials: ``podman login``, ``certs.d``.
        """
        try:
            return await self.runtime.pull(pull.image, pull.platform)
        except RuntimeFailure as error:
            raise _error(pull, failure) from error

    def _check_room(self, pull: Pull, needed: int) -> None:
        """Raise before any layer is downloaded if the image would fill the disk."""
        self.needed.pop(pull.key, None)
        if problem := disk_space.disk_shortage_message(self.free_space(), pull.image, needed):
            self.needed[pull.key] = needed
            raise RuntimeFailure(problem)


def _error(pull: Pull, failure: PullError) -> TemporaryError:
    rule = ", the only repository that `deploy_keys` allows" if pull.repository else ""
    problem = f"cannot pull {pull.image.reference}{rule}: {failure.problem}"
    return TemporaryError(problem, retry_after=failure.retry_after)
