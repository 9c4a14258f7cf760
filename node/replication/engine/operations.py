"""The changes that turn one state of a folder into another.

Each operation sets a final value, so a list of them can be applied again from its start after a
power cut. Paths are bytes, begin with a volume's name, and never lead through a symbolic link.
"""

import hashlib
import re
import sys
import zlib
from collections.abc import Collection, Sequence
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct

from edge.errors import WireError
from edge.util import decoding, xattrs
from edge.util.units import KIB, MIB

BLOCK_BYTES = 4096
"""Blocks are compared one by one."""
CHUNK_BYTES = MIB
"""The part of a file that is read at once."""
DIGEST_BYTES = 16
QUICK_HASH_BITS = 64
BATCH_MAX_BYTES = 4 * MIB
SAMPLE_BYTES = KIB
SAMPLE_STEP = 61 * KIB
"""The distance between the samples of a batch. It is prime, so that they hit all parts of pages."""
SET_ID_BITS = 0o6000
XATTRS_MAX_BYTES = 256 * KIB
"""The most bytes of one entry's extended attributes, so that a batch keeps within its limit."""
LINK_XATTR = xattrs.RESERVED_PREFIX + b"link"
"""In a copy: the same value marks the files that are hard links of each other in the volume."""
MAX_DEPTH = 200
NAME_MAX_BYTES = 255
ZERO_BLOCK, ZERO_DIGEST = bytes(BLOCK_BYTES), bytes(DIGEST_BYTES)
"""A block of zeros has the same digest as a hole, so sparse files stay sparse."""

Kind = Literal["folder", "file", "link", "fifo"]
Offset = Annotated[int, Meta(ge=0, lt=1 << 60)]
OwnerId = Annotated[int, Meta(ge=0, lt=(1 << 32) - 1)]


class Shape(Struct, frozen=True, array_like=True, gc=False):
    """A folder entry's type, with a file's size or a link's target."""

    kind: Kind
    size: Offset = 0
    target: Annotated[bytes, Meta(max_length=4095)] = b""


class Attributes(Struct, frozen=True, array_like=True, gc=False):
    """A folder entry's owner, permissions and modification time."""

    uid: OwnerId
    gid: OwnerId
    mode: Annotated[int, Meta(ge=0, le=0o7777)]
    mtime_ns: Annotated[int, Meta(ge=-(1 << 63), le=(1 << 63) - 1)]
    extended: xattrs.Xattrs = ()
    """The extended attributes, with ACLs and `LINK_XATTR`. Release 0.6.0 ignores this field."""

    @property
    def basic(self) -> tuple[int, int, int, int]:
        """Return what release 0.6.0 encodes, for the digests that both releases store."""
        return self.uid, self.gid, self.mode, self.mtime_ns


class _Operation(Struct, frozen=True, array_like=True, gc=False):
    path: bytes


class Put(_Operation, frozen=True, tag=0):
    """Create an entry in place of anything of another type, or resize a file."""

    shape: Shape


class Write(_Operation, frozen=True, tag=1):
    """Overwrite a part of a file."""

    offset: Offset
    data: bytes


class SetAttributes(_Operation, frozen=True, tag=2):
    """Set a file's attributes. This comes last, because other operations change its time."""

    attributes: Attributes


class Delete(_Operation, frozen=True, tag=3):
    """Remove an entry with everything below it."""


class Digests(_Operation, frozen=True, tag=4):
    """The block digests of one chunk. Only a listing of a copy has these, in place of `Write`."""

    chunk: Offset
    digests: Annotated[bytes, Meta(max_length=CHUNK_BYTES // BLOCK_BYTES * DIGEST_BYTES)]


class Cut(_Operation, frozen=True, tag=5):
    """An entry in a restore point's delta that limits how much of a file comes from the base.

    When the point is restored, only the first ``size`` bytes of the base's file are used. With a
    size of 0, the file or folder in the base is not used at all.
    """

    size: Offset


Operation = Put | Write | SetAttributes | Delete
ListingItem = Put | SetAttributes | Digests
OPERATIONS_DECODER = msgspec.msgpack.Decoder(list[Operation])
LISTING_DECODER = msgspec.msgpack.Decoder(list[ListingItem])
_ZERO_HASH = hashlib.sha256(ZERO_BLOCK).digest()
_NAME = rb"(?!\.\.?(?:/|\Z))[^/\0]{1,%d}+" % NAME_MAX_BYTES
_VALID_PATH = re.compile(rb"%b(?:/%b){0,%d}+" % (_NAME, _NAME, MAX_DEPTH - 1))
"""At most `MAX_DEPTH` names, none of which is empty, too long, ``.`` or ``..``."""


def block_digests(data: bytes) -> bytes:
    """Return the digests of a chunk's blocks; the last block is padded with zeros."""
    digests = b""
    for at in range(0, len(data), BLOCK_BYTES):
        digest = hashlib.sha256(data[at : at + BLOCK_BYTES].ljust(BLOCK_BYTES, b"\0")).digest()
        digests += ZERO_DIGEST if digest == _ZERO_HASH else digest[:DIGEST_BYTES]
    return digests


def quick_hash(data: bytes) -> int:
    """Return a hash of a chunk that is valid only in this process.

    It is SipHash with a random key, and ten times as fast as `block_digests` on a processor without
    SHA instructions. Two chunks collide with a probability of about 2^-64.
    """
    if sys.hash_info.width < QUICK_HASH_BITS:
        return hash(data) << 32 | zlib.crc32(data)
    return hash(data)


def changed_ranges(old: bytes, new: bytes) -> list[tuple[int, int]]:
    """Return the byte ranges of a chunk whose digests differ. Missing old blocks are zeros."""
    if not old and new and ZERO_DIGEST not in new:
        return [(0, len(new) // DIGEST_BYTES * BLOCK_BYTES)]
    old = old.ljust(len(new), b"\0")
    ranges: list[tuple[int, int]] = []
    for at in range(0, len(new), DIGEST_BYTES):
        if old[at : at + DIGEST_BYTES] != new[at : at + DIGEST_BYTES]:
            start = at // DIGEST_BYTES * BLOCK_BYTES
            is_adjacent = ranges and ranges[-1][1] == start
            ranges.append((ranges.pop()[0] if is_adjacent else start, start + BLOCK_BYTES))
    return ranges


def encoded_size(item: Operation | ListingItem | Cut) -> int:
    """Return an upper bound for the size of an encoded item."""
    size = 64 + len(item.path)
    if type(item) is Write:  # several times as fast as a `match` on classes
        size += len(item.data)
    elif type(item) is Put:
        size += len(item.shape.target)
    elif type(item) is Digests:
        size += len(item.digests)
    elif type(item) is SetAttributes and item.attributes.extended:
        size += xattrs_size(item.attributes.extended)
    return size


def xattrs_size(extended: xattrs.Xattrs) -> int:
    return sum(16 + len(name) + len(value) for name, value in extended)


def encode_batch(items: Sequence[Operation | ListingItem | Cut]) -> bytes:
    """Encode some items, and compress them unless samples do not shrink, as with images."""
    data = msgspec.msgpack.encode(items)
    sample = b"".join(data[at : at + SAMPLE_BYTES] for at in range(0, len(data), SAMPLE_STEP))
    is_worthwhile = len(data) < 8 * SAMPLE_STEP or len(zlib.compress(sample, 1)) < 0.9 * len(sample)
    return zlib.compress(data, 1 if is_worthwhile else 0)


def decode_batch[ItemT](data: bytes, decoder: msgspec.msgpack.Decoder[list[ItemT]]) -> list[ItemT]:
    """Decode a batch; raise `WireError` if it is malformed or too large."""
    try:
        return decoder.decode(zlib.decompressobj().decompress(data, BATCH_MAX_BYTES))
    except (zlib.error, *decoding.DECODE_ERRORS) as error:
        raise WireError(f"cannot decode the changes: {error}") from error


def check_operation(operation: Operation, volumes: Collection[bytes]) -> None:
    """Raise `WireError` unless an operation stays inside these volumes."""
    volume, _, inner_path = operation.path.partition(b"/")
    is_valid = _VALID_PATH.fullmatch(operation.path) is not None
    if isinstance(operation, Put):
        shape = operation.shape
        is_valid &= bool(inner_path) or shape.kind == "folder"
        is_valid &= shape.kind != "link" or (bool(shape.target) and b"\0" not in shape.target)
    elif isinstance(operation, Write):
        is_valid &= bool(inner_path)
    elif isinstance(operation, SetAttributes) and operation.attributes.extended:
        is_valid &= xattrs_size(operation.attributes.extended) <= XATTRS_MAX_BYTES
    if not is_valid or not (volume in volumes or isinstance(operation, Delete)):
        raise WireError(f"cannot apply a change to {operation.path[:200]!r}: invalid path")
