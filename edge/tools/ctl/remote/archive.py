"""Packs local files into a tar stream and unpacks one, for `edgectl cp` and backups.

An archive from a container is untrusted: it is extracted below one path, never through
a symlink, and each file is renamed into place only when it is complete.
"""

import io
import os
import posixpath
import tarfile
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from itertools import chain
from pathlib import Path
from tarfile import PAX_FORMAT, TarInfo
from typing import IO, Protocol, cast

from edge.errors import ConfigError, WireError
from edge.remote.channel import CHUNK_BYTES_MAX
from edge.tools.ctl.remote.file_batch import FileBatch
from edge.tools.ctl.remote.tar_headers import FastTarInfo
from edge.util import xattrs

BLOCK_SIZE = CHUNK_BYTES_MAX
ARCHIVE_MODE = 0o600  # it may hold a whole database
END_MARKER = bytes(2 * tarfile.BLOCKSIZE)
PLACEHOLDER_FOLDER_NAME = "…"
"""A placeholder for an archive's top folder if it has no name."""


class ByteStream(Protocol):
    """The byte stream to a device over which `edgectl cp` sends or receives an archive."""

    def send(self, content: bytes) -> None:
        """Send bytes."""

    def take(self) -> bytes | None:
        """Return the next bytes, None at the end."""


class StreamFile:
    """Wraps a byte stream in the file interface that `tarfile` needs. It seeks only forwards.

    This replaces the stream modes of `tarfile`, which copy their whole buffer for each header.
    """

    def __init__(self, stream: ByteStream) -> None:
        self._stream = stream
        self._buffer = io.BytesIO()
        self._position = 0

    def tell(self) -> int:
        return self._position

    def write(self, content: bytes) -> int:
        """Send bytes in whole blocks, and keep the rest for `flush`."""
        self._position += self._buffer.write(content)
        while self._buffer.tell() >= BLOCK_SIZE:
            pending = self._buffer.getvalue()
            self._stream.send(pending[:BLOCK_SIZE])
            self._buffer = io.BytesIO()
            self._buffer.write(pending[BLOCK_SIZE:])
        return len(content)

    def flush(self) -> None:
        if self._buffer.tell():
            self._stream.send(self._buffer.getvalue())
            self._buffer = io.BytesIO()

    def read(self, size: int) -> bytes:
        """Return ``size`` bytes, or fewer at the end of the stream."""
        parts = [self._buffer.read(max(size, 0))]
        length = len(parts[0])
        while length < size and (chunk := self._stream.take()) is not None:
            self._buffer = io.BytesIO(chunk)
            parts.append(self._buffer.read(size - length))
            length += len(parts[-1])
        self._position += length
        return b"".join(parts)

    def seek(self, position: int) -> None:
        if position < self._position:
            raise tarfile.StreamError("an entry begins before the end of the previous one")
        while self._position < position and self.read(min(position - self._position, BLOCK_SIZE)):
            pass


class _ForwardingStream:
    """Passes a stream's bytes to ``write`` as they are read, except for the zeros at the end.

    A tar archive ends with zeros, so the output stays incomplete until `flush_zeros` is called.
    """

    def __init__(self, stream: ByteStream, write: Callable[[bytes], object]) -> None:
        self._stream = stream
        self._write = write
        self.send = stream.send
        self.received = self.written = 0

    def take(self) -> bytes | None:
        chunk = self._stream.take()
        if content := (chunk or b"").rstrip(b"\0"):
            self.flush_zeros()
            self._write(content)
            self.written += len(content)
        self.received += len(chunk or b"")
        return chunk

    def flush_zeros(self) -> None:
        while size := min(self.received - self.written, BLOCK_SIZE):
            self._write(bytes(size))
            self.written += size


def pack(
    source: Path,
    name: str,
    stream: ByteStream,
    exclude: tuple[str, ...] = (),
    *,
    keeps_owners: bool = False,
) -> list[str]:
    """Send a file or folder as a tar archive whose top entry is ``name``; keep inner symlinks.

    Leaves out the inner entries named in ``exclude``. Returns a message for each other skipped one.
    With ``keeps_owners``, extended attributes are sent too.
    """
    skipped: list[str] = []

    def select(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
        if member.name != name and member.name.rpartition("/")[2] in exclude:
            return None
        if keeps_owners and not member.islnk():
            attributes = xattrs.read(bytes(resolved / posixpath.relpath(member.name, name)))
            member.pax_headers = xattrs.wrap_pax_headers(xattrs.to_pax_headers(attributes).items())
        return _filter_member(skipped, member, keeps_owner=keeps_owners)

    resolved = source.resolve()
    if not resolved.exists():
        raise ConfigError(f"cannot copy {source}: there is no such file")
    try:
        with _open_upload(stream) as archive:
            archive.add(resolved, name, filter=select)
    except OSError as error:
        problem = f"cannot copy {error.filename or source}: {error.strerror or error}"
        raise ConfigError(problem) from error
    return skipped


@contextmanager
def _open_upload(stream: ByteStream) -> Iterator[tarfile.TarFile]:
    """Yield an archive that is sent without padding, at which Podman sometimes fails."""
    file = cast("IO[bytes]", StreamFile(stream))
    yield tarfile.TarFile(
        fileobj=file, mode="w", format=PAX_FORMAT, tarinfo=FastTarInfo, copybufsize=BLOCK_SIZE
    )
    file.write(END_MARKER)  # closing the archive would add the padding
    file.flush()


def _open_download(stream: ByteStream) -> tarfile.TarFile:
    """Return an archive that can be read once, in order, and keeps no list of its entries."""
    file = cast("IO[bytes]", StreamFile(stream))
    return tarfile.TarFile(fileobj=file, tarinfo=FastTarInfo, stream=True)


def unpack(stream: ByteStream, target: Path) -> Iterator[str]:
    """Extract the stream to ``target``; yield a message for each skipped entry."""
    try:
        with _open_download(stream) as archive, FileBatch() as batch:
            checked: set[str] = set()
            for member in _rooted_members(archive):
                yield from _write(archive, member, target, batch, checked)
            _require_end_marker(archive)
    except tarfile.TarError as error:
        raise WireError(f"cannot read the archive from the device: {error}") from error
    except OSError as error:
        problem = f"cannot write {error.filename or target}: {error.strerror or error}"
        raise ConfigError(problem) from error


def _require_end_marker(archive: tarfile.TarFile) -> None:
    """Raise unless the second block of the end marker follows the last entry.

    `tarfile` stops silently at a missing or damaged header, and has read the first block instead.
    """
    if archive.fileobj.read(tarfile.BLOCKSIZE) != bytes(tarfile.BLOCKSIZE):
        raise tarfile.ReadError("it is incomplete, so some files are missing; copy again")


def unpack_complete(stream: ByteStream, target: Path) -> list[str]:
    """Extract the stream to ``target`` only once all of it has arrived; return what was skipped.

    The files are staged beside or in ``target``, and merged into it if it is a folder.
    """
    try:
        parent = target if target.is_dir() else target.parent
        with tempfile.TemporaryDirectory(prefix=".tutti-cp-", dir=parent) as staging:
            staged = Path(staging, "files")
            skipped = list(unpack(stream, staged))
            while stream.take() is not None:  # raises if the call fails
                pass
            for source, destination in list(_plan_moves(staged, target)):
                source.replace(destination)
    except OSError as error:
        raise ConfigError(f"cannot write {target}: {error.strerror or error}") from error
    return skipped


def _plan_moves(source: Path, target: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the renames that merge ``source`` into ``target``, never through a symlink."""
    is_folder = source.is_dir(follow_symlinks=False)
    if os.path.lexists(target) and is_folder != target.is_dir(follow_symlinks=False):
        problem = f"cannot write {target}: it is {'not ' if is_folder else ''}a folder"
        raise ConfigError(f"{problem}; nothing was changed")
    if is_folder and target.exists():
        for entry in source.iterdir():
            yield from _plan_moves(entry, target / entry.name)
    elif target.exists() and not (target.is_file() or target.is_symlink()):
        raise ConfigError(f"cannot write {target}: it is not a regular file")
    else:
        yield source, target


def receive(stream: ByteStream, write: Callable[[bytes], object]) -> None:
    """Pass an archive to ``write``; raise if it is incomplete or the remote call fails.

    The end marker is written only on success, so that a failed backup cannot be restored.
    """
    problem = "cannot save the volume: the archive from the device is incomplete"
    forwarder = _ForwardingStream(stream, write)
    try:
        with _open_download(forwarder) as archive:
            while archive.next() is not None:
                pass
            end = archive.offset
    except tarfile.TarError as error:
        raise WireError(f"{problem} ({error})") from error
    while forwarder.take() is not None:
        pass
    if forwarder.written > end or forwarder.received < end + len(END_MARKER):
        raise WireError(problem)
    forwarder.flush_zeros()


def save(stream: ByteStream, target: Path) -> None:
    """Write the stream to a private file, which appears only if the archive is complete."""
    try:
        if target.exists() and not target.is_file():  # the rename would replace a pipe or device
            raise ConfigError(f"cannot write {target}: it is not a regular file")
        with FileBatch() as batch, batch.create(str(target), ARCHIVE_MODE) as write:
            receive(stream, write)
    except OSError as error:
        raise ConfigError(f"cannot write {target}: {error.strerror or error}") from error


def require_complete_tar(source: Path) -> list[str]:
    """Return the names in an uncompressed tar archive; raise if it lacks its end marker.

    Without this check, an archive that was cut between two entries would be restored in part.
    """
    try:
        with source.open("rb") as file, tarfile.open(fileobj=file, mode="r:") as archive:
            names = archive.getnames()
            file.seek(archive.offset)
            is_complete = file.read(len(END_MARKER)) == END_MARKER
    except tarfile.TarError:
        is_complete = False
    except OSError as error:
        raise ConfigError(f"cannot read {source}: {error.strerror or error}") from error
    if not is_complete:
        problem = f"cannot restore {source}: it is not a complete, uncompressed tar archive"
        raise ConfigError(f"{problem}; use a file that `edgectl volumes backup` saved")
    return names


def has_xattrs(source: Path) -> bool:
    """Return whether a folder or a complete tar file has any extended attributes."""
    if source.is_dir():
        return any(xattrs.read(bytes(each)) for each in chain([source], source.rglob("*")))
    with tarfile.open(source, mode="r:") as archive:
        return any(key.startswith(xattrs.PAX_PREFIX) for e in archive for key in e.pax_headers)


def send_with_xattrs(source: Path, stream: ByteStream) -> None:
    """Send a complete tar file, with its extended attributes in a form that Podman extracts."""
    try:
        with tarfile.open(source, mode="r:") as original, _open_upload(stream) as archive:
            for member in original:
                content = original.extractfile(member) if member.isreg() else None
                kept = (e for e in member.pax_headers.items() if e[0].startswith(xattrs.PAX_PREFIX))
                member.pax_headers = xattrs.wrap_pax_headers(kept)
                member.type = tarfile.REGTYPE if content else member.type  # not sparse any more
                archive.addfile(member, content)
    except OSError as error:
        raise ConfigError(f"cannot read {source}: {error.strerror or error}") from error


def send_file(source: Path, stream: ByteStream) -> None:
    """Send a file's content."""
    try:
        with source.open("rb") as file:
            while content := file.read(BLOCK_SIZE):
                stream.send(content)
    except OSError as error:
        raise ConfigError(f"cannot read {source}: {error.strerror or error}") from error


def _rooted_members(archive: tarfile.TarFile) -> Iterator[TarInfo]:
    """Yield an archive's entries, adding a top folder if it has none.

    Podman's archive of a mount point has no named top folder.
    """
    is_bare = None
    for member in archive:
        if is_bare is None:
            is_bare = member.name.strip("/") in {"", "."}
        if is_bare:
            member.name = f"{PLACEHOLDER_FOLDER_NAME}/{member.name.lstrip('/')}"
            if member.islnk():
                member.linkname = f"{PLACEHOLDER_FOLDER_NAME}/{member.linkname.lstrip('/')}"
        yield member


def _filter_member(skipped: list[str], member: TarInfo, *, keeps_owner: bool) -> TarInfo | None:
    """Return an entry without its owner's local name, or None for a pipe or device file."""
    if not (member.isreg() or member.isdir() or member.issym() or member.islnk()):
        skipped.append(f"{member.name}: not a regular file")
        return None
    if not keeps_owner:
        member.uid = member.gid = 0
        member.mtime = int(member.mtime)  # a fraction needs another 1 KiB of headers
    member.uname = member.gname = ""
    return member


def _write(
    archive: tarfile.TarFile, member: TarInfo, target: Path, batch: FileBatch, checked: set[str]
) -> Iterator[str]:
    if member.islnk() or member.issym():
        batch.commit()  # a link may need or replace an earlier file
    path = _safe_path(target, member.name, checked)
    if member.isdir():
        # Keep the mode: a database rejects restored folders that others can read.
        Path(path).mkdir(member.mode & 0o777 | 0o700, exist_ok=True)
    elif member.isreg():
        batch.copy(_read_content(archive, member), path, member.mode)
    elif member.islnk():
        source = Path(_safe_path(target, member.linkname, checked))
        if source.is_symlink() or not source.is_file():
            yield f"{member.name}: it is a hard link to something outside the copy"
            return
        with os.fdopen(os.open(source, os.O_RDONLY | os.O_NOFOLLOW), "rb") as content:
            batch.copy(iter(partial(content.read, BLOCK_SIZE), b""), path, member.mode)
    elif member.issym() and _stays_inside(member.linkname, Path(path).relative_to(target)):
        Path(path).unlink(missing_ok=True)
        Path(path).symlink_to(member.linkname)
        checked.clear()
    else:
        what = "it is a symlink that may point outside the copy"
        yield f"{member.name}: {what if member.issym() else 'not a regular file'}"


def _read_content(archive: tarfile.TarFile, member: TarInfo) -> Iterator[bytes]:
    """Yield the content of the regular file whose header was read last."""
    file = archive.extractfile(member) if member.issparse() else archive.fileobj
    assert file is not None  # noqa: S101 - a regular file has content
    for offset in range(0, member.size, BLOCK_SIZE):
        size = min(member.size - offset, BLOCK_SIZE)
        if len(block := file.read(size)) < size:
            raise tarfile.ReadError("unexpected end of data")
        yield block


def _safe_path(target: Path, name: str, checked: set[str]) -> str:
    """Return the local path of an entry; raise if it escapes or crosses a symlink.

    ``checked`` caches the paths that are not symlinks, so a new symlink must clear it.
    """
    first, *rest = posixpath.normpath(name.strip("/")).split("/")
    if ".." in {first, *rest}:
        raise WireError(f"cannot write {name!r}: it is outside the target folder")
    path = str(target)
    for step in rest:
        if path not in checked and Path(path).is_symlink():
            raise WireError(f"cannot write {name!r}: its path contains a symlink")
        checked.add(path)
        path += f"/{step}"
    return path


def _stays_inside(destination: str, link: Path) -> bool:
    """Return whether a symlink at ``link`` to ``destination`` stays inside the copied folder.

    ``..`` is allowed only at the start of the destination. After a name, which may itself be a
    symlink, it could lead anywhere.
    """
    steps = [each for each in destination.split("/") if each not in {"", "."}]
    climbs = steps.count("..")
    is_relative = not destination.startswith("/")
    return is_relative and ".." not in steps[climbs:] and climbs < len(link.parts)
