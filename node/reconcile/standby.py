"""What a device gets ready for slots that it may have to run one day.

Fetching an image takes minutes and making a container longer than starting it: whoever
takes over a lost neighbour's work need not wait for either. A container that was made
ahead has never run; it goes when its slot is no longer this device's to take over.
"""

from collections.abc import Iterable, Mapping
from collections.abc import Set as AbstractSet

from edge import image_volumes
from edge.names import Slot
from node.containers import container_spec
from node.containers.container_spec import Host
from node.containers.replica import Container, Replica, Sighting


def missing_images(
    standbys: Iterable[Replica], here: AbstractSet[str], host: Host
) -> dict[str, Replica]:
    """Return the images that are not here, each with one that will need it."""
    return {image: each for each in standbys if (image := lacking(each, here, host))}


def lacking(replica: Replica, here: AbstractSet[str], host: Host) -> str | None:
    """Return the image to fetch next: None if all are here, "" if none would run."""
    wanted = container_spec.image_ids(replica, host.architecture) or ("",)
    return next((each for each in wanted if each not in here), None)


def spares(standbys: Iterable[Replica], own: AbstractSet[Slot]) -> dict[Slot, Replica]:
    """Return the slots of neighbours whose containers may be made ahead.

    Not ``strict`` ones, which have the term of their takeover inside; nor those with
    volumes, which come with the container and would stay; nor those of work that ends,
    which belong to one run.
    """
    return {
        each.slot: each
        for each in standbys
        if each.slot not in own
        and not each.is_strict
        and not each.workload.volumes
        and each.workload.run is None
    }


def has_image_volumes(replica: Replica, sighting: Sighting, host: Host) -> bool:
    """Return whether its container would come with volumes: it cannot be a spare."""
    image_id = container_spec.image_id(replica, host.architecture)
    declared = sighting.volume_paths.get(image_id, ())
    return bool(image_volumes.uncovered(replica.workload, declared))


def is_spare(container: Container, spares: Mapping[Slot, Replica], host: Host) -> bool:
    """Return whether a container was made ahead, and is still what may be needed."""
    replica = spares.get(container.slot)
    return (
        replica is not None
        and container.has_never_run
        and container.term == replica.term  # it is in its environment
        and container.spec == container_spec.digest(replica, host)
        and container.image_id == container_spec.image_id(replica, host.architecture)
    )
