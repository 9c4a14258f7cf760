"""Reads folders and files without following links, while a container may be changing them."""

import errno
import os
import stat
import sys
import zlib
from collections.abc import Collection, Generator, Iterator
from contextlib import contextmanager

from edge.errors import StoreError
from edge.util import xattrs
from node.replication.engine import operations
from node.replication.engine.operations import (
    CHUNK_BYTES,
    LINK_XATTR,
    MAX_DEPTH,
    XATTRS_MAX_BYTES,
    Attributes,
    Digests,
    Kind,
    ListingItem,
    Put,
    SetAttributes,
    Shape,
)

OPEN_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC | os.O_NOATIME
FIFO_FLAGS = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
"""Opening a FIFO for reading would wake a program that waits to write to it."""
KINDS: dict[int, Kind] = {
    stat.S_IFDIR: "folder",
    stat.S_IFREG: "file",
    stat.S_IFLNK: "link",
    stat.S_IFIFO: "fifo",
}
UNUSABLE = Shape("link", target=b"")
"""No real entry has this shape, so the sender deletes or replaces a listed entry that has it."""
REPLACED_ERRNOS = frozenset({errno.ENOENT, errno.ENOTDIR, errno.ELOOP, errno.ENXIO, errno.EINVAL})
"""The errors that mean that an entry was removed or replaced since its folder was listed."""


@contextmanager
def open_entry(
    parent: int | None, name: bytes, listed: os.stat_result
) -> Iterator[tuple[int, os.stat_result, bytes] | None]:
    """Yield an entry's descriptor (-1 for a link), status and link target.

    Yields None if the entry is gone, or no longer has the type of ``listed``.
    """
    kind = KINDS[stat.S_IFMT(listed.st_mode)]
    descriptor = -1
    target = b""
    try:
        if kind == "link":
            target = os.readlink(name, dir_fd=parent)
        else:
            descriptor = os.open(name, FIFO_FLAGS if kind == "fifo" else OPEN_FLAGS, dir_fd=parent)
    except OSError as error:
        if error.errno not in REPLACED_ERRNOS:
            raise
        yield None
        return
    if descriptor < 0:
        yield descriptor, listed, target
        return
    try:
        status = os.fstat(descriptor)
        is_same = stat.S_IFMT(status.st_mode) == stat.S_IFMT(listed.st_mode)
        yield (descriptor, status, b"") if is_same else None
    finally:
        os.close(descriptor)


def list_folder(
    descriptor: int, path: bytes, only: Collection[bytes] | None = None
) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yield the name and status of each entry; raise `StoreError` if it is nested too deeply."""
    names = _list_names(descriptor) if only is None else only
    if names and path.count(b"/") + 2 > MAX_DEPTH:
        raise StoreError(f"{display(path)} is nested more than {MAX_DEPTH} folders deep")
    for name in names:
        try:
            status = os.lstat(name, dir_fd=descriptor)
        except FileNotFoundError:
            continue
        yield name, status


def _list_names(descriptor: int) -> Collection[bytes]:
    """Return each name in a folder once. The kernel may repeat one that is replaced meanwhile."""
    encoding = sys.getfilesystemencoding()
    return {name.encode(encoding, "surrogateescape"): None for name in os.listdir(descriptor)}


def shape_of(status: os.stat_result, target: bytes) -> Shape:
    kind = KINDS[stat.S_IFMT(status.st_mode)]
    return Shape(kind, status.st_size if kind == "file" else 0, target)


def read_xattrs(descriptor: int, status: os.stat_result) -> xattrs.Xattrs:
    """Return all extended attributes of an entry from `open_entry`."""
    if stat.S_ISFIFO(status.st_mode):
        return xattrs.read(b"/proc/self/fd/%d" % descriptor, follow=True)
    return xattrs.read(descriptor) if descriptor >= 0 else ()


def read_attributes(descriptor: int, status: os.stat_result) -> tuple[Attributes, str]:
    """Return the attributes that a copy keeps of an entry, and what they omit, or "".

    A privileged attribute is omitted, because a peer must not plant a program with capabilities.
    """
    omitted = ""
    extended = read_xattrs(descriptor, status)
    if status.st_nlink > 1 and stat.S_ISREG(status.st_mode):
        extended = tuple(sorted({**dict(extended), LINK_XATTR: b"%d" % status.st_ino}.items()))
    elif status.st_nlink > 1 and not stat.S_ISDIR(status.st_mode):
        omitted = "hard links to symbolic links or pipes"
    if extended:
        kept = tuple(each for each in extended if xattrs.is_unprivileged(each[0]))
        if operations.xattrs_size(kept) > XATTRS_MAX_BYTES:
            kept = ()
            omitted = "very large extended attributes"
        elif kept != extended:
            omitted = "file capabilities or other privileged extended attributes"
        extended = kept
    mode = stat.S_IMODE(status.st_mode)
    return Attributes(status.st_uid, status.st_gid, mode, status.st_mtime_ns, extended), omitted


def data_chunks(descriptor: int, size: int, offset: int = 0) -> Iterator[int]:
    """Yield the numbers of a file's chunks that are not entirely holes."""
    while offset < size:
        try:
            offset = os.lseek(descriptor, offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:
                return
            raise
        if offset < size:
            yield offset // CHUNK_BYTES
        offset = (offset // CHUNK_BYTES + 1) * CHUNK_BYTES


def read_chunk(descriptor: int, chunk: int, size: int) -> bytes:
    """Return a chunk of a file of ``size`` bytes, with zeros if the file has shrunk since."""
    length = min(CHUNK_BYTES, size - chunk * CHUNK_BYTES)
    return os.pread(descriptor, length, chunk * CHUNK_BYTES).ljust(length, b"\0")


def list_copy(
    descriptor: int, path: bytes = b"", names: Collection[bytes] | None = None
) -> Generator[ListingItem]:
    """Yield everything below a folder or some ``names`` in it, with the files' block digests.

    A copy that used to be a volume may have sockets, device files and hard links. A hard link has
    to be replaced, because a write to it would change another file too.
    """
    for name, listed in list_folder(descriptor, path, names):
        child = path + b"/" + name if path else name
        kind = KINDS.get(stat.S_IFMT(listed.st_mode))
        if kind is None or (kind != "folder" and listed.st_nlink > 1):
            yield Put(child, UNUSABLE)
            continue
        with open_entry(descriptor, name, listed) as opened:
            if opened is None:
                continue
            entry, status, target = opened
            shape = shape_of(status, target)
            yield Put(child, shape)
            yield SetAttributes(child, read_attributes(entry, status)[0])
            if shape.kind == "folder":
                yield from list_copy(entry, child)
            for chunk in data_chunks(entry, shape.size):
                data = read_chunk(entry, chunk, shape.size)
                yield Digests(child, chunk, operations.block_digests(data))


def fingerprint(descriptor: int) -> int:
    """Return a number that changes if anything below a folder is added, removed or written to."""
    return sum(hash((path, e.st_ino, e.st_size, e.st_ctime_ns)) for path, e in walk(descriptor))


def tree_checksum(descriptor: int, volumes: Collection[bytes] | None = None) -> int:
    """Return a checksum of the paths below a folder, and of the files' sizes and times.

    Unlike `fingerprint`, it covers only what a sync makes durable, so it survives a power cut.
    """
    total = 0
    for path, status in walk(descriptor, names=volumes):
        file = (status.st_size, status.st_mtime_ns) if stat.S_ISREG(status.st_mode) else ()
        total += zlib.crc32(b"%b %a" % (path, file))
    return total


def walk(
    descriptor: int, path: bytes = b"", names: Collection[bytes] | None = None
) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yield the path and status of everything below a folder, or some ``names`` in it."""
    for name, status in list_folder(descriptor, path, names):
        child = path + b"/" + name if path else name
        yield child, status
        if stat.S_ISDIR(status.st_mode):
            with open_entry(descriptor, name, status) as opened:
                if opened:
                    yield from walk(opened[0], child)


def display(path: bytes) -> str:
    """Return a path for messages. It may be long, and need not be UTF-8."""
    return ascii(path[:120].decode(errors="replace"))
