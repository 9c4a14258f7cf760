"""Files and folders of this machine as a tar stream, and back.

What comes from a container is a stranger's: it lands below one name, never through a
link, and each file gets its name once it is whole.
"""

import os
import posixpath
import shutil
import tarfile
import tempfile
from collections.abc import Iterator
from pathlib import Path
from tarfile import TarInfo
from typing import IO, Protocol, cast

from edge.errors import ConfigError, WireError

BLOCK = 16 * 1024
ROOT = "…"
"""Stands for a folder that came without a name."""


class Pieces(Protocol):
    """The stream of a call."""

    def send(self, content: bytes) -> None:
        """Send bytes."""

    def take(self) -> bytes | None:
        """Return the next bytes, None at the end."""


class Pipe:
    """A stream as the file that `tarfile` writes to, or reads from."""

    def __init__(self, pieces: Pieces) -> None:
        """Hold nothing yet."""
        self._pieces = pieces
        self._rest = b""

    def write(self, content: bytes) -> int:
        """Send it."""
        self._pieces.send(bytes(content))
        return len(content)

    def read(self, size: int) -> bytes:
        """Return so many bytes, fewer only at the end."""
        parts, length = [self._rest], len(self._rest)
        while length < size and (piece := self._pieces.take()) is not None:
            parts.append(piece)
            length += len(piece)
        content = b"".join(parts)
        self._rest = content[size:]
        return content[:size]


def pack(source: Path, name: str, pieces: Pieces) -> None:
    """Send a file or folder under a name; links inside of it stay links."""
    place = source.resolve()
    if not place.exists():
        raise ConfigError(f"cannot copy {source}: there is no such file")
    try:
        with tarfile.open(
            fileobj=cast("IO[bytes]", Pipe(pieces)),
            mode="w|",
            format=tarfile.PAX_FORMAT,
            bufsize=BLOCK,
        ) as archive:
            archive.add(place, name, filter=_plain)
    except OSError as error:
        problem = f"cannot copy {error.filename or source}: {error.strerror or error}"
        raise ConfigError(problem) from error


def unpack(pieces: Pieces, target: Path) -> Iterator[str]:
    """Write what comes to ``target``, and yield what had to be left out."""
    try:
        with tarfile.open(
            fileobj=cast("IO[bytes]", Pipe(pieces)), mode="r|", bufsize=BLOCK
        ) as archive:
            for member in _named(archive):
                yield from _write(archive, member, target)
    except tarfile.TarError as error:
        raise WireError(f"cannot read what the device sends: {error}") from error
    except OSError as error:
        problem = f"cannot write {error.filename or target}: {error.strerror or error}"
        raise ConfigError(problem) from error


def _named(archive: tarfile.TarFile) -> Iterator[TarInfo]:
    """Yield all below one name: Podman gives none to the root of what is mounted."""
    is_bare = None
    for member in archive:
        if is_bare is None:
            is_bare = member.name.strip("/") in {"", "."}
        if is_bare:
            member.name = f"{ROOT}/{member.name.lstrip('/')}"
            if member.islnk():
                member.linkname = f"{ROOT}/{member.linkname.lstrip('/')}"
        yield member


def _plain(member: TarInfo) -> TarInfo | None:
    """Return a file without its owner here, None for a socket or a device."""
    if not (member.isreg() or member.isdir() or member.issym() or member.islnk()):
        return None
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def _write(archive: tarfile.TarFile, member: TarInfo, target: Path) -> Iterator[str]:
    place = _below(target, member.name)
    if member.isdir():
        # A database refuses folders that others may read, when it gets them back.
        place.mkdir(member.mode & 0o777 | 0o700, exist_ok=True)
    elif member.isreg():
        content = archive.extractfile(member)
        assert content is not None  # noqa: S101 - a regular file has some
        _put(content, place, member.mode)
    elif member.islnk():
        source = _below(target, member.linkname)
        if source.is_symlink() or not source.is_file():
            yield f"{member.name}: it is a hard link, and not to a file of the copy"
            return
        with os.fdopen(os.open(source, os.O_RDONLY | os.O_NOFOLLOW), "rb") as content:
            _put(content, place, member.mode)
    elif member.issym() and _stays(member.linkname, place.relative_to(target)):
        place.unlink(missing_ok=True)
        place.symlink_to(member.linkname)
    else:
        what = "it is a link that leads out of the copy, or could"
        yield f"{member.name}: {what if member.issym() else 'it is no file'}"


def _below(target: Path, name: str) -> Path:
    """Return where a name of the archive is; raise unless no link is on the way."""
    first, *rest = posixpath.normpath(name.strip("/")).split("/")
    if ".." in {first, *rest}:
        raise WireError(f"cannot write {name!r}: it leads out of the copy")
    place = target.joinpath(*rest)
    way = [each for each in place.parents if each.is_relative_to(target)]
    if any(each.is_symlink() for each in way):
        raise WireError(f"cannot write {name!r}: a link is on the way")
    return place


def _stays(destination: str, link: Path) -> bool:
    """Return whether a symlink at ``link``, relative to the copy, stays inside it.

    ``..`` is safe only at the start, where it climbs real folders. After a name it
    could climb from wherever another symlink leads.
    """
    steps = [each for each in destination.split("/") if each not in {"", "."}]
    climbs = steps.count("..")
    return (
        not destination.startswith("/")
        and ".." not in steps[climbs:]
        and climbs < len(link.parts)
    )


def _put(content: IO[bytes], place: Path, mode: int) -> None:
    """Write a file that has its name only when all of it is on the disk."""
    descriptor, name = tempfile.mkstemp(prefix=".tutti-cp-", dir=place.parent)
    try:
        with os.fdopen(descriptor, "wb") as file:
            shutil.copyfileobj(content, file)
            os.fchmod(file.fileno(), mode & 0o777)
            file.flush()
            os.fsync(file.fileno())
        Path(name).replace(place)
    except BaseException:
        Path(name).unlink()
        raise
