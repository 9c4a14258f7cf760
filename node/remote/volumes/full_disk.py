"""The volume calls that must work on a full disk, where Podman may be unable to start."""

import asyncio
import math
from pathlib import Path

import msgspec

from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import RemoveFilesRequest, VolumeRequest
from node.containers import container_spec, podman_api, processes
from node.remote import call as calls
from node.remote import copy_handler, folder_tar
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers

PODMAN_TIMEOUT = 3.0  # seconds


async def remove_files(call: RemoteCall, stream: CallStream) -> None:
    """Delete or only list the matching files of a volume."""
    request = call.decode_body(RemoveFilesRequest)
    folder = await _find_folder(call.context, request)
    matches = await call.context.copies().remove_files(
        folder, request.pattern, is_dry_run=request.is_dry_run
    )
    await stream.send(msgspec.json.encode(matches))


def is_idle(context: HandlerContext, volume: VolumeRequest) -> bool:
    """Return whether it is certain that no running container uses a volume.

    This looks at the host's processes, because Podman may not start on a full disk.
    """
    mounting = {each.slot for each in calls.replicas_using_volume(context, volume)}
    assigned = {each.slot for each in calls.assigned_replicas(context)}
    # Any replica may have a volume that no manifest names.
    unrelated = assigned - mounting if mounting else set()
    running = processes.find_conmons(f"{container_spec.TUTTI_PREFIX}-{volume.deployment}_")
    return all(any(container_spec.is_container_of(e.name, s) for s in unrelated) for e in running)


async def back_up_idle_volume(
    context: HandlerContext, volume: VolumeRequest, stream: CallStream
) -> None:
    """Send a tar archive of an unused volume, read directly because a snapshot would not fit.

    Raises `ConfigError` if the volume was used meanwhile.
    """
    folder = await _find_folder(context, volume)
    before = await podman_api.run_in_thread(folder_tar.measure_folder, folder, math.inf)
    await copy_handler.send_archive(folder_tar.stream_folder(folder), stream)
    after = await podman_api.run_in_thread(folder_tar.measure_folder, folder, math.inf)
    if after != before or not is_idle(context, volume):
        raise ConfigError(f"cannot back up {volume.title}: it was used meanwhile; try again")


async def _find_folder(context: HandlerContext, volume: VolumeRequest) -> Path:
    store = context.podman_store()
    name = container_spec.volume_name(volume.deployment, volume.volume)
    usual = Path(store, "volumes", name, "_data")
    has_usual = bool(store) and await podman_api.run_in_thread(usual.is_dir)
    try:
        async with asyncio.timeout(PODMAN_TIMEOUT if has_usual else None):
            folder = await helper_containers.volume_path(context, volume)
    except EdgeError, TimeoutError:
        if not has_usual:
            raise
        return usual
    if folder is None:
        raise ConfigError(f"cannot find {volume.title}; see `edgectl volumes`")
    return folder
