"""Handles ``volumes`` and ``volume-remove``: lists and removes volumes."""

from collections.abc import Mapping

import msgspec

from edge import image_volumes
from edge.errors import ConfigError, EdgeError
from edge.legible import few
from edge.remote.bodies import KeptVolume, KeptVolumes, ListVolumes, OfVolume
from edge.trust import host
from node.containers import podman_api
from node.containers.podman_api import Call
from node.containers.stored_volumes import ImageVolume, Inventory
from node.remote import call as calls
from node.remote.call import Place, RemoteCall
from node.remote.stream import Stream
from node.remote.volumes import carriers

COUNTED_WITHIN = 40.0
"""Seconds for Podman to count every file; the operator waits for 60."""


async def tell(call: RemoteCall, stream: Stream) -> None:
    """Send the volumes in the operator's scope, including those not yet created."""
    request, context = call.read(ListVolumes), call.place
    await carriers.sweep(context)
    inventory = await carriers.inventory(context)
    existing = {
        OfVolume(deployment=e.deployment, volume=e.volume) for e in inventory.stored()
    }
    can_count = bool(existing) and not context.carriers  # copies would block Podman
    sizes = await _sizes(context) if can_count and request.has_sizes else {}
    volumes = tuple(
        KeptVolume(
            deployment=each.deployment,
            volume=each.volume,
            size=sizes.get(inventory.data_name(each.deployment, each.volume))
            if each in existing
            else 0,
            used_by=_slots(context, each, inventory),
        )
        for each in sorted(
            existing | _declared_volumes(context),
            key=lambda e: (e.deployment, e.volume),
        )
        if call.reaches(calls.keeper(context, each))
    )
    await stream.send(msgspec.json.encode(KeptVolumes(volumes=volumes)))


async def remove(call: RemoteCall, _stream: Stream) -> None:
    """Remove an unused volume; a job's volume is in use between its runs too."""
    request, context = call.read(OfVolume), call.place
    if slots := _slots(context, request, await carriers.inventory(context)):
        raise ConfigError(
            f"cannot remove {request.title}: it is in use by {few(slots)}"
        )
    await carriers.sweep(context)
    # Without force, so Podman also refuses while any container mounts it.
    await podman_api.call(
        carriers.store(context).remove, request.deployment, request.volume
    )


def _slots(context: Place, volume: OfVolume, inventory: Inventory) -> tuple[str, ...]:
    slots: set[str] = {each.slot for each in calls.users(context, volume)}
    image_volume = inventory.find(volume.deployment, volume.volume)
    if image_volume and _is_in_use(context, image_volume, inventory):
        slots.add(image_volume.slot)
    return tuple(sorted(slots))


def _is_in_use(context: Place, volume: ImageVolume, inventory: Inventory) -> bool:
    """Return whether the slot's container mounts it, or the slot's next one will."""
    containers = [e for e in context.agent.here.containers if e.slot == volume.slot]
    if containers:
        return any(volume.data in each.volumes for each in containers)
    is_current = inventory.of_slot(volume.slot, volume.path)[-1] == volume
    return is_current and any(
        image_volumes.uncovered(each.workload, [volume.path])
        for each in calls.placed(context)
        if each.slot == volume.slot
    )


def _declared_volumes(context: Place) -> set[OfVolume]:
    """Return the volumes of assigned replicas; a job's are created by its first run."""
    return {
        OfVolume(deployment=replica.deployment, volume=each.source)
        for replica in calls.placed(context)
        for each in replica.workload.volumes
        if not host.is_path(each.source)
    }


async def _sizes(context: Place) -> Mapping[str, int]:
    """Return Podman's volume name → bytes; empty if Podman cannot count them."""
    try:
        response = await carriers.ask(
            context, Call("GET", "/system/df", within=COUNTED_WITHIN)
        )
    except EdgeError:  # too many files, or one was deleted meanwhile
        return {}
    return {e["VolumeName"]: e["Size"] for e in response.json().get("Volumes") or ()}
