"""Lists the files of a snapshot, and streams them as a tar archive, without writing to disk."""

import posixpath
import stat
import tarfile
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from datetime import datetime

from msgspec import Struct

from edge.remote.bodies import ListedFile, ReadVersionRequest
from node.backup import output
from node.backup.failures import BackupError

VOLUMES_FOLDER = "/data"
"""The folder of a snapshot that has one subfolder for each volume."""
READ_OPTIONS = ("--no-lock", "--stuck-request-timeout=30s")
"""Without a lock, a read works on a full or read-only server, and cannot delay a backup."""
END_MARKER = bytes(2 * tarfile.BLOCKSIZE)
GO_MODE_BITS = {1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}
FILE_KINDS = {"dir": "folder", "file": "file", "symlink": "link"}


class _Node(Struct, frozen=True):
    """A line of ``restic ls``. The first line describes the snapshot, and has no path."""

    path: str = ""
    type: str = ""
    size: int = 0
    uid: int = 0
    gid: int = 0
    mode: int = 0
    mtime: datetime | None = None

    @property
    def modified_at(self) -> float:
        return self.mtime.timestamp() if self.mtime else 0.0


class SnapshotReader(Struct, frozen=True):
    """Reads one path of a snapshot. restic never follows a symlink in it."""

    stream: Callable[[tuple[str, ...]], AsyncGenerator[bytes]]
    """`Restic.stream`."""
    snapshot_id: str
    request: ReadVersionRequest

    @property
    def _path(self) -> str:
        return posixpath.join(VOLUMES_FOLDER, self.request.volume, *self.request.steps)

    async def list_files(self) -> AsyncGenerator[bytes]:
        """Yield a `ListedFile` line for each entry of a folder, or for a single file."""
        async with aclosing(self._nodes()) as nodes:
            async for node in nodes:
                if node.path != self._path or node.type != "dir":
                    yield ListedFile(
                        name=posixpath.basename(node.path),
                        kind=FILE_KINDS.get(node.type, "other"),
                        size=node.size,
                        modified_at=node.modified_at,
                    ).encode()

    async def archive(self) -> AsyncGenerator[bytes]:
        """Yield a tar archive whose top entry is the path's last name, or ``.`` for the volume."""
        async with aclosing(self._nodes()) as nodes:
            top = await anext(nodes)
        if top.type not in {"dir", "file"}:
            raise self.request.not_copyable()
        *parents, name = ("", *self.request.steps)
        parent = posixpath.join(VOLUMES_FOLDER, self.request.volume, *parents)
        command = ("dump", *READ_OPTIONS, f"{self.snapshot_id}:{parent}", f"/{name}")
        header = _header(name or ".", top)
        size = 0
        tail = b""
        async with aclosing(self.stream(command)) as chunks:
            async for chunk in chunks:
                yield header + chunk
                header = b""
                size += len(chunk)
                tail = (tail + chunk[-len(END_MARKER) :])[-len(END_MARKER) :]
        if top.type == "file" and size == top.size:  # restic writes only a file's content
            yield header + bytes(-size % tarfile.BLOCKSIZE) + END_MARKER
        elif top.type == "file" or tail != END_MARKER:
            raise BackupError("local", "restic's output is incomplete; try again")

    async def _nodes(self) -> AsyncGenerator[_Node]:
        """Yield the path itself and then its entries; raise if the snapshot lacks it."""
        command = ("ls", *READ_OPTIONS, self.snapshot_id, self._path)
        is_found = False
        rest = b""
        async with aclosing(self.stream(command)) as chunks:
            async for chunk in chunks:
                *lines, rest = (rest + chunk).split(b"\n")
                for node in (output.decode(line.decode(), _Node) for line in lines):
                    if node.path:
                        is_found = True
                        yield node
        if not is_found:
            raise self.request.not_found()


def _header(name: str, node: _Node) -> bytes:
    member = tarfile.TarInfo(name)
    member.type = tarfile.DIRTYPE if node.type == "dir" else tarfile.REGTYPE
    member.size = node.size
    member.mode = node.mode & 0o777 | sum(v for k, v in GO_MODE_BITS.items() if node.mode & k)
    member.uid = node.uid
    member.gid = node.gid
    member.mtime = node.modified_at
    return member.tobuf(tarfile.PAX_FORMAT)
