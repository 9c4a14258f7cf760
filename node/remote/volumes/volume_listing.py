"""Handles ``volumes``: lists the device's volumes, copies and restore points."""

import asyncio
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import msgspec
from msgspec.structs import replace

from edge.errors import EdgeError, Unreachable
from edge.remote.bodies import ListedVolume, ListVolumesRequest, VolumeListing, VolumeRequest
from edge.trust import host_access
from node.containers import podman_api, set_aside, stored_volumes
from node.containers.podman_api import PodmanRequest
from node.remote import call as calls
from node.remote import folder_tar
from node.remote.call import HandlerContext, RemoteCall
from node.remote.stream import CallStream
from node.remote.volumes import helper_containers, volume_admin

PODMAN_TIMEOUT = 15.0
"""Seconds for Podman's first response, so that one hung Podman does not delay a fleet's listing."""
DISK_USAGE_TIMEOUT = 40.0
"""Seconds to wait for Podman to measure the volumes. It is below the client's 60 s timeout."""
SCAN_TIMEOUT = 10.0
"""Further seconds to measure the copies, and to find the last write to each volume."""


async def list_volumes(call: RemoteCall, stream: CallStream) -> None:
    """Send the volumes that the operator may access, including those not yet created."""
    request = call.decode_body(ListVolumesRequest)
    context = call.context
    await _check_podman(context)
    await helper_containers.remove_stale_helper_containers(context)
    store = context.copies() if context.has_copies() else None
    points = await store.list_points() if store else ()
    inventory = await helper_containers.list_podman_volumes(context)
    copies = tuple(store.list_copies()) if store else ()
    stored = inventory.deployment_volumes()
    existing = {VolumeRequest(deployment=e.deployment, volume=e.volume) for e in stored}
    # A replica that waits for its data has no volume of its own yet.
    copied = {VolumeRequest(deployment=e.deployment, volume=e.volume) for e in copies}
    known = sorted(existing | (_declared_volumes(context) - copied), key=lambda e: e.reference)
    volumes = [*(_describe(context, each, inventory) for each in known), *copies]
    volumes = [each for each in volumes if call.may_access_volume(each.deployment, each.volume)]
    if request.has_sizes:
        volumes = await _measure(context, volumes, inventory)
    listing = VolumeListing(
        volumes=tuple(volumes),
        points=tuple(e for e in points if call.may_access_volume(e.deployment, e.volume)),
        backups=tuple(
            backup
            for backup in context.list_backups()
            if all(call.may_access_volume(backup.deployment, e) for e in backup.volumes or ("",))
        ),
        now=time.time(),
    )
    await stream.send(msgspec.json.encode(listing))


async def _check_podman(context: HandlerContext) -> None:
    """Raise `Unreachable` if Podman does not answer in time.

    The test request lists volumes, because a busy container cannot delay that request.
    """
    try:
        async with asyncio.timeout(PODMAN_TIMEOUT):
            await helper_containers.list_podman_volumes(context)
    except TimeoutError as error:
        problem = f"Podman did not respond in {PODMAN_TIMEOUT:g} s"
        raise Unreachable(f"{problem}; try again, or see `edgectl doctor`") from error


def _describe(
    context: HandlerContext, volume: VolumeRequest, inventory: stored_volumes.VolumeListing
) -> ListedVolume:
    stored = inventory.podman.get(inventory.podman_volume_name(volume.deployment, volume.volume))
    listed = ListedVolume(
        deployment=volume.deployment,
        volume=volume.volume,
        size=None if stored else 0,
        used_by=volume_admin.mounting_replicas(context, volume, inventory),
    )
    if stored is None or listed.used_by:
        return listed
    if origin := set_aside.read_label(stored.labels):
        with suppress(ValueError):
            created = datetime.fromisoformat(stored.created_at)
            listed = replace(listed, set_aside_at=created.timestamp())
        named = stored_volumes.named_volume(volume.deployment, volume.volume, origin.labels)
        return replace(
            listed,
            group=origin.group,
            version_of=origin.volume,
            reason=origin.reason,
            is_partial=origin.is_partial,
            divergence=named.divergence,
        )
    if anonymous := inventory.find(volume.deployment, volume.volume):
        newest = inventory.volumes_of_replica(anonymous.slot, anonymous.path)[-1]
        if newest != anonymous:
            group = f"{anonymous.slot} {anonymous.revision}"
            reason = f"its replica got a new volume for {anonymous.path}"
            return replace(
                listed, group=group, version_of=newest.name, reason=reason, is_partial=True
            )
    return listed


async def _measure(
    context: HandlerContext, volumes: list[ListedVolume], inventory: stored_volumes.VolumeListing
) -> list[ListedVolume]:
    """Add sizes and modification times, as far as the timeouts allow."""
    can_count = bool(inventory.podman) and not context.helper_containers  # they would block Podman
    sizes = await _sizes(context) if can_count else {}
    deadline = time.monotonic() + SCAN_TIMEOUT
    measured = []
    for volume in sorted(volumes, key=lambda each: bool(each.used_by)):
        name = inventory.podman_volume_name(volume.deployment, volume.volume)
        size = volume.size
        modified_at = 0.0
        with suppress(EdgeError, OSError):
            if volume.is_copy:
                folder = await context.copies().copy_folder(volume.group, volume.volume)
                size, modified_at = await _scan(folder, deadline)
            elif name in inventory.podman:
                size = sizes.get(name)
                _, modified_at = await _scan(Path(inventory.podman[name].mountpoint), deadline)
        measured.append(replace(volume, size=size, modified_at=modified_at))
    return measured


async def _scan(folder: Path, deadline: float) -> tuple[int, float]:
    return await podman_api.run_in_thread(folder_tar.measure_folder, folder, deadline)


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
