"""Applies operations to a copy's folder. No path is ever resolved through a symbolic link."""

import fcntl
import os
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Self, assert_never

from edge.util import syscalls, xattrs
from edge.util.files import write_at
from node.replication.engine import reading
from node.replication.engine.operations import (
    SET_ID_BITS,
    Attributes,
    Delete,
    Operation,
    Put,
    SetAttributes,
    Shape,
    Write,
)

FOLDER_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
FILE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
FICLONE = 0x40049409
"""Makes a file share the blocks of another, on Btrfs and XFS."""
MAX_SINGLE_SYNCS = 64
"""With more changed entries than this, syncing the whole file system is faster."""


class Applier:
    """Changes one folder tree. Methods raise `OSError`.

    When a journal is applied again, an entry may already have the type that a later operation gives
    it. Each operation therefore replaces whatever is in its way.
    """

    def __init__(self, folder: Path, *, keeps_set_id: bool = False) -> None:
        """``keeps_set_id`` is only for local data: a peer must not plant a set-ID program."""
        self._file_mode_mask = 0o7777 if keeps_set_id else 0o7777 & ~SET_ID_BITS
        self._root = os.open(folder, FOLDER_FLAGS)
        self._parent: tuple[bytes, int] = (b"", os.dup(self._root))
        self._touched: set[bytes] = set()
        self._file: tuple[bytes, int] | None = None
        """The last file that was changed. It stays open, because its other changes follow."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._close_file()
        os.close(self._parent[1])
        os.close(self._root)

    def apply(self, batch: Iterable[Operation]) -> None:
        """Apply operations that have passed `check_operation`."""
        path = None
        for operation in batch:
            if operation.path != path:
                self._close_file()
                path = operation.path
                folder, _, name = path.rpartition(b"/")
                parent = self._open_parent(folder)
                if len(self._touched) <= MAX_SINGLE_SYNCS:
                    self._touched |= {folder, path}
            match operation:
                case Put() if operation.shape.kind == "file":
                    os.ftruncate(self._open_file(path), operation.shape.size)
                case Put():
                    self._close_file()
                    _put(parent, name, operation.shape)
                case Write():
                    write_at(self._open_file(path), operation.data, operation.offset)
                case SetAttributes() if self._file:
                    _set_file_attributes(self._file[1], operation.attributes, self._file_mode_mask)
                    self._close_file()
                case SetAttributes():
                    _set_attributes(parent, name, operation.attributes, self._file_mode_mask)
                case Delete():
                    self._close_file()
                    _remove_unless(parent, name, "")
                case _:
                    assert_never(operation)
        self._close_file()

    def set_xattrs(self, path: bytes, wanted: xattrs.Xattrs) -> bool:
        """Replace only an entry's extended attributes; return whether all could be set."""
        folder, _, name = path.rpartition(b"/")
        return xattrs.write(xattrs.entry_path(self._open_parent(folder), name), wanted)

    def reflink(self, path: bytes, source: int) -> bool:
        """Give a file the contents of an open one without copying; return whether that worked."""
        descriptor = self._open_file(path)
        try:
            fcntl.ioctl(descriptor, FICLONE, source)
        except OSError:
            return False
        finally:
            self._close_file()
        return True

    def sync(self) -> None:
        """Make the applied operations durable."""
        if len(self._touched) > MAX_SINGLE_SYNCS:
            syscalls.syncfs(self._root)
            return
        for path in self._touched:
            self._sync_entry(path)

    def _sync_entry(self, path: bytes) -> None:
        descriptor = os.dup(self._root)
        try:
            for name in filter(None, path.split(b"/")):
                if _kind(descriptor, name) not in {"folder", "file"}:
                    return  # it was deleted, or it is synced with its folder
                child = os.open(name, reading.OPEN_FLAGS, dir_fd=descriptor)
                os.close(descriptor)
                descriptor = child
            os.fsync(descriptor)
        finally:
            os.close(descriptor)

    def _open_file(self, path: bytes) -> int:
        """Open a file for writing. If the copy used to be a volume, it may be a set-ID program."""
        if self._file and self._file[0] == path:
            return self._file[1]
        self._close_file()
        folder, _, name = path.rpartition(b"/")
        parent = self._open_parent(folder)
        try:
            self._file = (path, os.open(name, FILE_FLAGS | os.O_EXCL, 0o600, dir_fd=parent))
        except FileExistsError:
            _remove_unless(parent, name, "file")
        else:
            return self._file[1]
        descriptor = os.open(name, FILE_FLAGS, 0o600, dir_fd=parent)
        self._file = (path, descriptor)
        if (mode := stat.S_IMODE(os.fstat(descriptor).st_mode)) & SET_ID_BITS:
            os.fchmod(descriptor, mode & ~SET_ID_BITS)
        return descriptor

    def _close_file(self) -> None:
        if self._file:
            descriptor = self._file[1]
            self._file = None
            os.close(descriptor)

    def _open_parent(self, folder: bytes) -> int:
        """Return a folder's descriptor. It stays open, because its entries usually follow."""
        if folder != self._parent[0]:
            os.close(self._parent[1])
            self._parent = (b"", os.dup(self._root))
            for name in filter(None, folder.split(b"/")):
                path, descriptor = self._parent
                _put(descriptor, name, Shape("folder"))
                child = os.open(name, FOLDER_FLAGS, dir_fd=descriptor)
                os.close(descriptor)
                self._parent = (path + b"/" + name if path else name, child)
        return self._parent[1]


@contextmanager
def open_folder(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, FOLDER_FLAGS)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def sync_file_system(folder: Path) -> None:
    """Make everything in a folder durable, whichever process wrote it."""
    with open_folder(folder) as descriptor:
        syscalls.syncfs(descriptor)


def _kind(parent: int, name: bytes) -> str:
    """Return an entry's kind, or "" if there is no such entry."""
    try:
        return reading.KINDS.get(stat.S_IFMT(os.lstat(name, dir_fd=parent).st_mode), "other")
    except FileNotFoundError, NotADirectoryError:
        return ""


def _remove_unless(parent: int, name: bytes, kept_kind: str) -> None:
    kind = _kind(parent, name)
    if kind == "folder" != kept_kind:
        shutil.rmtree(os.fsdecode(name), dir_fd=parent)
    elif kind not in {"", kept_kind}:
        os.unlink(name, dir_fd=parent)


def _put(parent: int, name: bytes, shape: Shape) -> None:
    _remove_unless(parent, name, "" if shape.kind == "link" else shape.kind)
    if shape.kind == "link":
        os.symlink(shape.target, name, dir_fd=parent)
    else:
        with suppress(FileExistsError):
            (os.mkdir if shape.kind == "folder" else os.mkfifo)(name, 0o700, dir_fd=parent)


def _set_file_attributes(descriptor: int, attributes: Attributes, mask: int) -> None:
    os.fchown(descriptor, attributes.uid, attributes.gid)
    xattrs.write(descriptor, attributes.extended)
    os.fchmod(descriptor, attributes.mode & mask)
    os.utime(descriptor, ns=(attributes.mtime_ns, attributes.mtime_ns))


def _set_attributes(parent: int, name: bytes, attributes: Attributes, file_mask: int) -> None:
    if (kind := _kind(parent, name)) in {"", "other"}:
        return  # a later operation has deleted it, or it is a device file of a former volume
    os.chown(name, attributes.uid, attributes.gid, dir_fd=parent, follow_symlinks=False)
    if kind != "link":
        # A sync goes on without what the file system refuses. A move has checked that before.
        xattrs.write(xattrs.entry_path(parent, name), attributes.extended)
        allowed = 0o7777 if kind == "folder" else file_mask
        os.chmod(name, attributes.mode & allowed, dir_fd=parent)
    times = (attributes.mtime_ns, attributes.mtime_ns)
    os.utime(name, ns=times, dir_fd=parent, follow_symlinks=False)
