"""Reads, measures and copies the file tree of a volume. Symbolic links are never followed."""

import hashlib
import os
import stat
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import groupby
from pathlib import Path
from typing import NamedTuple

import msgspec

from node.replication.engine import copy_store, reading, snapshots
from node.replication.engine.applier import Applier, open_folder
from node.replication.engine.copy_store import Growth
from node.replication.engine.index import CopyIndex
from node.replication.engine.operations import (
    BLOCK_BYTES,
    CHUNK_BYTES,
    DIGEST_BYTES,
    Attributes,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)
from node.replication.engine.scanner import ScanPass

SECTOR_BYTES = 512
"""The unit of ``st_blocks``."""


class TreeEntry(NamedTuple):
    """An open folder entry. Its path begins with the volume's name."""

    path: bytes
    descriptor: int
    status: os.stat_result
    target: bytes

    @property
    def shape(self) -> Shape:
        return reading.shape_of(self.status, self.target)

    @property
    def attributes(self) -> Attributes:
        return reading.read_attributes(self.descriptor, self.status)[0]

    @property
    def size(self) -> int:
        """Return a file's bytes without its holes."""
        return min(self.shape.size, self.status.st_blocks * SECTOR_BYTES)


@contextmanager
def open_child(parent: int, path: bytes) -> Iterator[TreeEntry | None]:
    """Open the last name of a path; yield None if it is missing, a socket or a device file."""
    name = path.rpartition(b"/")[2]
    try:
        status = os.lstat(name, dir_fd=parent)
    except FileNotFoundError:
        status = None
    if status is None or stat.S_IFMT(status.st_mode) not in reading.KINDS:
        yield None
        return
    with reading.open_entry(parent, name, status) as opened:
        yield TreeEntry(path, *opened) if opened else None


def children(entry: TreeEntry) -> Iterator[TreeEntry]:
    """Yield a folder's entries; nothing for other kinds."""
    if stat.S_ISDIR(entry.status.st_mode):
        for name, _ in reading.list_folder(entry.descriptor, entry.path):
            with open_child(entry.descriptor, entry.path + b"/" + name) as child:
                if child is not None:
                    yield child


class Selection(NamedTuple):
    """A path in a volume, with the folders above it and everything below it."""

    steps: tuple[bytes, ...] = ()
    is_listing: bool = False
    """Whether it ends at the path's own entries, and has no contents of files."""

    def includes(self, path: bytes) -> bool:
        names = path.split(b"/")[1:]  # the first is the volume's
        if self.is_listing and len(names) > len(self.steps) + 1:
            return False
        return all(name == step for name, step in zip(names, self.steps, strict=False))

    def needs(self, change: Operation) -> bool:
        return self.includes(change.path) and not (self.is_listing and isinstance(change, Write))


EVERYTHING = Selection()


def entries(base: Path, volume: str, selection: Selection = EVERYTHING) -> Iterator[TreeEntry]:
    """Yield the selected entries of a volume, each folder after its contents."""

    def visit(entry: TreeEntry) -> Iterator[TreeEntry]:
        for child in children(entry):
            if selection.includes(child.path):
                yield from visit(child)
        yield entry

    with open_folder(base) as root, open_child(root, volume.encode()) as top:
        if top is not None:
            yield from visit(top)


def exists(base: Path, path: bytes) -> bool:
    *folders, name = path.split(b"/")
    with ExitStack() as stack:
        try:
            parent = stack.enter_context(open_folder(base))
        except FileNotFoundError:
            return False
        for folder in folders:
            entry = stack.enter_context(open_child(parent, folder))
            if entry is None or entry.shape.kind != "folder":
                return False
            parent = entry.descriptor
        return stack.enter_context(open_child(parent, name)) is not None


def select_blocks(path: bytes, offset: int, data: bytes, wanted: Iterable[bool]) -> Iterator[Write]:
    """Yield the runs of wanted blocks of some data that belongs at ``offset``."""
    start = 0
    for is_wanted, run in groupby(wanted):
        end = start + len(list(run)) * BLOCK_BYTES
        if is_wanted:
            yield Write(path, offset + start, data[start:end])
        start = end


def differing_blocks(path: bytes, offset: int, data: bytes, other: bytes) -> Iterator[Write]:
    """Yield the blocks of ``data`` that ``other`` does not have in the same place."""
    blocks = (
        slice(at, min(at + BLOCK_BYTES, len(data))) for at in range(0, len(data), BLOCK_BYTES)
    )
    return select_blocks(path, offset, data, (data[each] != other[each] for each in blocks))


def file_contents(entry: TreeEntry, start: int = 0, end: int | None = None) -> Iterator[Write]:
    """Yield a file's blocks except those of zeros; ``start`` is the beginning of a block."""
    size = entry.shape.size if end is None else min(end, entry.shape.size)
    for chunk in reading.data_chunks(entry.descriptor, size, start):
        offset = max(start, chunk * CHUNK_BYTES)
        data = reading.read_chunk(entry.descriptor, chunk, size)[offset % CHUNK_BYTES :]
        yield from differing_blocks(entry.path, offset, data, bytes(len(data)))


def volume_size(base: Path, volume: str) -> int:
    return sum(each.size for each in entries(base, volume))


def apparent_size(base: Path, volume: str) -> int:
    """Return a volume's bytes including holes, as Podman counts them."""
    return sum(each.shape.size for each in entries(base, volume))


def volume_checksum(base: Path, volume: str) -> int:
    """Return the `reading.tree_checksum` of a volume, which reads no file."""
    with open_folder(base) as root:
        return reading.tree_checksum(root, {volume.encode()})


def volume_digest(base: Path, volume: str) -> bytes:
    """Return a digest of a volume's names, attributes and contents, in whatever order they are."""
    total = 0
    for entry in entries(base, volume):
        description = (entry.path, entry.shape, entry.attributes.basic)
        digest = hashlib.sha256(msgspec.msgpack.encode(description))
        for write in file_contents(entry):
            digest.update(msgspec.msgpack.encode((write.offset, len(write.data))))
            digest.update(write.data)
        total ^= int.from_bytes(digest.digest()[:DIGEST_BYTES])
    return total.to_bytes(DIGEST_BYTES)


def differences(
    old: Path, new: Path, volume: str, scratch: Path, check: Callable[[], None] = lambda: None
) -> Iterator[Operation]:
    """Yield the changes that make a volume in folder ``old`` equal to that in ``new``."""
    with closing(CopyIndex(scratch)) as index, open_folder(old) as root:
        with closing(reading.list_copy(root, names={volume.encode()})) as listing:
            for item in listing:
                check()
                index.add_listing([item])
        volumes = {volume: str(new / volume)} if (new / volume).is_dir() else {}
        yield from ScanPass(index, check, keeps_set_id=True).changes(volumes)


class TreeWriter(NamedTuple):
    """Writes volumes into a folder, and raises `NoSpaceError` before the reserve is used."""

    folder: Path
    spared: Growth = Growth()
    """The space that must stay free besides the reserve."""
    check: Callable[[], None] = lambda: None
    """Raises if the job was cancelled."""
    selection: Selection = EVERYTHING

    def clone(self, base: Path, volume: str) -> None:
        """Copy a volume, with reflinks if the file system has them."""
        remaining = sum(each.size for each in entries(base, volume, self.selection))
        with Applier(self.folder, keeps_set_id=True) as applier:
            for entry in entries(base, volume, self.selection):
                self._apply(applier, [Put(entry.path, entry.shape)])
                has_contents = entry.shape.size and not self.selection.is_listing
                if has_contents and not applier.reflink(entry.path, entry.descriptor):
                    needed = Growth(self.spared.size + remaining, self.spared.inodes)
                    copy_store.require_space(self.folder, needed)  # before the time is spent
                    self._apply(applier, file_contents(entry))
                remaining -= entry.size
                applier.apply([SetAttributes(entry.path, entry.attributes)])

    def apply(self, changes: Iterable[Operation]) -> None:
        with Applier(self.folder, keeps_set_id=True) as applier:
            self._apply(applier, filter(self.selection.needs, changes))

    def _apply(self, applier: Applier, changes: Iterable[Operation]) -> None:
        for batch in snapshots.batches(changes):
            self.check()
            copy_store.require_space(self.folder, self.spared.plus(batch))
            applier.apply(batch)
