"""A subprocess that checks an image's files for corruption on disk.

A power cut can truncate files, and a worn card can garble them. Podman notices neither,
but it stores each file's size and checksum (``tar-split``). The check reads the whole
image, at about 100 MiB per second.
"""

import base64
import gzip
import os
import sys
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.blobs import podman_store
from edge.util import decoding

TAR_SPLIT_FILE_TYPE = 1  # in tar-split
READ_CHUNK_BYTES = 64 * 1024
NICENESS = 19  # the lowest CPU priority
CRC_BITS = 64
CRC_MASK = (1 << CRC_BITS) - 1
CRC_POLYNOMIAL_SHIFTS = (60, 61, 63, 64)  # one per polynomial term, counted from the lowest bit


class ImageDamage(msgspec.Struct, frozen=True, kw_only=True):
    """The first corrupt file of an image; ``file`` is empty if it is intact."""

    file: str = ""
    images: tuple[str, ...] = ()
    """IDs of all images that share a damaged layer, without ``sha256:``."""


class _Entry(msgspec.Struct, frozen=True):
    """A file's tar-split entry; an empty file has no checksum payload."""

    type: int
    name: str = ""
    size: int = 0
    payload: str | None = None


def check_image_integrity(store: Path, image_id: str) -> ImageDamage:
    """Check an image for corrupt files; a missing image counts as intact."""
    layers = podman_store.stored_layers(store)
    images = podman_store.stored_images(store)
    if image_id not in images:
        return ImageDamage()
    chain = podman_store.layer_chain(images[image_id], layers)
    corrupt = {layer: file for layer in chain if (file := next(_corrupt_files(store, layer), ""))}
    chains = {each.id: podman_store.layer_chain(each, layers) for each in images.values()}
    sharing = (image for image, used in chains.items() if not corrupt.keys().isdisjoint(used))
    return ImageDamage(file=next(iter(corrupt.values()), ""), images=tuple(sorted(sharing)))


def _corrupt_files(store: Path, layer: str) -> Iterator[str]:
    """Yield the files of a layer that differ from what was pulled; none if that is unknown."""
    folder = podman_store.layer_folder(store, layer)
    if folder is None:
        return
    for metadata in store.glob(f"*-layers/{layer}.tar-split.gz"):
        try:
            for entry in _files(metadata):
                if entry.size and not _is_intact(folder, entry):
                    yield entry.name
        except (OSError, EOFError, zlib.error, *decoding.DECODE_ERRORS):
            yield f"the metadata of layer {layer[:12]}"


def _files(metadata: Path) -> Iterator[_Entry]:
    """Yield the tar-split entry of each file in a layer."""
    if not metadata.stat().st_size:
        raise EOFError  # gzip would take that for no files
    with gzip.open(metadata) as lines:
        for line in lines:
            entry = msgspec.json.decode(line, type=_Entry)
            if entry.type == TAR_SPLIT_FILE_TYPE:
                yield entry


def _is_intact(folder: Path, entry: _Entry) -> bool:
    path = folder / entry.name.lstrip("/")
    try:
        if path.lstat().st_size != entry.size:
            return False
        crc = 0
        with path.open("rb") as file:
            while part := file.read(READ_CHUNK_BYTES):
                crc = crc64(part, crc)
    except PermissionError:
        return True  # the sandboxed daemon may not read every file
    except OSError:
        return False
    return base64.b64encode(crc.to_bytes(8, "big")).decode() == entry.payload


def crc64(data: bytes, before: int = 0) -> int:
    """Return the CRC-64 (ISO 3309) that Podman stores; ``before`` is that of earlier data.

    Python has none, and a byte loop would take minutes per image. Here the data is one big
    integer, and each step folds half of it into the rest, using
    ``x**64 = x**4 + x**3 + x + 1``, which stays true when both sides are squared.
    """
    value = int.from_bytes(data, "little") ^ before ^ CRC_MASK
    left = 8 * len(data)
    while left:
        scale = _scale(left)
        size = min(left, CRC_POLYNOMIAL_SHIFTS[0] * scale)
        low = value & ((1 << size) - 1)
        for each in CRC_POLYNOMIAL_SHIFTS:
            value ^= low << (each * scale)
        value >>= size
        left -= size
    return value ^ CRC_MASK


def _scale(left: int) -> int:
    """Return the largest power-of-two block size at which `crc64` can process ``left`` bits."""
    widest = (left + CRC_BITS) // (CRC_POLYNOMIAL_SHIFTS[0] + CRC_POLYNOMIAL_SHIFTS[-1])
    scale: int = 1 << max(0, widest.bit_length() - 1)
    return scale


def main() -> None:
    """Check the image given as ``STORE IMAGE_ID``, and print the result as JSON."""
    with suppress(OSError):  # a unit's filter may forbid it
        os.nice(NICENESS)
    store, image_id = sys.argv[1:]
    sys.stdout.buffer.write(msgspec.json.encode(check_image_integrity(Path(store), image_id)))


if __name__ == "__main__":
    main()
