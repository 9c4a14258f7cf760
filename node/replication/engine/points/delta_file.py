"""A reverse delta: the operations that turn a volume back into an earlier state.

The file is a sequence of compressed, checksummed batches, and is only appended to. The catalogue
records how many of its bytes are valid, so an interrupted append changes nothing.
"""

import errno
import os
import struct
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from edge.errors import StoreError, WireError
from edge.util import files
from node.replication.engine import copy_store, operations, snapshots
from node.replication.engine.copy_store import Growth
from node.replication.engine.operations import (
    BATCH_MAX_BYTES,
    Cut,
    Delete,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)

HEADER = struct.Struct(">II")
"""A batch's length and CRC-32."""
Record = Operation | Cut
RECORDS_DECODER = msgspec.msgpack.Decoder(list[Record])


def random_name() -> str:
    return os.urandom(8).hex()


class Delta(Struct, frozen=True, array_like=True):
    """The valid part of a delta file. An empty delta has no file."""

    name: str = field(default_factory=random_name)
    length: int = 0
    data_bytes: int = 0
    """The size of its blocks before compression."""
    deletions: int = 0
    """How many `Delete` records were added since it was last compacted."""


class DamagedDeltaError(StoreError):
    """A delta file is missing or fails its checksum."""

    def __init__(self, delta: Delta) -> None:
        super().__init__("the stored changes of a restore point are damaged")
        self.name = delta.name


def read_records(folder: Path, delta: Delta) -> Iterator[Record]:
    """Yield a delta's records in the order in which they were saved."""
    if not delta.length:
        return
    try:
        with (folder / delta.name).open("rb") as file:
            while file.tell() < delta.length:
                length, checksum = HEADER.unpack(file.read(HEADER.size))
                encoded = file.read(min(length, BATCH_MAX_BYTES))
                if len(encoded) != length or zlib.crc32(encoded) != checksum:
                    raise DamagedDeltaError(delta)
                yield from operations.decode_batch(encoded, RECORDS_DECODER)
    except (struct.error, WireError) as error:
        raise DamagedDeltaError(delta) from error
    except OSError as error:
        if error.errno in {errno.ENOENT, errno.EIO}:
            raise DamagedDeltaError(delta) from error
        raise


def append_records(folder: Path, delta: Delta, records: Iterable[Record], spared: Growth) -> Delta:
    """Extend a delta durably. It leaves ``spared`` free on the disk, besides the reserve."""
    path = folder / delta.name
    start = delta.length
    for batch in snapshots.batches(records):
        encoded = operations.encode_batch(batch)
        files.make_folder(folder)
        copy_store.require_space(folder, Growth(spared.size + len(encoded), spared.inodes))
        with path.open("r+b" if delta.length else "wb") as file:
            file.seek(delta.length)
            file.write(HEADER.pack(len(encoded), zlib.crc32(encoded)) + encoded)
        delta = replace(
            delta,
            length=delta.length + HEADER.size + len(encoded),
            data_bytes=delta.data_bytes + sum(len(e.data) for e in batch if isinstance(e, Write)),
            deletions=delta.deletions + sum(isinstance(each, Delete) for each in batch),
        )
    if delta.length > start:
        with path.open("rb") as file:
            os.fdatasync(file.fileno())
        if not start:
            files.sync_folder(folder)
    return delta


def undo_operations(folder: Path, delta: Delta) -> Iterator[Operation]:
    """Yield the operations that undo the changes since the delta's restore point."""
    for record in read_records(folder, delta):
        if isinstance(record, Cut) and record.size:
            yield Put(record.path, Shape("file", record.size))
        elif isinstance(record, Cut):
            yield Delete(record.path)
    yield from (e for e in read_records(folder, delta) if isinstance(e, Put | Write | Delete))
    yield from (e for e in read_records(folder, delta) if isinstance(e, SetAttributes))
