"""The files of a container, read and written by Podman as tar archives."""

import asyncio
import base64
import binascii
import posixpath
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import closing, suppress
from pathlib import Path, PurePosixPath

import msgspec

from edge.errors import ConfigError, Unreachable, WireError
from edge.remote.bodies import CopyDestinationInfo
from edge.util import decoding
from node.containers import mounted_images, podman_api, podman_stream
from node.containers.podman_api import HTTP_NOT_FOUND, PodmanApi
from node.containers.podman_stream import PodmanStream, StreamingRequest
from node.device.http_messages import ClientExchange

GO_DIRECTORY_MODE_BIT = 1 << 31  # the directory bit of Go's file modes
PATH_STAT_HTTP_HEADER = "x-docker-container-path-stat"


class _Stat(msgspec.Struct):
    mode: int = 0


class EnclosingMount(msgspec.Struct, frozen=True, kw_only=True):
    """The volume or host path in which a path of a container lies."""

    is_volume: bool
    source: Path
    """The mounted folder on the device."""
    steps: tuple[str, ...]
    """The names that lead from that folder to the path."""


class ContainerFiles(msgspec.Struct, frozen=True):
    """Reads and writes the files of a container, or of one folder in it, as tar."""

    podman: str
    container: str
    title: str
    """The name of the container or volume, for error messages."""
    root: str = ""
    """The folder that paths are relative to."""
    keeps_owners: bool = False
    """Whether written files keep the archive's owners, instead of getting the container's user."""

    async def read(self, path: str) -> AsyncGenerator[bytes]:
        """Yield the archive of a file or folder."""
        with closing(await self._request("GET", path)) as response:
            if await response.read_status(f"read {path}") == HTTP_NOT_FOUND:
                raise self._missing(path)
            while content := await response.read_body(f"read {path}"):
                yield content

    async def write(self, folder: str, parts: AsyncIterator[bytes]) -> int:
        """Stream an archive into a folder; return the number of bytes sent."""
        size = 0
        with closing(await self._request("PUT", folder)) as target:
            with suppress(ConnectionError):  # the response says why Podman stopped
                async for part in parts:
                    size += len(part)
                    if part:
                        await target.send(part)
                await target.send(b"")
            if await target.read_status(f"write all files to {folder}") == HTTP_NOT_FOUND:
                raise self._missing(folder)
        return size

    async def resolve_copy_destination(self, path: str) -> tuple[CopyDestinationInfo, str]:
        """Return whether a path is a folder, and the folder to extract a copy into."""
        if await self._is_folder(path):
            return CopyDestinationInfo(is_folder=True), path
        folder = posixpath.dirname(path)  # with a trailing slash, the path itself
        if not await self._is_folder(folder):
            raise self._missing(folder)
        return CopyDestinationInfo(), folder

    async def mount_of(self, path: str) -> EnclosingMount | None:
        """Return the innermost mount that contains a path, or None."""
        wanted = PurePosixPath(posixpath.normpath(path))
        mounts = [
            EnclosingMount(
                is_volume=each["Type"] == "volume" and each.get("Driver") != mounted_images.DRIVER,
                source=Path(each["Source"]),
                steps=wanted.relative_to(each["Destination"]).parts,
            )
            for each in await self._list_mounts()
            if wanted.is_relative_to(each["Destination"])
        ]
        return min(mounts, key=lambda each: len(each.steps), default=None)

    async def has_mount_below(self, folder: str) -> bool:
        """Return whether anything but a volume is mounted inside a folder."""
        mounts = (each for each in await self._list_mounts() if each["Type"] != "volume")
        top = PurePosixPath(posixpath.normpath(folder))
        return any(top in PurePosixPath(each["Destination"]).parents for each in mounts)

    async def exists(self, path: str) -> bool:
        return (await self._look_at(path)).status != HTTP_NOT_FOUND

    async def _list_mounts(self) -> list[dict[str, str]]:
        api = PodmanApi(self.podman)
        details = await podman_api.run_in_thread(api.get, f"/containers/{self.container}/json")
        return list(details["Mounts"])

    async def _is_folder(self, path: str) -> bool:
        response = await self._look_at(path)
        if response.status == HTTP_NOT_FOUND:
            return False
        try:
            header = response.headers.get(PATH_STAT_HTTP_HEADER, "")
            stat = base64.urlsafe_b64decode(header)
            return bool(msgspec.json.decode(stat, type=_Stat).mode & GO_DIRECTORY_MODE_BIT)
        except (binascii.Error, *decoding.DECODE_ERRORS) as error:
            raise WireError(f"cannot determine the file type of {path}") from error

    async def _look_at(self, path: str) -> ClientExchange:
        """Ask for a path's type. Unlike a transfer this has a deadline, since Podman can hang."""
        try:
            async with asyncio.timeout(podman_api.REPLY_TIMEOUT):
                with closing(await self._request("HEAD", path)) as response:
                    await response.read_status(f"look at {path}")
        except TimeoutError as error:
            problem = f"cannot look at {path}: Podman does not answer"
            raise Unreachable(f"{problem}; see `edgectl alerts` for the cause") from error
        return response.exchange

    async def _request(self, verb: str, path: str) -> PodmanStream:
        if self.root:  # ".." ends at the root
            path = posixpath.normpath(self.root + posixpath.normpath(path))
        endpoint = f"/containers/{self.container}/archive"
        query = {"path": path} | ({"copyUIDGID": "false"} if self.keeps_owners else {})
        if verb == "PUT":  # or a file would replace a folder, with everything in it
            query["noOverwriteDirNonDir"] = "true"
        request = StreamingRequest(verb=verb, path=endpoint, query=query)
        return await podman_stream.send_request(self.podman, request)

    def _missing(self, path: str) -> ConfigError:
        return ConfigError(f"cannot find {path} in {self.title}")
