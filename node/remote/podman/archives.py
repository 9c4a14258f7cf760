"""The files of a container, read and written by Podman as tar archives."""

import base64
import binascii
import posixpath
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import closing, suppress

import msgspec

from edge.errors import ConfigError, WireError
from edge.remote.bodies import Landing
from node.containers.podman_api import NOT_FOUND
from node.remote.podman import podman_stream
from node.remote.podman.podman_stream import CHUNK, PodmanRequest, PodmanStream

FOLDER_MODE = 1 << 31  # of Go's file modes
STAT = "x-docker-container-path-stat"


class _Stat(msgspec.Struct):
    mode: int = 0


class Archives(msgspec.Struct, frozen=True):
    """One container, or one folder of it."""

    podman: str
    container: str
    title: str
    """What people call it."""
    root: str = ""
    """The folder at which paths begin."""

    async def read(self, path: str) -> AsyncGenerator[bytes, None]:
        """Yield the archive of a file or folder."""
        with closing(await self._ask("GET", path)) as found:
            if await found.answer(f"read {path}") == NOT_FOUND:
                raise self._missing(path)
            while content := await found.reader.read(CHUNK):
                yield content

    async def write(self, folder: str, parts: AsyncIterator[bytes]) -> int:
        """Hand an archive on as it comes; return its bytes if it came to its end."""
        size = 0
        with closing(await self._ask("PUT", folder)) as target:
            with suppress(ConnectionError):  # it says why it did not take the rest
                async for part in parts:
                    size += len(part)
                    await target.send(part)
                await target.send(b"")
            if await target.answer(f"write to {folder}") == NOT_FOUND:
                raise self._missing(folder)
        return size

    async def landing(self, path: str) -> tuple[Landing, str]:
        """Return what is at a path, and the folder that a copy to it comes into."""
        if await self._is_folder(path):
            return Landing(is_folder=True), path
        folder = posixpath.dirname(path.rstrip("/")) or "/"
        if not await self._is_folder(folder):
            raise self._missing(folder)
        return Landing(), folder

    async def _is_folder(self, path: str) -> bool:
        with closing(await self._ask("HEAD", path)) as found:
            if await found.answer(f"look at {path}") == NOT_FOUND:
                return False
        try:
            said = base64.urlsafe_b64decode(found.headers.get(STAT, ""))
            return bool(msgspec.json.decode(said, type=_Stat).mode & FOLDER_MODE)
        except (binascii.Error, msgspec.MsgspecError) as error:
            raise WireError(f"cannot tell what {path} is") from error

    async def _ask(self, verb: str, path: str) -> PodmanStream:
        if self.root:  # ".." ends at the root
            path = posixpath.normpath(self.root + posixpath.normpath(path))
        place = f"/containers/{self.container}/archive"
        request = PodmanRequest(verb=verb, path=place, query={"path": path})
        return await podman_stream.ask(self.podman, request)

    def _missing(self, path: str) -> ConfigError:
        return ConfigError(f"cannot find {path} in {self.title}")
