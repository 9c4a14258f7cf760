"""What a node asks of whatever runs its containers.

One call is one effect. Every method raises `Unreachable` when nobody answers and
`RuntimeFailure` when the runtime could not do it this time; further errors are named.
Containers are addressed by ID, or by name where they were just created.
"""

from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, NamedTuple, Protocol

from edge.model import Image, PlatformImage
from node.containers.actions import ContainerAction
from node.containers.replica import Sighting
from node.containers.user_ids import UserIds

HOST = "127.0.0.1"
FOLDER = "tutti"


class Detour(NamedTuple):
    """Where Podman reads an image on this device, and the name it gets afterwards."""

    source: str
    """``HOST:port/FOLDER/…``, without a digest."""
    name: str
    """With a tag: Podman gives no digest for a name."""


def is_detour(name: str) -> bool:
    """Return whether an image is called by where it was read: a power cut leaves it."""
    host, _, path = name.partition("/")
    return host.partition(":")[0] == HOST and path.startswith(f"{FOLDER}/")


class Runtime(Protocol):
    """The hands: Podman in life, a model of it in tests."""

    async def observe(self, images: Iterable[str]) -> Sighting:
        """Return our containers, and which of these image IDs are here."""

    async def perform(self, action: ContainerAction) -> tuple[str, ...]:
        """Do it; return what the runtime could not grant.

        What is so already is fine: a container that runs, or is gone. Raises
        `ConfigError` for what no container can be made of, and `TrustError` with reason
        ``image-differs`` if an image that came is not what was signed; it is then
        removed again.
        """

    async def pull(
        self, image: Image, platform: PlatformImage, detour: Detour | None = None
    ) -> str:
        """Fetch an image and return its ID; raises `TrustError` as `perform` does."""

    async def owner(self, container: str) -> UserIds:
        """Return the user and group a container's process runs as.

        Raises `ConfigError` when its user is in no /etc/passwd.
        """

    async def mount_points(self, container: str) -> frozenset[str]:
        """Return the paths in a container at which something is mounted."""

    async def address(self, container: str) -> str:
        """Return the IP address a running container is reached at, "" for none."""

    async def execute(
        self, container: str, command: Iterable[str], *, within: float
    ) -> int:
        """Run a command in a container; return its exit code.

        After ``within`` seconds it is given up, and raises `RuntimeFailure`.
        """

    async def log(self, container: str, *, lines: int) -> bytes:
        """Return the last lines a container wrote, on both streams."""

    async def written(self, container: str) -> int:
        """Return how many bytes a container wrote into its own file system."""

    async def has_image(self, image_id: str) -> bool:
        """Return whether an image is here at this moment."""

    async def discard(self, image_id: str, repositories: Collection[str]) -> bool:
        """Remove an image, never by force; return whether it is gone.

        One that carries a tag, or a name outside of these repositories, stays; one that
        a container was made from raises `RuntimeFailure`.
        """

    async def store(self) -> Path:
        """Return the folder images are kept in."""

    async def registries(self) -> Mapping[str, Any]:
        """Return what the device's own set-up says of registries (`node.images`)."""
