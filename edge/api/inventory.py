"""API types for the inventory: the system and the images of each device."""

from typing import Annotated

from msgspec import Struct

from edge.api import doc
from edge.api.nodes import Timestamp
from edge.names import Counter


class InventoryImage(Struct, frozen=True, kw_only=True, gc=False):
    """An image that a replica runs.

    `image`, `tag` and `digest` are empty if the hub does not know which image that is.
    """

    replica: str
    revision: Annotated[Counter, doc("the deployment's revision; 0 if it is not reported")]
    image: Annotated[str, doc("registry and repository")] = ""
    tag: str = ""
    digest: Annotated[str, doc("the digest that the operator signed")] = ""


class InventoryRow(Struct, frozen=True, kw_only=True, gc=False):
    """A device as of its last report. Whatever it has not reported is empty or null."""

    name: str
    site: str
    state: str
    last_seen: Timestamp = 0.0
    board: str = ""
    architecture: str = ""
    system: Annotated[str, doc("the operating system's name and version")] = ""
    kernel: str = ""
    podman: str = ""
    tutti: str = ""
    reboot_required: Annotated[bool | None, doc("whether /run/reboot-required exists")] = None
    proxy: Annotated[str, doc("host and port of the device's HTTP proxy")] = ""
    python: Annotated[str, doc("the version of the Python that runs the daemon")] = ""
    openssl: Annotated[str, doc("the version of that Python's OpenSSL")] = ""
    encryption: Annotated[str, doc("`no`, `yes`, `locked` or `unconfirmed`")] = ""
    unlockers: Annotated[
        tuple[str, ...], doc("who can unlock it: `hub`, `neighbour:NAME` and `operator:NAME`")
    ] = ()
    images: tuple[InventoryImage, ...] = ()


class InventoryPage(Struct, frozen=True, kw_only=True):
    """A page of the inventory, by device name."""

    devices: tuple[InventoryRow, ...] = ()
    next: Annotated[str, doc("cursor to pass as `after` for the next page, or empty")] = ""
