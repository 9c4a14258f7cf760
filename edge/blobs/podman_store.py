"""Reads the image and layer lists from Podman's storage folder (containers/storage).

Podman's API does not list layers, which versions of an image mostly share. Anything
unreadable counts as missing.
"""

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.util import decoding

READABLE_DRIVERS = ("overlay", "vfs")


class StorageEntry(msgspec.Struct, frozen=True, rename="kebab"):
    """The fields that we read of an image or layer in Podman's storage."""

    id: str
    parent: str = ""
    """For a layer: the ID of its parent layer."""
    layer: str = ""
    """For an image: the ID of its top layer."""
    names: tuple[str, ...] | None = None
    compressed_diff_digest: str = ""
    diff_digest: str = ""
    diff_size: int = 0
    """For a layer: the size of its uncompressed tar."""
    flags: Mapping[str, object] | None = None

    @property
    def is_complete(self) -> bool:
        """Return whether this is an image layer that Podman has finished writing."""
        return bool(self.diff_digest) and not (self.flags or {}).get("incomplete")


def stored_layers(store: Path) -> Mapping[str, StorageEntry]:
    """Return all stored layers, by ID."""
    return _read(store, "*-layers/layers.json")


def stored_images(store: Path) -> Mapping[str, StorageEntry]:
    """Return all stored images, by ID without ``sha256:``."""
    return _read(store, "*-images/images.json")


def layer_folder(store: Path, layer: str) -> Path | None:
    """Return where a layer's files belong, or None for an unknown layout, such as Btrfs."""
    for driver in READABLE_DRIVERS:
        if (store / f"{driver}-layers/{layer}.tar-split.gz").exists():
            if driver == "vfs":
                return store / driver / "dir" / layer
            has_composefs = (store / driver / layer / "composefs-data").exists()
            return None if has_composefs else store / driver / layer / "diff"
    return None


def layer_digests(store: Path) -> frozenset[str]:
    """Return the compressed and uncompressed digests of all stored layers."""
    pairs = ((e.compressed_diff_digest, e.diff_digest) for e in stored_layers(store).values())
    return frozenset(digest for pair in pairs for digest in pair if digest)


def layer_chain(image: StorageEntry, layers: Mapping[str, StorageEntry]) -> Iterator[str]:
    """Yield the IDs of an image's layers, from the top down."""
    at = image.layer
    left = len(layers)
    while at and left:
        yield at
        at = layers[at].parent if at in layers else ""
        left -= 1


def images_with_layers(store: Path, diff_ids: Collection[str]) -> tuple[str, ...]:
    """Return the IDs of the images that have any of these layers, with ``sha256:``."""
    layers = stored_layers(store)
    wanted = {each.id for each in layers.values() if each.diff_digest in diff_ids}
    images = stored_images(store).values()
    return tuple(f"sha256:{e.id}" for e in images if not wanted.isdisjoint(layer_chain(e, layers)))


def _read(store: Path, pattern: str) -> Mapping[str, StorageEntry]:
    entries: dict[str, StorageEntry] = {}
    for file in store.glob(pattern):
        with suppress(OSError, *decoding.DECODE_ERRORS):
            listed = msgspec.json.decode(file.read_bytes(), type=list[StorageEntry])
            entries |= {each.id: each for each in listed}
    return entries
