"""The table of remote calls that this device serves, with their handlers.

A new call needs an entry here, a body type in `edge.remote.bodies` and a handler that
takes the call and a byte stream. An `EdgeError` that it raises is shown to the
operator.
"""

from collections.abc import Awaitable, Callable, Mapping

from edge.remote.bodies import (
    BackUpVolumeRequest,
    CheckRepositoryRequest,
    CopyVolumeRequest,
    ImportFolderRequest,
    PromoteVolumeRequest,
    ReadVersionRequest,
    RemoveFilesRequest,
    RestoreVolumeRequest,
    VolumeRequest,
)
from node.remote import (
    copy_handler,
    describe_handler,
    exec_handler,
    image_handler,
    job_handler,
    journal_handler,
    logs_handler,
    ping_handler,
    port_forward_handler,
    restart_handler,
    unlock_handler,
    wipe_handler,
)
from node.remote.call import HandlerSpec, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import (
    folder_import,
    full_disk,
    version_reading,
    volume_admin,
    volume_copy,
    volume_listing,
)

type Handler = Callable[[RemoteCall, CallStream], Awaitable[None]]


def _changing_volumes(handler: Handler) -> Handler:
    """Wrap a handler so that the device reports its volumes to the hub again afterwards."""

    async def serve(call: RemoteCall, stream: CallStream) -> None:
        try:
            await handler(call, stream)
        finally:
            call.context.on_volumes_changed()

    return serve


async def _reboot(call: RemoteCall, stream: CallStream) -> None:
    await call.context.reboot(call, stream)


async def _network_trial(call: RemoteCall, stream: CallStream) -> None:
    await call.context.network_trial(call, stream)


HANDLERS: Mapping[str, HandlerSpec] = frozendict(
    {
        "copy-in": HandlerSpec(serve=copy_handler.copy_into_container),
        "copy-out": HandlerSpec(serve=copy_handler.copy_from_container),
        "describe": HandlerSpec(
            serve=describe_handler.serve_device_status, targets_container=False, serves_locked=True
        ),
        "exec": HandlerSpec(serve=exec_handler.serve),
        "image-out": HandlerSpec(
            serve=image_handler.send_image, targets_container=False, filters_by_scope=True
        ),
        "journal": HandlerSpec(
            serve=journal_handler.serve,
            targets_container=False,
            targets_host=True,
            serves_locked=True,
        ),
        "log": HandlerSpec(serve=logs_handler.serve_replica_log),
        "logs": HandlerSpec(serve=logs_handler.serve_device_logs, targets_container=False),
        "network-trial": HandlerSpec(
            serve=_network_trial, targets_container=False, targets_host=True, serves_locked=True
        ),
        "network-check": HandlerSpec(
            serve=_network_trial, targets_container=False, targets_host=True, serves_locked=True
        ),
        "port-forward": HandlerSpec(serve=port_forward_handler.serve),
        "reach": HandlerSpec(serve=ping_handler.serve_connectivity_test),
        "reboot": HandlerSpec(
            serve=_reboot, targets_container=False, targets_host=True, serves_locked=True
        ),
        "restart": HandlerSpec(serve=restart_handler.serve),
        "run": HandlerSpec(
            serve=job_handler.serve_job_run, targets_container=False, targets_job=True
        ),
        "ssh": HandlerSpec(
            serve=port_forward_handler.serve_ssh,
            targets_container=False,
            targets_host=True,
            serves_locked=True,
        ),
        "unlock": HandlerSpec(
            serve=unlock_handler.accept_reply, targets_container=False, serves_locked=True
        ),
        "unlock-request": HandlerSpec(
            serve=unlock_handler.send_requests, targets_container=False, serves_locked=True
        ),
        "volume-backup": HandlerSpec(
            serve=volume_copy.back_up_volume, targets_container=False, volume=BackUpVolumeRequest
        ),
        "volume-browse": HandlerSpec(
            serve=version_reading.list_files, targets_container=False, volume=ReadVersionRequest
        ),
        "volume-import": HandlerSpec(
            serve=_changing_volumes(folder_import.import_folder),
            targets_container=False,
            targets_host=True,
            volume=ImportFolderRequest,
        ),
        "volume-in": HandlerSpec(
            serve=_changing_volumes(volume_copy.copy_into_volume),
            targets_container=False,
            volume=CopyVolumeRequest,
        ),
        "volume-out": HandlerSpec(
            serve=volume_copy.copy_from_volume, targets_container=False, volume=CopyVolumeRequest
        ),
        "volume-promote": HandlerSpec(
            serve=_changing_volumes(volume_admin.promote_volume),
            targets_container=False,
            volume=PromoteVolumeRequest,
        ),
        "volume-read": HandlerSpec(
            serve=version_reading.send_files, targets_container=False, volume=ReadVersionRequest
        ),
        "volume-remove": HandlerSpec(
            serve=_changing_volumes(volume_admin.remove_volume),
            targets_container=False,
            volume=VolumeRequest,
        ),
        "volume-remove-files": HandlerSpec(
            serve=full_disk.remove_files, targets_container=False, volume=RemoveFilesRequest
        ),
        "volume-restore": HandlerSpec(
            serve=_changing_volumes(volume_copy.restore_volume),
            targets_container=False,
            volume=RestoreVolumeRequest,
        ),
        "volume-save": HandlerSpec(
            serve=volume_copy.save_volume, targets_container=False, volume=VolumeRequest
        ),
        "volume-test-backup": HandlerSpec(
            serve=volume_admin.check_repository,
            targets_container=False,
            volume=CheckRepositoryRequest,
        ),
        "volume-upload": HandlerSpec(
            serve=volume_admin.upload_backup, targets_container=False, volume=VolumeRequest
        ),
        "volumes": HandlerSpec(
            serve=volume_listing.list_volumes, targets_container=False, filters_by_scope=True
        ),
        "wipe": HandlerSpec(serve=wipe_handler.serve, targets_container=False, serves_locked=True),
    }
)
"""The handler of each remote call, by the call's name."""
