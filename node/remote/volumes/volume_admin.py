"""Handles the calls that promote, upload and remove volumes, and finds a volume's users."""

import asyncio
from collections.abc import Mapping

import msgspec

from edge.errors import ConfigError, RuntimeFailure, TrustError
from edge.model import image_volumes
from edge.remote.bodies import (
    PROMOTION_READY,
    CheckRepositoryRequest,
    PromoteVolumeRequest,
    VolumeRequest,
)
from edge.util.text_utils import join_truncated
from node.containers import podman_api, stored_volumes
from node.containers.podman_api import PodmanRequest
from node.device.device import Device
from node.remote import call as calls
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers

SECRET_POLL_INTERVAL = 0.5
SECRET_POLLS = 40


async def promote_volume(call: RemoteCall, stream: CallStream) -> None:
    """Make one of this device's versions of a volume the original."""
    request = call.decode_body(PromoteVolumeRequest)
    context = call.context
    renamed = request.source.volumes if request.source else {}
    for name in sorted({*renamed, *renamed.values()}):
        if not call.may_access_volume(request.deployment, name):
            problem = f"cannot promote {request.title}: volume {name} needs host access"
            raise TrustError("out-of-scope", problem)

    async def confirm() -> None:
        await stream.send(PROMOTION_READY)
        if await stream.take() != PROMOTION_READY:
            raise ConfigError(f"cannot promote {request.title}: the command has not confirmed it")

    outcome = await context.copies().promote(
        request, confirm if request.awaits_confirmation else None
    )
    await stream.send(outcome.encode())


async def upload_backup(call: RemoteCall, stream: CallStream) -> None:
    """Back up a volume's unit to its repository, and respond with the snapshot's ID."""
    snapshot_id = await call.context.copies().back_up(call.decode_body(VolumeRequest))
    await stream.send(snapshot_id.encode())


async def check_repository(call: RemoteCall, stream: CallStream) -> None:
    """Respond with the reason why a volume's backup repository cannot be used, or with nothing."""
    request = call.decode_body(CheckRepositoryRequest)
    await _wait_for_secrets(call.context.agent.device, request.secrets)
    if problem := await call.context.copies().check_repository(request):
        await stream.send(problem.encode())


async def _wait_for_secrets(device: Device, wanted: Mapping[str, int]) -> None:
    """Wait until the device has at least these versions of its secrets, or raise `RuntimeFailure`.

    ``wanted`` is by secret name. This precedes a test of a backup repository, which would prove
    nothing with the old credentials.
    """
    for _ in range(SECRET_POLLS):
        versions = device.secret_versions()
        if all(versions.get(name, 0) >= version for name, version in wanted.items()):
            return
        await asyncio.sleep(SECRET_POLL_INTERVAL)
    raise RuntimeFailure("its new secrets have not arrived")


async def remove_volume(call: RemoteCall, _stream: CallStream) -> None:
    """Remove an unused volume; a job's volume is in use between its runs too."""
    request = call.decode_body(VolumeRequest)
    context = call.context
    inventory = await helper_containers.list_podman_volumes(context)
    is_stored = inventory.podman_volume_name(request.deployment, request.volume) in inventory.podman
    may_be_copy = not is_stored and context.has_copies()
    if may_be_copy and await context.copies().delete_copy(request):
        return
    if slots := mounting_replicas(context, request, inventory):
        raise ConfigError(f"cannot remove {request.title}: it is in use by {join_truncated(slots)}")
    await helper_containers.remove_stale_helper_containers(context)
    # Without force, so Podman also refuses while any container mounts it.
    store = helper_containers.volume_store(context)
    await podman_api.run_in_thread(store.remove, request.deployment, request.volume)


async def volume_users(context: HandlerContext, volume: VolumeRequest) -> tuple[str, ...]:
    """Return the replicas that use a volume, or else the containers that still run with it."""
    inventory = await helper_containers.list_podman_volumes(context)
    if slots := mounting_replicas(context, volume, inventory):
        return slots
    name = inventory.podman_volume_name(volume.deployment, volume.volume)
    filters = msgspec.json.encode({"volume": [name]}).decode()
    request = PodmanRequest("GET", "/containers/json", {"filters": filters})
    running = (await helper_containers.call_podman(context, request)).json() or ()
    return tuple(each["Names"][0] for each in running)


def mounting_replicas(
    context: HandlerContext, volume: VolumeRequest, inventory: stored_volumes.VolumeListing
) -> tuple[str, ...]:
    slots: set[str] = {each.slot for each in calls.replicas_using_volume(context, volume)}
    image_volume = inventory.find(volume.deployment, volume.volume)
    if image_volume and _is_in_use(context, image_volume, inventory):
        slots.add(image_volume.slot)
    return tuple(sorted(slots - _stopped_everywhere(context)))


def _stopped_everywhere(context: HandlerContext) -> set[str]:
    """Return the replicas that `edgectl stop` has ended, so that their volumes can be replaced."""
    replicas = calls.assigned_replicas(context)
    stopped = {str(e.slot) for e in replicas if any(hold.removes_containers for hold in e.holds)}
    return stopped - {each.slot for each in context.agent.observed.containers if each.is_alive}


def _is_in_use(
    context: HandlerContext,
    volume: stored_volumes.ImageVolume,
    inventory: stored_volumes.VolumeListing,
) -> bool:
    """Return whether a replica's container mounts an image's volume, or its next one will."""
    containers = [e for e in context.agent.observed.containers if e.slot == volume.slot]
    if containers:
        return any(volume.data in each.volumes for each in containers)
    is_current = inventory.volumes_of_replica(volume.slot, volume.path)[-1] == volume
    return is_current and any(
        image_volumes.unmounted_volume_paths(each.workload, [volume.path])
        for each in calls.assigned_replicas(context)
        if each.slot == volume.slot
    )
