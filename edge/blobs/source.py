"""The interface of everything that provides packs: a hub, a neighbour or an offline bundle."""

from collections.abc import Sequence
from contextlib import AbstractContextManager
from typing import Protocol

from edge.blobs.image_index import ImageIndex
from edge.blobs.packs import Stream


class PackSource(Protocol):
    """Provides images as packs. Nothing that it returns is trusted.

    Methods block. They raise `TemporaryError` if a retry may succeed, and any other `EdgeError`
    if the source lacks the image or refuses to send it.
    """

    @property
    def name(self) -> str:
        """Return the source's name for messages: "the hub", a device's name or "the bundle"."""

    def fetch_index(self, image_id: str) -> ImageIndex:
        """Return an image's index, checked against the ID with `decode_index`."""

    def open_pack(
        self, image_id: str, digest: str, bases: Sequence[str], first_piece: int = 0
    ) -> AbstractContextManager[Stream]:
        """Open the pack of one layer of an image: the header, then the pieces from ``first_piece``.

        ``bases`` are the diff IDs that the caller can read. The pack may be a delta against them.
        """

    def close(self) -> None:
        """Close any open connection."""
