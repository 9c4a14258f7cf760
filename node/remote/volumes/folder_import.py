"""Fills a volume from a folder of this device, as a restore whose archive is made here.

The daemon's unit may read any file (CAP_DAC_READ_SEARCH), except in the folders that its sandbox
hides. A helper container cannot read those instead, because Podman's archives lose the owners.
"""

import os
import shutil
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from pathlib import Path

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.remote.bodies import ImportFolderRequest
from edge.trust.host_access import is_path_within_folder
from edge.util.units import format_size
from node.containers import podman_api
from node.containers.host_folders import SANDBOXED_FOLDERS
from node.remote import folder_tar
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers, volume_copy

KERNEL_FOLDERS = ("/dev", "/proc", "/sys")
ROOT = Path("/")


async def import_folder(call: RemoteCall, stream: CallStream) -> None:
    """Copy a folder into a volume. A volume that this creates is removed if the copy fails."""
    request = call.decode_body(ImportFolderRequest)
    context = call.context
    store = await context.runtime.image_folder()  # also makes Podman's folders private
    folder = await podman_api.run_in_thread(resolve_folder, context, request.folder)
    text = f"{call.name} reads {str(folder)!r}, signed by {call.operators}"
    context.agent.emit_event("called", context.agent.device.name, text, operator=call.operators)
    is_new = await helper_containers.volume_path(context, request) is None
    try:
        async with aclosing(stream_unchanged_folder(folder, store)) as archive:
            await volume_copy.fill_volume(context, request, archive, stream)
    except BaseException:  # a broken connection cancels the call
        if is_new:  # or a deploy would take it for the data
            with suppress(EdgeError):
                remove = helper_containers.volume_store(context).remove
                await podman_api.run_in_thread(remove, request.deployment, request.volume)
        raise


def resolve_folder(context: HandlerContext, path: str) -> Path:
    """Return a folder's path without symlinks; raise unless it may be copied."""
    problem = f"cannot copy {path} on {context.agent.device.name}"
    resolved = os.path.realpath(path)
    kernel = next((e for e in KERNEL_FOLDERS if is_path_within_folder(resolved, e)), "")
    if private := kernel or context.private_folders.overlapping_folder(resolved):
        why = f"that would read {private}, which belongs to Tutti, Podman or the kernel"
        raise ConfigError(f"{problem}: {why}; name the folder that has only the data")
    for hidden in SANDBOXED_FOLDERS:
        if context.host.is_unit and is_path_within_folder(resolved, hidden):
            advice = "mount the folder elsewhere with `mount --bind`, and copy it from there"
            raise ConfigError(f"{problem}: systemd hides {hidden} from edge-node; {advice}")
    folder = Path(resolved)
    if not folder.is_dir():
        raise ConfigError(f"{problem}: there is no such folder on the device")
    if not any(folder.iterdir()):
        raise ConfigError(f"{problem}: it is empty; check the path, and that its disk is mounted")
    return folder


async def stream_unchanged_folder(folder: Path, store: Path) -> AsyncGenerator[bytes]:
    """Yield a folder's archive; raise at its end if a program wrote to the folder meanwhile."""
    steps = (*folder.parts[1:], ".")  # so a parent that has become a symlink is not followed
    before = await podman_api.run_in_thread(folder_tar.scan_folder, ROOT, steps)
    free = shutil.disk_usage(store).free
    if free < 2 * before.size:
        sizes = f"{format_size(2 * before.size)}, but {format_size(free)} are free"
        raise RuntimeFailure(f"cannot copy {folder}: the copy needs twice its size, {sizes}")
    async with aclosing(folder_tar.stream_folder(ROOT, steps, is_for_podman=True)) as archive:
        async for chunk in archive:
            yield chunk
    if await podman_api.run_in_thread(folder_tar.scan_folder, ROOT, steps) != before:
        advice = "stop the program that writes to it, and try again"
        raise ConfigError(f"cannot copy {folder}: it changed during the copy; {advice}")
