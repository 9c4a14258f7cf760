"""Pulls images, through the local registry proxy where possible."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge.errors import EdgeError, RuntimeFailure, TemporaryError
from edge.registry.access import RegistryAccess
from node.containers.actions import Pull
from node.containers.runtime import PROXY_HOST, PROXY_NAMESPACE, ProxyPull, Runtime
from node.device import disk_space
from node.device.disk_space import DISK_RESERVE, FreeSpace
from node.images import pull_route, retention
from node.images.registry_proxy import partial
from node.images.registry_proxy.messages import ProxyReply, PullError, ServeImageRequest
from node.images.registry_proxy.process import RegistryProxyProcess
from node.images.source_config import ClaimHook, SourceConfig

POLICY_FILES = (Path.home() / ".config/containers/policy.json", Path("/etc/containers/policy.json"))
"""Podman's image signature policy files. The first one that exists is used."""
ACCEPT_ANYTHING_POLICY = "insecureAcceptAnything"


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
    """Returns True for an image unless a deployment with access to the host uses it."""
    claim: ClaimHook = lambda _: nullcontext(())
    """Asks the neighbours about an image, then about each layer, before the uplink is used."""
    bundles: Callable[[str], Sequence[SourceConfig]] = lambda _: ()
    """Returns the offline bundles that contain an image ID."""
    needed: dict[str, int] = field(default_factory=dict)
    """Image ID → bytes needed, for pulls that did not fit on the disk."""
    _failed: dict[str, tuple[str, RegistryAccess | None]] = field(default_factory=dict)
    """Image ID → its reference, and the registry login with which the pull failed."""
    _open: dict[str, str] = field(default_factory=dict)
    """Image ID → the ID of its running request to the registry proxy."""

    @property
    def progress(self) -> dict[str, str]:
        """Return a progress message for each slow pull, by image ID."""
        messages = {image: self.proxy.progress(ident) for image, ident in self._open.items()}
        return {image: text for image, text in messages.items() if text}

    def pop_retryable_images(self) -> frozenset[str]:
        """Return the images whose pull failed and whose registry login has since changed.

        Each image is returned only once. Its backoff is reset, so that a new login takes effect
        immediately.
        """
        failed = self._failed.items()
        changed = {image for image, (name, login) in failed if self.access(name) != login}
        for image in changed:
            del self._failed[image]
        return frozenset(changed)

    async def check_pullable(self, pull: Pull) -> None:
        """Raise an error unless an image can be pulled again from its registry right now."""
        request = await self._proxy_request(pull)
        if request is None:  # Podman contacts the registry but downloads nothing
            await self.runtime.pull(pull.image, pull.platform)
            return
        answer = await self._ask_proxy(request)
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
        folder = partial.download_folder(self.folder, image)
        request = msgspec.structs.replace(request, partial=str(folder))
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
        self._failed[pull.platform.image_id] = (pull.image.reference, login)
        raise _error(pull, answer)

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
        settings = await self.runtime.registry_config()
        access = pull_route.proxy_connection_settings(reference, settings, self.access(reference))
        if access is None or not load_signature_policy().accepts_unsigned(reference):
            return None
        return ServeImageRequest(
            id=f"{PROXY_NAMESPACE}/{os.urandom(16).hex()}",
            registry=registry,
            repository=repository,
            manifest=pull.platform.manifest,
            access=access,
            store=str(await self.runtime.image_folder()),
            reserve=DISK_RESERVE,
            is_confined=self.is_confined(reference),
        )

    async def _pull_via_proxy(self, pull: Pull, request: ServeImageRequest) -> None:
        answer = await self.proxy.serve(request)
        if isinstance(answer, PullError):
            is_known = self.access(pull.image.reference) is not None
            if is_known or not answer.is_locked_out:
                raise _error(pull, answer)
            await self._pull_directly(pull, answer)
            return
        self._check_room(pull, answer.needed)
        try:
            via = ProxyPull(answer.source, retention.local_image_name(pull.image, pull.platform))
            await self.runtime.pull(pull.image, pull.platform, via)
        except RuntimeFailure as error:
            failure = self.proxy.pull_error(request.id)
            raise (_error(pull, failure) if failure else error) from error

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
        image = pull.platform.image_id
        self.needed.pop(image, None)
        if problem := disk_space.disk_shortage_message(self.free_space(), pull.image, needed):
            self.needed[image] = needed
            raise RuntimeFailure(problem)


def _error(pull: Pull, failure: PullError) -> TemporaryError:
    problem = f"cannot pull {pull.image.reference}: {failure.problem}"
    return TemporaryError(problem, retry_after=failure.retry_after)


class _Rule(msgspec.Struct, frozen=True):
    type: str = ""


SignaturePolicyRules = tuple[_Rule, ...]


class SignaturePolicy(msgspec.Struct, frozen=True):
    """Podman's signature requirements for images (containers-policy.json(5)).

    Podman selects rules by the name that an image is pulled under, so a pull through the
    registry proxy could bypass one. If a rule applies, Podman pulls directly instead.
    """

    default: SignaturePolicyRules = (_Rule(ACCEPT_ANYTHING_POLICY),)
    transports: Mapping[str, Mapping[str, SignaturePolicyRules]] = {}

    def accepts_unsigned(self, reference: str) -> bool:
        """Return whether Podman's policy allows pulling this image without a signature.

        That must hold both for the registry's name and for the local proxy's.
        """
        rules = (*self._rules(reference), *self._rules(PROXY_HOST))
        return all(each.type == ACCEPT_ANYTHING_POLICY for each in rules)

    def _rules(self, reference: str) -> SignaturePolicyRules:
        scopes = self.transports.get("docker", {})
        fitting = [e for e in scopes if not e or pull_route.image_matches_prefix(reference, e)]
        return scopes[max(fitting, key=len)] if fitting else self.default


def load_signature_policy(files: Iterable[Path] = POLICY_FILES) -> SignaturePolicy:
    """Load Podman's image signature policy; a damaged file is left for Podman to report."""
    for file in files:
        try:
            return msgspec.json.decode(file.read_bytes(), type=SignaturePolicy)
        except FileNotFoundError:
            continue
        except (OSError, msgspec.MsgspecError, UnicodeError):
            break
    return SignaturePolicy()
