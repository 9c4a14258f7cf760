"""Serves ``cp``: archives out of a container, and into one.

Podman reads and writes the files, so a link leads no further than the container. What
comes in lands in a folder beside its place and moves there once it is whole and on the
disk: a cut leaves no half file under a name that somebody reads. That takes a shell in
the container; where there is none, Podman writes to the place itself.
"""

import os
import posixpath
from collections.abc import AsyncIterator
from contextlib import aclosing

import msgspec

from edge.errors import RuntimeFailure
from edge.remote.bodies import CopyIn, CopyOut, Execute
from node.containers import podman_api
from node.remote.call import RemoteCall
from node.remote.podman import exec_session
from node.remote.podman.archives import Archives
from node.remote.stream import Stream

MAKE = 'rm -rf "$1" && mkdir "$1"'
MOVE = (
    'cd "$1" && find . -type d -exec mkdir -p "$2/{}" \\; && '
    'find . ! -type d -exec mv -f "{}" "$2/{}" \\; && cd / && rm -rf "$1"'
)
CLEAN = 'rm -rf "$1"'


async def send(call: RemoteCall, stream: Stream) -> None:
    """Send a file or folder."""
    await pass_on(_files(call), call.read(CopyOut).path, stream)


async def pass_on(files: Archives, path: str, stream: Stream) -> None:
    """Send the archive of what is at a path."""
    async with aclosing(files.read(path)) as archive:
        async for content in archive:
            await stream.send(content)


async def take(call: RemoteCall, stream: Stream) -> None:
    """Take a file or folder in."""
    files = _files(call)
    landing, folder = await files.landing(call.read(CopyIn).path)
    await stream.send(msgspec.json.encode(landing))
    waiting = posixpath.join(folder, f".tutti-cp-{os.urandom(4).hex()}")
    if not await _run(call, MAKE, waiting):
        await files.write(folder, parts(stream))
        return
    try:
        await files.write(waiting, parts(stream))
        await _settle(call, waiting, folder)
    except BaseException:
        await _run(call, CLEAN, waiting)
        raise


async def _settle(call: RemoteCall, waiting: str, folder: str) -> None:
    """Give what came its place, all of it on the disk."""
    await podman_api.call(os.sync)  # or a name may come before its content
    if not await _run(call, MOVE, waiting, folder):
        raise RuntimeFailure(f"cannot move what was copied to {folder}")


async def parts(stream: Stream) -> AsyncIterator[bytes]:
    """Yield the archive that the operator sends."""
    while (part := await stream.take()) is not None:
        if part:
            yield part


async def _run(call: RemoteCall, script: str, *words: str) -> bool:
    """Run a shell command in the container; return whether it did its work."""
    command = ("sh", "-c", script, "sh", *words)
    asked = Execute(slot=call.container.slot, command=command)
    try:
        session = await exec_session.make(call.place.podman, call.container.id, asked)
        async with aclosing(session):
            reader = await session.start()
            async for _ in session.output(reader):
                pass
            return await session.exit_code() == 0
    except RuntimeFailure:  # there is no shell, or the container ended
        return False


def _files(call: RemoteCall) -> Archives:
    return Archives(call.place.podman, call.container.id, call.container.slot)
