"""Handles ``volumes`` and ``volume-remove``: lists and removes volumes."""

from collections.abc import Mapping

import msgspec

from edge import image_volumes
from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import (
    ListedVolume,
    ListVolumesRequest,
    PromoteVolumeRequest,
    VolumeListing,
    VolumeRequest,
)
from edge.text_utils import join_truncated
from edge.trust import host_access
from node.containers import podman_api, stored_volumes
from node.containers.podman_api import PodmanRequest
from node.remote import call as calls
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers

DISK_USAGE_TIMEOUT = 40.0
"""Seconds to wait for Podman to measure the volumes. It is below the client's 60 s timeout."""


async def list_volumes(call: RemoteCall, stream: CallStream) -> None:
    """Send the volumes that the operator may access, including those not yet created."""
    request, context = call.decode_body(ListVolumesRequest), call.context
    await helper_containers.remove_stale_helper_containers(context)
    inventory = await helper_containers.list_podman_volumes(context)
    stored = inventory.deployment_volumes()
    existing = {VolumeRequest(deployment=e.deployment, volume=e.volume) for e in stored}
    can_count = bool(existing) and not context.helper_containers  # copies would block Podman
    sizes = await _sizes(context) if can_count and request.has_sizes else {}
    known = sorted(existing | _declared_volumes(context), key=lambda e: (e.deployment, e.volume))
    volumes = tuple(
        ListedVolume(
            deployment=e.deployment,
            volume=e.volume,
            size=sizes.get(inventory.podman_volume_name(e.deployment, e.volume))
            if e in existing
            else 0,
            used_by=_slots(context, e, inventory),
        )
        for e in known
        if call.may_access(calls.workload_to_authorize_volume(context, e))
    )
    copies = context.copies().list_copies() if context.copies and context.has_copies() else ()
    for copy in copies:
        wanted = VolumeRequest(deployment=copy.deployment, volume=copy.volume)
        if call.may_access(calls.workload_to_authorize_volume(context, wanted)):
            # A replica that waits for its data has no volume of its own yet.
            others = (
                e
                for e in volumes
                if wanted in existing or (e.deployment, e.volume) != (copy.deployment, copy.volume)
            )
            volumes = (*others, copy)
    await stream.send(msgspec.json.encode(VolumeListing(volumes=volumes)))


async def promote_volume(call: RemoteCall, stream: CallStream) -> None:
    """Make this device's version of a replicated volume the original."""
    assert call.context.copies is not None  # noqa: S101 - the daemon provides it
    outcome = await call.context.copies().promote(call.decode_body(PromoteVolumeRequest))
    await stream.send(outcome.encode())


async def remove_volume(call: RemoteCall, _stream: CallStream) -> None:
    """Remove an unused volume; a job's volume is in use between its runs too."""
    request, context = call.decode_body(VolumeRequest), call.context
    inventory = await helper_containers.list_podman_volumes(context)
    is_stored = inventory.podman_volume_name(request.deployment, request.volume) in inventory.podman
    may_be_copy = not is_stored and context.has_copies()
    if may_be_copy and context.copies and await context.copies().delete_copy(request):
        return
    if slots := _slots(context, request, inventory):
        raise ConfigError(f"cannot remove {request.title}: it is in use by {join_truncated(slots)}")
    await helper_containers.remove_stale_helper_containers(context)
    # Without force, so Podman also refuses while any container mounts it.
    store = helper_containers.volume_store(context)
    await podman_api.run_in_thread(store.remove, request.deployment, request.volume)


async def volume_users(context: HandlerContext, volume: VolumeRequest) -> tuple[str, ...]:
    """Return the replicas that use a volume, or else the containers that still run with it."""
    inventory = await helper_containers.list_podman_volumes(context)
    if slots := _slots(context, volume, inventory):
        return slots
    name = inventory.podman_volume_name(volume.deployment, volume.volume)
    filters = msgspec.json.encode({"volume": [name]}).decode()
    request = PodmanRequest("GET", "/containers/json", {"filters": filters})
    running = (await helper_containers.call_podman(context, request)).json() or ()
    return tuple(each["Names"][0] for each in running)


def _slots(
    context: HandlerContext, volume: VolumeRequest, inventory: stored_volumes.VolumeListing
) -> tuple[str, ...]:
    slots: set[str] = {each.slot for each in calls.replicas_using_volume(context, volume)}
    image_volume = inventory.find(volume.deployment, volume.volume)
    if image_volume and _is_in_use(context, image_volume, inventory):
        slots.add(image_volume.slot)
    return tuple(sorted(slots))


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


def _declared_volumes(context: HandlerContext) -> set[VolumeRequest]:
    """Return the volumes that this device's replicas declare, even if not yet created.

    A job's volumes are created by its first run.
    """
    return {
        VolumeRequest(deployment=replica.deployment, volume=each.source)
        for replica in calls.assigned_replicas(context)
        for each in replica.workload.volumes
        if not host_access.is_host_path(each.source)
    }


async def _sizes(context: HandlerContext) -> Mapping[str, int]:
    """Return Podman's volume name → bytes; empty if Podman cannot count them."""
    request = PodmanRequest("GET", "/system/df", within=DISK_USAGE_TIMEOUT)
    try:
        response = await helper_containers.call_podman(context, request)
    except EdgeError:  # too many files, or one was deleted meanwhile
        return {}
    return {e["VolumeName"]: e["Size"] for e in response.json().get("Volumes") or ()}
