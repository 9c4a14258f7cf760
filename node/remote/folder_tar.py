"""Streams a folder of the device as a tar archive, with numeric owners and all other metadata.

Podman's archives are no backup: they give all files one owner, and omit `SKIPPED_BY_PODMAN`.
A container may change the folder meanwhile, so each file is opened relative to its parent, and
symlinks are never followed.
"""

import hashlib
import os
import stat
import tarfile
import time
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from edge.errors import RuntimeFailure
from edge.remote.bodies import ListedFile
from edge.util import xattrs
from edge.util.units import KIB
from node.containers import podman_api

SKIPPED_BY_PODMAN = frozenset({"dev", "proc", "sys"})
"""Names that Podman omits at the top of a container, and also of a stopped container's mounts."""
CHUNK_BYTES = 256 * KIB
OPEN_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
MAX_DEPTH = 256
"""The deepest nesting of folders. Each level holds a file descriptor and a stack frame."""
TAR_TYPES = {
    stat.S_IFREG: tarfile.REGTYPE,
    stat.S_IFDIR: tarfile.DIRTYPE,
    stat.S_IFLNK: tarfile.SYMTYPE,
    stat.S_IFIFO: tarfile.FIFOTYPE,
}
FILE_KINDS = {stat.S_IFREG: "file", stat.S_IFDIR: "folder", stat.S_IFLNK: "link"}
Entry = tuple[int | None, str, tarfile.TarInfo, os.stat_result]
"""A file's parent descriptor, name, tar header and status."""


class FolderScan(NamedTuple):
    """A folder's size in bytes, and a digest that differs after any change in it."""

    size: int
    digest: bytes


def is_cut_by_podman(folder: Path, steps: Sequence[str] = ()) -> bool:
    """Return whether Podman would omit files from its archive of this path in a volume."""
    if steps:
        return steps[0] in SKIPPED_BY_PODMAN
    return any(os.path.lexists(folder / name) for name in SKIPPED_BY_PODMAN)


async def stream_folder(
    folder: Path, steps: Sequence[str] = (), *, with_top: bool = True, is_for_podman: bool = False
) -> AsyncGenerator[bytes]:
    """Yield the archive of a folder; raise `RuntimeFailure` or `OSError` if it is incomplete.

    ``steps`` are the names that lead to a file or folder inside, to archive only that.
    With ``is_for_podman``, extended attributes are wrapped as for a restore.
    """
    entries = islice(_walk_from(folder, steps), 0 if with_top else 1, None)
    pieces = _archive(entries, is_for_podman=is_for_podman)
    while chunk := await podman_api.run_in_thread(_next_chunk, pieces):
        yield chunk


async def stream_top_folder(status: os.stat_result) -> AsyncGenerator[bytes]:
    """Yield an archive that only sets the owner, mode and time of the folder it is extracted to."""
    yield _header(".", status).tobuf(tarfile.PAX_FORMAT) + bytes(2 * tarfile.BLOCKSIZE)


def check_folder(folder: Path) -> None:
    """Raise the errors that `stream_folder` would raise for a folder's file types and depth."""
    for _ in _walk(None, str(folder), "."):
        pass


def has_xattrs(folder: Path) -> bool:
    """Return whether a folder, or anything in it, has extended attributes."""
    return any(_read_xattrs(parent, name) for parent, name, _, _ in _walk(None, str(folder), "."))


def _read_xattrs(parent: int | None, name: str) -> xattrs.Xattrs:
    return xattrs.read(xattrs.entry_path(parent, os.fsencode(name)))


def measure_folder(folder: Path, deadline: float) -> tuple[int, float]:
    """Return the bytes in a folder's files, and their newest modification time.

    Raises `TimeoutError` at ``deadline``, a time of the monotonic clock.
    """
    size = 0
    modified_at = 0.0
    for _, _, member, status in _walk(None, str(folder), "."):
        if time.monotonic() > deadline:
            raise TimeoutError
        if member.isreg():
            size += status.st_size
            modified_at = max(modified_at, status.st_mtime)
    return size, modified_at


def scan_folder(folder: Path, steps: Sequence[str]) -> FolderScan:
    """Scan the files that `stream_folder` would read, without opening them."""
    size = 0
    digest = hashlib.sha256()
    for _, _, member, status in _walk_from(folder, steps):
        size += status.st_size // max(status.st_nlink, 1)
        digest.update(repr((member.name, status.st_size, status.st_ctime_ns)).encode())
    return FolderScan(size, digest.digest())


def list_folder(folder: Path, steps: Sequence[str]) -> tuple[ListedFile, list[ListedFile]]:
    """Describe a path inside a folder, and its entries. A file is its own only entry."""
    with _open_parent(folder, steps) as (parent, name):
        top = _describe(parent, name)
        if top.kind != "folder":
            return top, [top]
        descriptor = os.open(name, OPEN_FLAGS | os.O_DIRECTORY, dir_fd=parent)
    try:
        names = sorted(os.listdir(descriptor))  # noqa: PTH208 - of a descriptor
        return top, [_describe(descriptor, each) for each in names]
    finally:
        os.close(descriptor)


def _describe(parent: int | None, name: str) -> ListedFile:
    status = os.lstat(name, dir_fd=parent)
    return ListedFile(
        name=os.fsencode(name).decode(errors="replace"),
        kind=FILE_KINDS.get(stat.S_IFMT(status.st_mode), "other"),
        size=status.st_size if stat.S_ISREG(status.st_mode) else 0,
        modified_at=status.st_mtime,
    )


def _next_chunk(pieces: Iterator[bytes]) -> bytes:
    chunk = bytearray()
    while len(chunk) < CHUNK_BYTES and (piece := next(pieces, None)) is not None:
        chunk += piece
    return bytes(chunk)


def _archive(entries: Iterator[Entry], *, is_for_podman: bool) -> Iterator[bytes]:
    first_names: dict[tuple[int, int], str] = {}  # for files with several hard links
    for parent, name, member, status in entries:
        inode = (status.st_dev, status.st_ino)
        with suppress(FileNotFoundError):  # it was deleted meanwhile
            if member.isreg() and inode in first_names:
                member.type = tarfile.LNKTYPE
                member.linkname = first_names[inode]
            elif member.issym():
                member.linkname = os.readlink(name, dir_fd=parent)
            if not member.islnk():
                member.pax_headers = xattrs.to_pax_headers(_read_xattrs(parent, name))
            if is_for_podman:
                member.pax_headers = xattrs.wrap_pax_headers(member.pax_headers.items())
            if not member.isreg():
                yield member.tobuf(tarfile.PAX_FORMAT)
                continue
            yield from _regular_file(os.open(name, OPEN_FLAGS, dir_fd=parent), member)
            if status.st_nlink > 1:
                first_names[inode] = member.name
    yield bytes(2 * tarfile.BLOCKSIZE)


def _regular_file(descriptor: int, member: tarfile.TarInfo) -> Iterator[bytes]:
    try:
        left = member.size = os.fstat(descriptor).st_size
        yield member.tobuf(tarfile.PAX_FORMAT)
        while left:
            content = os.read(descriptor, min(left, CHUNK_BYTES))
            if not content:
                problem = f"cannot archive {member.name}: it shrank while it was being read"
                raise RuntimeFailure(f"{problem}; stop the workload first")
            left -= len(content)
            yield content
        yield bytes(-member.size % tarfile.BLOCKSIZE)
    finally:
        os.close(descriptor)


def _walk_from(folder: Path, steps: Sequence[str]) -> Iterator[Entry]:
    with _open_parent(folder, steps) as (parent, name):
        yield from _walk(parent, name, name if steps else ".")


@contextmanager
def _open_parent(folder: Path, steps: Sequence[str]) -> Iterator[tuple[int | None, str]]:
    """Yield the descriptor of the folder that contains a path, and the path's last name."""
    *parents, name = (str(folder), *steps)
    with ExitStack() as opened:
        parent = None
        for step in parents:
            parent = os.open(step, OPEN_FLAGS | os.O_DIRECTORY, dir_fd=parent)
            opened.callback(os.close, parent)
        yield parent, name


def _walk(parent: int | None, name: str, path: str) -> Iterator[Entry]:
    """Yield a file and everything below it; ``path`` is its name in the archive."""
    status = os.lstat(name, dir_fd=parent)
    if stat.S_ISSOCK(status.st_mode):  # useless without the program that listens on it
        return
    yield parent, name, _header(path, status), status
    if not stat.S_ISDIR(status.st_mode):
        return
    if path.count("/") >= MAX_DEPTH:
        raise RuntimeFailure(f"cannot archive folders that are nested more than {MAX_DEPTH} deep")
    descriptor = os.open(name, OPEN_FLAGS | os.O_DIRECTORY, dir_fd=parent)
    try:
        for child in sorted(os.listdir(descriptor)):  # noqa: PTH208 - of a descriptor
            with suppress(FileNotFoundError):  # it was deleted meanwhile
                yield from _walk(descriptor, child, f"{path}/{child}")
    finally:
        os.close(descriptor)


def _header(path: str, status: os.stat_result) -> tarfile.TarInfo:
    kind = TAR_TYPES.get(stat.S_IFMT(status.st_mode))
    if kind is None:
        raise RuntimeFailure(f"cannot copy {path}: it is a device file; remove it")
    member = tarfile.TarInfo(path)
    member.type = kind
    member.mode = stat.S_IMODE(status.st_mode)
    member.mtime = status.st_mtime
    member.uid = status.st_uid
    member.gid = status.st_gid
    return member
