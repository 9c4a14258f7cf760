"""Parses image manifests, and estimates the disk space that a pull needs.

Podman keeps every downloaded layer until the last one is unpacked. A layer's unpacked
size is in its gzip footer (RFC 1952, ISIZE); without that, a typical ratio is used.
"""

import hashlib
from collections.abc import Iterable, Mapping

import msgspec

from edge.errors import WireError

MAX_UNPACK_RATIO = 8
"""Unpacked size per compressed byte, for the most compressible layers."""
TYPICAL_UNPACK_RATIO = 2
"""Unpacked size per compressed byte, for a typical layer.

The estimate in `node.device.disk_space` also adds the size of the download.
"""
GZIP_SIZE_FIELD_BYTES = 4  # the unpacked size modulo 2**32
MIN_UNPACK_RATIO = 0.99  # incompressible data grows slightly when compressed


class ImageLayer(msgspec.Struct, frozen=True):
    """A compressed layer or config blob in an image manifest."""

    digest: str
    size: int


class ImageManifest(msgspec.Struct, frozen=True):
    """The fields that we read of one architecture's image manifest."""

    config: ImageLayer
    layers: tuple[ImageLayer, ...] = ()


def parse_manifest(body: bytes, digest: str) -> ImageManifest:
    """Parse an image manifest; raise `WireError` unless its digest is ``digest``."""
    actual = f"sha256:{hashlib.sha256(body).hexdigest()}"
    if actual != digest:
        raise WireError(f"cannot use the image manifest: got digest {actual} instead of {digest}")
    try:
        return msgspec.json.decode(body, type=ImageManifest)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise WireError(f"cannot read the manifest {digest}: {error}") from error


def unpacked_size(tail: bytes, size: int) -> int:
    """Return a layer's unpacked size, given its last four bytes and its ``size``.

    The footer covers only the last gzip member and wraps at 4 GiB. If its value is
    implausible, a typical ratio is used.
    """
    stated = int.from_bytes(tail, "little") if len(tail) == GZIP_SIZE_FIELD_BYTES else 0
    return stated if stated >= MIN_UNPACK_RATIO * size else TYPICAL_UNPACK_RATIO * size


def peak_disk_bytes(layers: Iterable[ImageLayer], unpacked: Mapping[str, int]) -> int:
    """Return the peak disk use in bytes of downloading and unpacking layers."""
    return sum(e.size + unpacked.get(e.digest, TYPICAL_UNPACK_RATIO * e.size) for e in layers)


def worst_case_disk_bytes(layers: Iterable[ImageLayer]) -> int:
    """Return the peak disk use if all layers are highly compressed."""
    return sum((1 + MAX_UNPACK_RATIO) * each.size for each in layers)
