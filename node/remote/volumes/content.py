"""Handles ``cp`` for a volume, whether or not a container mounts it.

An upload is staged in a helper container until it is complete, so a broken connection
changes nothing. No program runs there to move the files, so Podman copies them a second
time.
"""

import os
import shutil
from contextlib import aclosing

import msgspec

from edge.errors import RuntimeFailure
from edge.remote.bodies import CopyVolume
from node.containers import podman_api
from node.remote import copying
from node.remote.call import RemoteCall
from node.remote.podman.archives import Archives
from node.remote.stream import Stream
from node.remote.volumes import carriers
from node.remote.volumes.carriers import WAITING


async def send(call: RemoteCall, stream: Stream) -> None:
    """Send a file or folder from the volume to the operator."""
    request, context = call.read(CopyVolume), call.place
    async with carriers.carrying(context, request) as helper:
        files = Archives(context.podman, helper.name, request.title, helper.folder)
        await copying.pass_on(files, request.path, stream)


async def take(call: RemoteCall, stream: Stream) -> None:
    """Receive a file or folder into the volume."""
    request, context = call.read(CopyVolume), call.place
    async with (
        carriers.carrying(context, request) as helper,
        carriers.carrying(context, request) as other,  # Podman locks the one it reads
    ):
        files = Archives(context.podman, helper.name, request.title, helper.folder)
        staging = Archives(context.podman, other.name, request.title)
        landing, folder = await files.landing(request.path)
        await stream.send(msgspec.json.encode(landing))
        size = await staging.write(WAITING, copying.parts(stream))
        path = await carriers.folder(context, request)
        if path and shutil.disk_usage(path).free < size:
            problem = f"cannot copy to {request.title}: it needs twice its size on disk"
            raise RuntimeFailure(f"{problem}; copy it in parts")
        async with aclosing(staging.read(f"{WAITING}/.")) as whole:
            await files.write(folder, whole)
    await podman_api.call(os.sync)
