"""Reads any range of a layer's original tar from Podman's storage folder, without a copy.

Podman keeps a layer unpacked, and the rest of its tar (headers and padding) in a ``tar-split``
file. That layout is not an API, and the files may have been damaged, so the caller must verify
the digest of the result, and treat a `StoreError` as "the layer is not here".
"""

import base64
import bisect
import gzip
import os
import stat
import zlib
from array import array
from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache
from itertools import islice
from pathlib import Path

import msgspec

from edge.blobs import image_index, podman_store
from edge.blobs.image_index import ImageIndex
from edge.blobs.podman_store import StorageEntry
from edge.errors import StoreError, WireError
from edge.util import decoding

SEGMENT_TYPE = 2  # a tar-split entry with raw bytes; the other type names a file
BLOCK_ENTRIES = 64
"""How many tar-split entries are compressed together in memory. They are mostly zeros."""
CACHED_BLOCKS = 4


class _Entry(msgspec.Struct, frozen=True, gc=False):
    """A line of a tar-split file."""

    type: int
    name: str = ""
    name_raw: bytes = b""
    size: int = 0
    payload: bytes | None = None

    @property
    def length(self) -> int:
        return len(self.payload or b"") if self.type == SEGMENT_TYPE else self.size


_ENTRY_DECODER = msgspec.json.Decoder(_Entry)


class StoredFile(msgspec.Struct, frozen=True):
    """A blob that is a file, or the start of a partition."""

    path: str
    size: int

    def read(self, offset: int, length: int) -> bytes:
        """Return a range of the blob; fewer bytes at its end, or if the file was truncated."""
        try:
            with Path(self.path).open("rb", buffering=0) as file:
                return os.pread(file.fileno(), max(0, min(length, self.size - offset)), offset)
        except OSError as error:
            raise StoreError(f"cannot read {self.path}: {error.strerror}") from error


class StoredLayer:
    """The tar of one layer. Nothing is read from the disk before the first call of `read`."""

    def __init__(self, store: Path, entry: StorageEntry) -> None:
        self.size = entry.diff_size
        self._store = store
        self._entry = entry
        self._folder = Path()
        self._offsets = array("Q")
        self._blocks: list[bytes] = []
        self._block = lru_cache(CACHED_BLOCKS)(self._decode_block)

    @property
    def is_readable(self) -> bool:
        """Return whether the layer is stored in a known layout. It may still be damaged."""
        return podman_store.layer_folder(self._store, self._entry.id) is not None

    def read(self, offset: int, length: int) -> bytes:
        """Return a range of the tar; fewer bytes at its end, or if a file was truncated."""
        try:
            if not self._blocks:
                self._load_tar_split()
            return b"".join(self._read_parts(offset, min(offset + length, self.size)))
        except (OSError, EOFError, ValueError, zlib.error, *decoding.DECODE_ERRORS) as error:
            problem = f"cannot read layer {self._entry.diff_digest} in {self._store}"
            raise StoreError(f"{problem}: {error}") from error

    def _read_parts(self, start: int, end: int) -> Iterator[bytes]:
        first = max(0, bisect.bisect_right(self._offsets, start) - 1)
        for number in range(first, bisect.bisect_left(self._offsets, end)):
            offset = self._offsets[number]
            for entry in self._block(number):
                low = max(start - offset, 0)
                high = min(end - offset, entry.length)
                offset += entry.length
                if low >= high:
                    continue
                if entry.type == SEGMENT_TYPE:
                    yield (entry.payload or b"")[low:high]
                else:
                    yield _read_file(self._folder, entry.name_raw or entry.name.encode(), low, high)

    def _load_tar_split(self) -> None:
        path = next(self._store.glob(f"*-layers/{self._entry.id}.tar-split.gz"), None)
        if path is None:
            raise FileNotFoundError("it has no tar-split file")
        folder = podman_store.layer_folder(self._store, self._entry.id)
        if folder is None:
            raise ValueError("only Podman can read this storage driver's files")
        offsets = array("Q")
        blocks = []
        offset = 0
        with gzip.open(path) as file:
            while lines := list(islice(file, BLOCK_ENTRIES)):
                offsets.append(offset)
                offset += sum(_ENTRY_DECODER.decode(each).length for each in lines)
                blocks.append(zlib.compress(b"".join(lines), 1))
        self._folder = folder
        self._offsets = offsets
        self._blocks = blocks

    def _decode_block(self, number: int) -> list[_Entry]:
        return _ENTRY_DECODER.decode_lines(zlib.decompress(self._blocks[number]))


def open_layers(store: Path) -> dict[str, StoredLayer]:
    """Return the complete layers in Podman's storage folder, by diff ID."""
    entries = podman_store.stored_layers(store).values()
    return {e.diff_digest: StoredLayer(store, e) for e in entries if e.is_complete}


def read_config(store: Path, image_id: str) -> bytes | None:
    """Return an image's configuration, or None if it is missing or does not match the ID."""
    hexadecimal = image_id.removeprefix("sha256:")
    if not hexadecimal.isalnum():
        return None
    name = "=" + base64.b64encode(image_id.encode()).decode()
    for path in store.glob(f"*-images/{hexadecimal}/{name}"):
        with suppress(OSError):
            if image_index.sha256_digest(config := path.read_bytes()) == image_id:
                return config
    return None


def read_index(store: Path, image_id: str) -> ImageIndex | None:
    """Return a stored image's index, or None unless it has the layers that its config lists."""
    config = read_config(store, image_id)
    image = podman_store.stored_images(store).get(image_id.removeprefix("sha256:"))
    if config is None or image is None:
        return None
    layers = podman_store.stored_layers(store)
    chain = [layers.get(each) for each in podman_store.layer_chain(image, layers)][::-1]
    complete = [each for each in chain if each is not None and each.is_complete]
    try:
        expected = image_index.diff_ids(config)
    except WireError:
        return None
    if len(complete) != len(chain) or tuple(each.diff_digest for each in complete) != expected:
        return None
    return ImageIndex(config, tuple(each.diff_size for each in complete))


def has_wrong_layers(store: Path, image_id: str) -> bool:
    """Return whether a stored image provably has other layers than its config lists.

    Podman 4.3 does not compare an image's layers with its configuration. A store that cannot be
    read proves nothing, and neither does a layer without a diff ID, as after a zstd:chunked pull.
    """
    image = podman_store.stored_images(store).get(image_id.removeprefix("sha256:"))
    config = read_config(store, image_id)
    if image is None or config is None:
        return False
    layers = podman_store.stored_layers(store)
    chain = list(podman_store.layer_chain(image, layers))[::-1]
    if any(each not in layers for each in chain) or (image.layer and not chain):
        return False
    try:
        expected = image_index.diff_ids(config)
    except WireError:
        return False
    actual = [layers[each].diff_digest for each in chain]
    pairs = zip(actual, expected, strict=False)
    return len(actual) != len(expected) or any(a and a != b for a, b in pairs)


def _read_file(folder: Path, name: bytes, start: int, end: int) -> bytes:
    """Read part of a regular file. An image's author chooses the names, so no link is followed."""
    *parents, last = os.path.normpath(b"/" + name.lstrip(b"/")).split(b"/")
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        for part in filter(None, parents):
            descriptor = _descend(descriptor, part, os.O_DIRECTORY)
        if not stat.S_ISREG(os.stat(last, dir_fd=descriptor, follow_symlinks=False).st_mode):
            raise OSError(f"{name!r} is not a regular file")
        descriptor = _descend(descriptor, last, os.O_NONBLOCK)
        return os.pread(descriptor, end - start, start)
    finally:
        os.close(descriptor)


def _descend(folder: int, name: bytes, flags: int) -> int:
    """Open an entry of a folder, and close the folder if that succeeds."""
    descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | flags, dir_fd=folder)
    os.close(folder)
    return descriptor
