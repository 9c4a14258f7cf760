"""Handles ``cp`` for a volume, whether or not a container mounts it.

An upload is staged in a helper container until it is complete, so a broken connection
changes nothing. The daemon can read volumes but not write them, so Podman then copies
the files a second time.
"""

import os
import posixpath
import shutil
from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from itertools import count
from pathlib import Path, PurePosixPath

import msgspec

from edge.errors import ConfigError, EdgeError, RuntimeFailure
from edge.placement import data_moves
from edge.placement.disk_space import DISK_FULL_PROBLEM
from edge.remote.bodies import (
    BackUpVolumeRequest,
    CopyVolumeRequest,
    RestoreVolumeRequest,
    VolumeRequest,
)
from edge.util.text_utils import join_truncated
from node.containers import podman_api
from node.containers.podman_api import PodmanRequest
from node.containers.set_aside import SetAside
from node.remote import copy_handler, folder_tar, staging_folders, upload_guard
from node.remote.call import HandlerContext, RemoteCall
from node.remote.podman.archives import ContainerFiles
from node.remote.stream import CallStream
from node.remote.upload_guard import UploadGuard
from node.remote.volumes import full_disk, helper_containers, volume_admin
from node.remote.volumes.helper_containers import STAGING_FOLDER

FIRST_UPLOAD_NUMBER = 1000
"""Far above the numbers of other diverged volumes, which are reused while they are empty."""
UPLOAD_REASON = "uploaded for a restore that has not finished, so it may be incomplete"


async def copy_from_volume(call: RemoteCall, stream: CallStream) -> None:
    """Send a file or folder from the volume to the operator."""
    request = call.decode_body(CopyVolumeRequest)
    context = call.context
    path = await helper_containers.volume_path(context, request)
    steps = PurePosixPath(posixpath.normpath(request.path)).parts[1:]
    if path and folder_tar.is_cut_by_podman(path, steps):
        await copy_handler.send_archive(folder_tar.stream_folder(path, steps), stream)
        await require_kept(context, request)
        return
    async with helper_containers.mount_volume(context, request) as helper:
        files = ContainerFiles(context.podman, helper.name, request.title, helper.folder)
        await copy_handler.send_archive(files.read(request.path), stream)


async def copy_into_volume(call: RemoteCall, stream: CallStream) -> None:
    """Receive a file or folder into the volume."""
    request = call.decode_body(CopyVolumeRequest)
    context = call.context
    guard = upload_guard.guard_volume(context, request)
    guard.check()  # the helper would create a volume that has just moved away
    async with helper_containers.mount_volume(context, request) as helper:
        files = ContainerFiles(context.podman, helper.name, request.title, helper.folder)
        target, folder = await files.resolve_copy_destination(request.path)
        await stream.send(msgspec.json.encode(target))
        mount = await files.mount_of(helper.folder + posixpath.normpath(folder))
        await staging_folders.remove_abandoned(context, mount)
        async with guard.watch():
            staged = await _stage_upload(files, copy_handler.receive_archive(stream))
        async with aclosing(folder_tar.stream_folder(staged, with_top=False)) as archive:
            await files.write(folder, archive)
        guard.check()
    await podman_api.run_in_thread(os.sync)


async def save_volume(call: RemoteCall, stream: CallStream) -> None:
    """Send the archive of a whole volume, with its owners, modes and links."""
    request = call.decode_body(VolumeRequest)
    path = await helper_containers.volume_path(call.context, request)
    if path is None:
        raise ConfigError(f"cannot find {request.title}; see `edgectl volumes`")
    await copy_handler.send_archive(folder_tar.stream_folder(path), stream)
    await require_kept(call.context, request)


async def require_kept(context: HandlerContext, volume: VolumeRequest) -> None:
    """Raise if a volume was removed while it was read.

    A device with a full disk removes tails (the last writes that a failover lost) by itself.
    """
    if await helper_containers.volume_path(context, volume) is None:
        raise ConfigError(f"cannot read all of {volume.title}: it was removed meanwhile")


async def back_up_volume(call: RemoteCall, stream: CallStream) -> None:
    """Send a crash-consistent archive of a volume, from a snapshot if replicas may write to it."""
    request = call.decode_body(BackUpVolumeRequest)
    context = call.context
    if request.source is not None:
        async with context.copies().export(request, request.source) as exported:
            await copy_handler.send_archive(folder_tar.stream_folder(exported), stream)
        return
    is_full = any(each.kind == DISK_FULL_PROBLEM for each in context.agent.problems.current())
    if is_full and full_disk.is_idle(context, request):
        await full_disk.back_up_idle_volume(context, request, stream)
        return
    path = await helper_containers.volume_path(context, request)
    if path is None or not (users := await volume_admin.volume_users(context, request)):
        await save_volume(call, stream)
        if await volume_admin.volume_users(context, request):
            raise ConfigError(f"cannot back up {request.title}: a replica has started meanwhile")
        return
    async with context.copies().snapshot(path, users) as snapshot:
        await copy_handler.send_archive(folder_tar.stream_folder(snapshot), stream)


async def restore_volume(call: RemoteCall, stream: CallStream) -> None:
    """Fill a volume from the archive that the operator sends."""
    request = call.decode_body(RestoreVolumeRequest)
    await fill_volume(call.context, request, copy_handler.receive_archive(stream), stream)


async def fill_volume(
    context: HandlerContext,
    request: RestoreVolumeRequest,
    upload: AsyncIterator[bytes],
    stream: CallStream,
) -> None:
    """Extract an archive with its owners into a volume, which is created if it is missing.

    The top folder of a volume that already has files keeps its owner and mode.
    """
    guard = upload_guard.guard_volume(context, request)
    guard.check()
    if not request.as_new_version:
        await _extract(context, request, upload, guard)
        return
    present = await helper_containers.volume_path(context, request)
    top = present.stat() if present and present.exists() else None
    name = await _create_upload_volume(context, request)
    try:
        await _extract(context, msgspec.structs.replace(request, volume=name), upload, guard, top)
    except BaseException:  # a broken connection cancels the call
        with suppress(EdgeError):
            store = helper_containers.volume_store(context)
            await podman_api.run_in_thread(store.remove, request.deployment, name)
        raise
    await stream.send(name.encode())


async def _create_upload_volume(context: HandlerContext, volume: VolumeRequest) -> str:
    """Create an empty diverged version of a volume; return its name."""
    inventory = await helper_containers.list_podman_volumes(context)
    taken = {e.volume for e in inventory.deployment_volumes() if e.deployment == volume.deployment}
    names = (data_moves.diverged_volume_name(volume.volume, n) for n in count(FIRST_UPLOAD_NUMBER))
    name = next(each for each in names if each not in taken)
    origin = SetAside(
        volume=volume.volume, group=os.urandom(8).hex(), reason=UPLOAD_REASON, is_partial=True
    )
    if anonymous := inventory.find(volume.deployment, volume.volume):
        origin = msgspec.structs.replace(
            origin, slot=anonymous.slot, path=anonymous.path, revision=anonymous.revision
        )
    podman_name = inventory.podman_volume_name(volume.deployment, name)
    body = {"Name": podman_name, "Label": origin.labels, "Labels": origin.labels}
    await helper_containers.call_podman(
        context, PodmanRequest("POST", "/volumes/create", body=body)
    )
    return name


async def _extract(
    context: HandlerContext,
    request: RestoreVolumeRequest,
    upload: AsyncIterator[bytes],
    guard: UploadGuard,
    top: os.stat_result | None = None,
) -> None:
    """Extract the upload; ``top`` has the top folder's owner and mode if the archive lacks them."""
    await _require_restorable(context, request)
    async with helper_containers.mount_volume(context, request, is_restore=True) as helper:
        # For a new version, only the guard has the name that the operator knows.
        files = ContainerFiles(context.podman, helper.name, guard.title, keeps_owners=True)
        async with guard.watch():
            staged = await _stage_upload(files, upload)
        await _require_restorable(context, request)  # a replica may have started meanwhile
        has_top_folder = request.has_top_folder and not await _has_files(context, request)
        if has_top_folder:
            top = staged.stat()
        async with aclosing(folder_tar.stream_folder(staged, with_top=False)) as archive:
            await files.write(helper.folder, archive)
        if top is not None:
            await helper_containers.trigger_first_mount_chown(context, request, helper)
            await files.write(helper.folder, folder_tar.stream_top_folder(top))
        if await podman_api.run_in_thread(folder_tar.has_xattrs, staged):
            folder = await helper_containers.volume_path(context, request)
            assert folder is not None  # noqa: S101 - the helper container mounts it
            await context.copies().restore_xattrs(staged, folder, has_top_folder=has_top_folder)
        guard.check()
    await podman_api.run_in_thread(os.sync)


async def _stage_upload(files: ContainerFiles, upload: AsyncIterator[bytes]) -> Path:
    """Extract the upload into the helper's staging volume; return that folder on the device."""
    staging = msgspec.structs.replace(files, root="")
    size = await staging.write(STAGING_FOLDER, upload)
    mount = await staging.mount_of(STAGING_FOLDER)
    assert mount is not None  # noqa: S101 - every helper container has it
    staged = mount.source
    await podman_api.run_in_thread(folder_tar.check_folder, staged)
    if shutil.disk_usage(staged).free < size:
        problem = f"cannot copy to {files.title}: the copy needs twice its size in disk space"
        raise RuntimeFailure(f"{problem}; free space on the device, or copy it in parts")
    return staged


async def _require_restorable(context: HandlerContext, request: RestoreVolumeRequest) -> None:
    """Raise if a restore would mix two states of the data, which can corrupt a database."""
    problem = f"cannot restore {request.title}"
    if request.merge and (users := await volume_admin.volume_users(context, request)):
        advice = "stop the workload first with `edgectl stop`"
        raise ConfigError(f"{problem}: it is in use by {join_truncated(users)}; {advice}")
    if not request.merge and await _has_files(context, request):
        advice = "use `edgectl volumes restore --replace`, which sets its data aside, or --merge"
        raise ConfigError(f"{problem}: it is not empty; {advice}")


async def _has_files(context: HandlerContext, volume: VolumeRequest) -> bool:
    path = await helper_containers.volume_path(context, volume)
    return path is not None and any(path.iterdir())
