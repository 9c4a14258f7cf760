"""Serves ``volumes`` and ``volume-remove``: what is kept here, and for whom."""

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
    """Send the volumes that the operator reaches, also those that are yet to come."""
    asked, place = call.read(ListVolumes), call.place
    await carriers.sweep(place)
    inventory = await carriers.inventory(place)
    made = {
        OfVolume(deployment=e.deployment, volume=e.volume) for e in inventory.stored()
    }
    can_count = bool(made) and not place.carriers  # Podman would wait for their copies
    sizes = await _sizes(place) if can_count and asked.has_sizes else {}
    found = tuple(
        KeptVolume(
            deployment=each.deployment,
            volume=each.volume,
            size=sizes.get(inventory.data_name(each.deployment, each.volume))
            if each in made
            else 0,
            used_by=_slots(place, each, inventory),
        )
        for each in sorted(
            made | _wanted(place), key=lambda e: (e.deployment, e.volume)
        )
        if call.reaches(calls.keeper(place, each))
    )
    await stream.send(msgspec.json.encode(KeptVolumes(volumes=found)))


async def remove(call: RemoteCall, _stream: Stream) -> None:
    """Remove a volume that nothing here needs; a job does between its runs, too."""
    asked, place = call.read(OfVolume), call.place
    if slots := _slots(place, asked, await carriers.inventory(place)):
        raise ConfigError(f"cannot remove {asked.title}: it is in use by {few(slots)}")
    await carriers.sweep(place)
    # Not by force: Podman refuses as well while any container has it.
    await podman_api.call(carriers.store(place).remove, asked.deployment, asked.volume)


def _slots(place: Place, volume: OfVolume, inventory: Inventory) -> tuple[str, ...]:
    slots: set[str] = {each.slot for each in calls.users(place, volume)}
    image_volume = inventory.find(volume.deployment, volume.volume)
    if image_volume and _is_in_use(place, image_volume, inventory):
        slots.add(image_volume.slot)
    return tuple(sorted(slots))


def _is_in_use(place: Place, volume: ImageVolume, inventory: Inventory) -> bool:
    """Return whether the slot's container mounts it, or the slot's next one will."""
    containers = [e for e in place.agent.here.containers if e.slot == volume.slot]
    if containers:
        return any(volume.data in each.volumes for each in containers)
    is_current = inventory.of_slot(volume.slot, volume.path)[-1] == volume
    return is_current and any(
        image_volumes.uncovered(each.workload, [volume.path])
        for each in calls.placed(place)
        if each.slot == volume.slot
    )


def _wanted(place: Place) -> set[OfVolume]:
    """Return the volumes of what has its place here: a job's come with a first run."""
    return {
        OfVolume(deployment=replica.deployment, volume=each.source)
        for replica in calls.placed(place)
        for each in replica.workload.volumes
        if not host.is_path(each.source)
    }


async def _sizes(place: Place) -> Mapping[str, int]:
    """Return bytes by Podman's names, nothing where it cannot count them."""
    try:
        said = await carriers.ask(
            place, Call("GET", "/system/df", within=COUNTED_WITHIN)
        )
    except EdgeError:  # too many files, or one went meanwhile
        return {}
    return {e["VolumeName"]: e["Size"] for e in said.json().get("Volumes") or ()}
