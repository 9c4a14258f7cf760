"""Serves ``volumes`` and ``volume-remove``: what is kept here, and for whom."""

from collections.abc import Mapping

import msgspec

from edge import names
from edge.errors import ConfigError, EdgeError
from edge.legible import few
from edge.remote.bodies import KeptVolume, KeptVolumes, ListVolumes, OfVolume
from edge.trust import host
from node.containers import container_spec
from node.containers.podman_api import Call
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
    made = await _made(place)
    can_count = bool(made) and not place.carriers  # Podman would wait for their copies
    sizes = await _sizes(place) if can_count and asked.has_sizes else {}
    found = tuple(
        KeptVolume(
            deployment=each.deployment,
            volume=each.volume,
            size=sizes.get(carriers.name(each)) if each in made else 0,
            used_by=_slots(place, each),
        )
        for each in sorted(made | _wanted(place), key=carriers.name)
        if call.reaches(calls.keeper(place, each))
    )
    await stream.send(msgspec.json.encode(KeptVolumes(volumes=found)))


async def remove(call: RemoteCall, _stream: Stream) -> None:
    """Remove a volume that nothing here needs; a job does between its runs, too."""
    asked, place = call.read(OfVolume), call.place
    if slots := _slots(place, asked):
        raise ConfigError(f"cannot remove {asked.title}: it is in use by {few(slots)}")
    await carriers.sweep(place)
    # Not by force: Podman refuses as well while any container has it.
    await carriers.ask(place, Call("DELETE", f"/volumes/{carriers.name(asked)}"))


def _slots(place: Place, volume: OfVolume) -> tuple[str, ...]:
    return tuple(sorted({each.slot for each in calls.users(place, volume)}))


async def _made(place: Place) -> set[OfVolume]:
    """Return the volumes of deployments that Podman has; others' are none of ours."""
    listed = await carriers.ask(place, Call("GET", "/volumes/json"))
    found = set()
    for each in listed.json() or ():
        prefix, _, rest = each["Name"].partition("-")
        deployment, _, volume = rest.partition("_")
        are_names = all(map(names.NAME.fullmatch, (deployment, volume)))
        if prefix == container_spec.PREFIX and are_names:
            found.add(OfVolume(deployment=deployment, volume=volume))
    return found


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
