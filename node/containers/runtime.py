"""The interface of the container runtime.

Each call has one effect. Every method raises `Unreachable` if the runtime does not
respond, and `RuntimeFailure` if the operation failed; other errors are documented.
Containers are addressed by ID, or by name just after creation.
"""

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from edge.model import Image, PlatformImage
from node.containers.actions import ContainerAction
from node.containers.replica import RuntimeSnapshot
from node.containers.user_ids import UserIds

PROXY_HOST = "127.0.0.1"
PROXY_NAMESPACE = "tutti"


class ProxyPull(NamedTuple):
    """An image pull through the local registry proxy, and the name to give the image afterwards."""

    source: str
    """The image's reference at the local registry proxy, without a digest."""
    name: str
    """The name to give the pulled image. It has a tag, as Podman cannot name images by digest."""


def has_proxy_name(name: str) -> bool:
    """Return whether an image name is the temporary one given by the local registry proxy."""
    host, _, path = name.partition("/")
    return host.partition(":")[0] == PROXY_HOST and path.startswith(f"{PROXY_NAMESPACE}/")


class Runtime(Protocol):
    """A container runtime: Podman in production, a fake in tests."""

    async def list_containers_and_images(self, images: Iterable[str]) -> RuntimeSnapshot:
        """Return Tutti's containers, and which of these image IDs are present."""

    async def perform(self, action: ContainerAction) -> tuple[str, ...]:
        """Perform an action and return the runtime's warnings.

        Actions are idempotent. Raises `ConfigError` for an invalid workload. Raises
        `TrustError` with reason ``image-differs`` if a pulled image is not the signed
        one, after removing that image.
        """

    async def pull(
        self, image: Image, platform: PlatformImage, proxy: ProxyPull | None = None
    ) -> str:
        """Pull an image and return its ID; raise `TrustError` if it is not the signed image."""

    async def process_owner(self, container: str) -> UserIds:
        """Return the user and group a container's process runs as.

        Raises `ConfigError` if the user is not in the container's /etc/passwd.
        """

    async def mount_points(self, container: str) -> frozenset[str]:
        """Return the paths in a container at which something is mounted."""

    async def address(self, container: str) -> str:
        """Return the IP address a running container is reached at, "" for none."""

    async def execute(
        self, container: str, command: Iterable[str], *, within: float, env: Iterable[str] = ()
    ) -> int:
        """Run a command in a container and return its exit code.

        Kills it and raises `Unreachable` once it has run for ``within`` seconds. ``env`` has
        additional variables, as ``NAME=value``.
        """

    async def log(self, container: str, *, lines: int) -> bytes:
        """Return the last lines that a container wrote to stdout and stderr."""

    async def writable_layer_bytes(self, container: str) -> int:
        """Return the size of a container's writable layer, in bytes."""

    async def written_files(self, container: str) -> tuple[str, ...] | None:
        """Return the files that a container wrote outside its volumes, or None on any error."""

    async def has_image(self, image_id: str) -> bool:
        """Return whether an image is present right now; an image key works too."""

    async def remove_image(self, image_id: str, repositories: Collection[str]) -> bool:
        """Remove an image, never by force; return whether it is gone.

        An image with a tag, or with a name outside these repositories, is kept. Raises
        `RuntimeFailure` if a container uses the image.
        """

    async def image_folder(self) -> Path:
        """Return the folder images are kept in."""

    async def registry_config(self) -> Mapping[str, Any]:
        """Return the host's registry configuration (see `node.images`)."""
