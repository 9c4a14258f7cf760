"""The bodies of the remote call ``wipe``, which removes all of Tutti's data from a device."""

from typing import Annotated

from msgspec import Meta, Struct

from edge.model import Value


class WipeRequest(Value, frozen=True, kw_only=True):
    """Start a wipe, or ask about the one with this ID. The response is a `WipeStatus`."""

    id: Annotated[str, Meta(pattern=r"\A[0-9a-f]{16}\Z")]


class WipeStatus(Struct, frozen=True, kw_only=True):
    """The result of a wipe, as the device stores and returns it."""

    id: str
    has_ended: bool = False
    problems: tuple[str, ...] = ()
    """Why some data is still on the device."""
    other_images: tuple[str, ...] = ()
    """The images that stay, because Tutti did not pull them or another program uses them."""
    has_destroyed_key: bool = False
    """Whether the device was encrypted, and has erased its key from the disk and from memory."""
