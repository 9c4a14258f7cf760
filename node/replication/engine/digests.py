"""Digests of whole volumes, which show whether a former primary wrote after its last sync."""

import hashlib
import os
import stat
import zlib
from collections.abc import Iterable, Iterator
from pathlib import Path

import msgspec
from msgspec import Struct

from node.replication.engine import reading
from node.replication.engine.applier import open_folder
from node.replication.engine.index import CopyIndex
from node.replication.engine.operations import Attributes, Shape


class VolumesDigest(Struct, frozen=True, array_like=True):
    """A digest that identifies the contents of a set of volumes."""

    file_times: int
    """A checksum of the files' sizes and times, which reveals most changes without reading."""
    contents: bytes
    """A digest of the contents. After a power cut, a changed file may still have its old time."""


def digest_index(index: CopyIndex) -> VolumesDigest:
    """Return the digest of the volumes, computed from the sender's index of their files."""
    contents = hashlib.sha256()
    file_times = 0
    for path, encoded, attributes in index.sorted_entries():
        contents.update(msgspec.msgpack.encode((path, encoded, attributes)))
        shape = msgspec.msgpack.decode(encoded, type=Shape)
        if shape.kind == "file" and attributes:
            mtime_ns = msgspec.msgpack.decode(attributes, type=Attributes).mtime_ns
            file_times += _time_checksum(shape.size, mtime_ns)
    for path, chunk, digests in index.sorted_chunks():
        if trimmed := digests.rstrip(b"\0"):  # zeros are equal to a hole
            contents.update(msgspec.msgpack.encode((path, chunk, trimmed)))
    return VolumesDigest(file_times, contents.digest())


def read_file_times(folders: Iterable[str]) -> int:
    """Return the checksum of the sizes and times of all files in these volume folders."""
    return sum(_time_checksum(each.st_size, each.st_mtime_ns) for each in _files(folders))


def read_last_write_time(folders: Iterable[str]) -> float:
    """Return the wall time of the last write to any file in these folders.

    A modification time that a program has set in the future is replaced by the file's ``ctime``.
    """
    return max((min(each.st_mtime, each.st_ctime) for each in _files(folders)), default=0.0)


def _files(folders: Iterable[str]) -> Iterator[os.stat_result]:
    for folder in folders:
        with open_folder(Path(folder)) as descriptor:
            yield from (e for _, e in reading.walk(descriptor) if stat.S_ISREG(e.st_mode))


def _time_checksum(size: int, mtime_ns: int) -> int:
    return zlib.crc32(b"%d %d" % (size, mtime_ns))
