"""Says which containers a new version replaces: those that would be made otherwise.

How many there are, where they may run, how they are probed, how much they may write,
who reaches them, what they wait for and when a job is due: that shapes no container.
"""

import msgspec

from edge import machines
from edge.model import Image, PlatformImage, Resources, Run, Workload

_FIELDS = {each.name: each for each in msgspec.structs.fields(Workload)}
UNLIMITED: Resources = _FIELDS["resources"].default
"""The default itself: msgspec leaves out no other that is equal to it, and containers
are known by what it writes."""
ANY_IMAGE = Image(reference="", digest="", platforms=())


def is_kept(one: Workload, other: Workload) -> bool:
    """Return whether every device keeps a container of one workload for the other one.

    The other one's image may be there for more architectures.
    """
    return shape(one) == shape(other) and all(map(_is_in, one.images, other.images))


def _is_in(one: Image, other: Image) -> bool:
    there = {each.architecture: each for each in other.platforms}
    return all(_is_same(each, there.get(each.architecture)) for each in one.platforms)


def _is_same(one: PlatformImage, other: PlatformImage | None) -> bool:
    """Return whether both are one image: the ID of one may not have been signed."""
    if other is None:
        return False
    return one.image_id == other.image_id or one.manifest == other.manifest


def shape(workload: Workload) -> tuple[Workload, bool]:
    """Return what of a workload a container is made from, its image aside.

    That is the workload without what shapes no container, and whether it is strict.
    """
    made = msgspec.structs.replace(
        workload,
        replicas=0,
        scale=None,
        every="",
        failover="none",
        require={},
        prefer={},
        sites=(),
        health=None,
        takers=0,
        serves=machines.forwarded(workload) if workload.disk else (),
        aliases=(),
        calls=(),
        accepts=(),
        publish="node",
        reach="site",
        run=Run() if workload.run else None,
        needs=(),
        hours=None,
        # What is in them comes into the container that there is.
        files=dict.fromkeys(workload.files, "") if workload.reload else workload.files,
        resources=_made_with(workload.resources),
        image=ANY_IMAGE,
        disk=ANY_IMAGE if workload.disk else None,
    )
    return made, workload.failover == "strict"


def _made_with(resources: Resources) -> Resources:
    """Return the limits that a container is made with."""
    if not resources.ephemeral_storage:
        return resources
    others = msgspec.structs.replace(resources, ephemeral_storage=0)
    return UNLIMITED if others == UNLIMITED else others
