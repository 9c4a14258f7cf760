"""Which image of several a machine runs: the one that Podman takes of an index.

A processor runs what was made for its elders: v7 of 32-bit Arm runs v6 and v5, and all
run images that name no variant. Podman goes the same way, so what was signed for a
device is what it fetches.
"""

from collections.abc import Iterable, Mapping
from types import MappingProxyType

import msgspec

from edge.model import Image, PlatformImage, Workload

SINCE = 3
"""The schema number of the first devices that run images for older variants."""
UNREAD_SINCE = 4
"""The schema number of the first devices that run images whose ID was not signed."""
_ARM = ("arm/v7", "arm/v6", "arm/v5", "arm")
_RUNS = MappingProxyType({name: _ARM[at:] for at, name in enumerate(_ARM)})


def runs(architecture: str) -> tuple[str, ...]:
    """Return the architectures whose programs a machine runs, its own first."""
    return _RUNS.get(architecture, (architecture,))


def chosen(
    platforms: Iterable[PlatformImage], architecture: str
) -> PlatformImage | None:
    """Return the image that a machine runs, None if there is none for it."""
    known = {each.architecture: each for each in platforms}
    return next((known[each] for each in runs(architecture) if each in known), None)


def wanted(
    workload: Workload, architecture: str
) -> dict[str, tuple[Image, PlatformImage]]:
    """Return what a machine fetches for a workload, by image ID.

    Nothing where one of its images is not made for that machine.
    """
    found = {}
    for image in workload.images:
        platform = chosen(image.platforms, architecture)
        if platform is None:
            return {}
        found[platform.image_id] = (image, platform)
    return found


def unread(architecture: str, manifest: str) -> PlatformImage:
    """Return an image for an architecture that no device has yet.

    Its manifest says its ID and nobody asked for that: who signed the manifest's digest
    signed the ID as well. The digest stands in its place, which is never the same.
    """
    return PlatformImage(
        architecture=architecture, manifest=manifest, image_id=manifest
    )


def is_unread(platform: PlatformImage) -> bool:
    """Return whether an image was signed by its manifest alone."""
    return platform.image_id == platform.manifest


def identified(image: Image, ids: Mapping[str, str]) -> Image:
    """Return an image with the IDs that its manifests turned out to name.

    ``ids`` maps the digest of a manifest to them.
    """
    platforms = tuple(
        msgspec.structs.replace(each, image_id=ids[each.manifest])
        if is_unread(each) and each.manifest in ids
        else each
        for each in image.platforms
    )
    return msgspec.structs.replace(image, platforms=platforms)
