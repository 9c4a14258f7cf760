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
from edge.remote.bodies import CopyVolumeRequest
from node.containers import podman_api
from node.remote import copy_handler
from node.remote.call import RemoteCall
from node.remote.podman.archives import ContainerFiles
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers
from node.remote.volumes.helper_containers import STAGING_FOLDER


async def copy_from_volume(call: RemoteCall, stream: CallStream) -> None:
    """Send a file or folder from the volume to the operator."""
    request, context = call.decode_body(CopyVolumeRequest), call.context
    async with helper_containers.mount_volume(context, request) as helper:
        files = ContainerFiles(context.podman, helper.name, request.title, helper.folder)
        await copy_handler.send_archive(files, request.path, stream)


async def copy_into_volume(call: RemoteCall, stream: CallStream) -> None:
    """Receive a file or folder into the volume."""
    request, context = call.decode_body(CopyVolumeRequest), call.context
    async with (
        helper_containers.mount_volume(context, request) as helper,
        helper_containers.mount_volume(context, request) as other,  # Podman locks the one it reads
    ):
        files = ContainerFiles(context.podman, helper.name, request.title, helper.folder)
        staging = ContainerFiles(context.podman, other.name, request.title)
        target, folder = await files.resolve_copy_destination(request.path)
        await stream.send(msgspec.json.encode(target))
        size = await staging.write(STAGING_FOLDER, copy_handler.receive_archive(stream))
        path = await helper_containers.volume_path(context, request)
        if path and shutil.disk_usage(path).free < size:
            problem = f"cannot copy to {request.title}: the copy needs twice its size in disk space"
            raise RuntimeFailure(f"{problem}; copy it in parts")
        async with aclosing(staging.read(f"{STAGING_FOLDER}/.")) as whole:
            await files.write(folder, whole)
    await podman_api.run_in_thread(os.sync)
