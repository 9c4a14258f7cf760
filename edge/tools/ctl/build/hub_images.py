"""Decisions about images that the hub stores: how they are signed, and which devices get them."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
from msgspec.structs import replace

from edge import placement
from edge.api.nodes import NodeRow
from edge.blobs import PACKS_FEATURE, image_index
from edge.blobs.image_index import ImageIndex
from edge.manifest import Reference
from edge.manifest.builds import LOCAL_PREFIX
from edge.model import Image, PlatformImage, Workload
from edge.placement import platforms
from edge.tools.ctl.registry import indexes
from edge.util.text_utils import join_truncated

ExtraLabels = Mapping[str, Mapping[str, str]]
"""Device name → the labels that the command is about to add."""


def has_no_registry(image: Image) -> bool:
    """Return whether an image was built or taken from the operator's machine."""
    return image.on_hub and image.reference.startswith(LOCAL_PREFIX)


def describe_platform(index: ImageIndex) -> PlatformImage:
    """Return the entry that is signed for an image without a registry."""
    return PlatformImage(
        architecture=indexes.decode_response(index.config, indexes.OciPlatform).name or "unknown",
        manifest=image_index.sha256_digest(index.plain_manifest),
        image_id=index.image_id,
    )


def make_image(name: Reference, variants: Iterable[PlatformImage]) -> Image:
    """Return an image without a registry. Its digest covers all of its architectures."""
    ordered = tuple(sorted(variants, key=lambda each: each.architecture))
    digest = _platforms_digest(ordered)
    return Image(reference=name.name, digest=digest, platforms=ordered, tag=name.tag, on_hub=True)


def for_mount(image: Image) -> Image:
    """Return an image marked as usable on any architecture, if it has only one platform.

    This is for images whose files are mounted into a container. An image with several platforms is
    returned unchanged.
    """
    if len(image.platforms) != 1:
        return image
    variants = (replace(image.platforms[0], architecture=platforms.ANY_ARCHITECTURE),)
    digest = _platforms_digest(variants) if has_no_registry(image) else image.digest
    return replace(image, platforms=variants, digest=digest)


def _platforms_digest(variants: Sequence[PlatformImage]) -> str:
    return image_index.sha256_digest(msgspec.json.encode(variants))


def keep_deployed(image: Image, deployed: Iterable[Image]) -> Image:
    """Return the deployed image if it only has more architectures, to avoid a new revision."""
    same = (
        e for e in deployed if e.on_hub and (e.reference, e.tag) == (image.reference, image.tag)
    )
    return next((each for each in same if {*image.platforms} <= {*each.platforms}), image)


def is_same_build(old: bytes, new: bytes) -> bool:
    """Return whether two image configurations have the same layers, settings and build steps."""

    def content(data: bytes) -> tuple[object, ...]:
        image = msgspec.json.decode(data)
        # These two are the IDs of the builder's temporary container and image.
        settings = {**(image.get("config") or {}), "Hostname": "", "Image": ""}
        steps = [each.get("created_by") for each in image.get("history") or ()]
        return image_index.diff_ids(data), settings, steps

    return content(old) == content(new)


def stored_platforms(workloads: Iterable[Workload]) -> dict[str, tuple[Image, PlatformImage]]:
    """Return the images that the hub must store for these workloads, by image ID."""
    return {
        platform.image_id: (image, platform)
        for workload in workloads
        for image in workload.all_images
        for platform in image.platforms
        if image.on_hub and not platforms.lacks_image_id(platform)
    }


def eligible_devices(
    workloads: Sequence[Workload], nodes: Iterable[NodeRow], labels: ExtraLabels
) -> list[NodeRow]:
    """Return the devices that have reported and may run all of these workloads."""
    nodes = tuple(nodes)
    known = {key for each in (*(e.labels for e in nodes), *labels.values()) for key in each}
    # A placeholder that is no label takes a site's value, and so selects no devices.
    workloads = [replace(e, values=tuple(known.intersection(e.values))) for e in workloads]

    def is_eligible(node: NodeRow) -> bool:
        own = {**node.labels, **labels.get(node.name, {})}
        return not any(placement.eligible(each, site=node.site, labels=own) for each in workloads)

    return [each for each in nodes if each.facts and each.state != "revoked" and is_eligible(each)]


def architectures(nodes: Iterable[NodeRow]) -> list[str]:
    """Return the known architectures of devices, sorted."""
    return sorted({each.facts.architecture for each in nodes if each.facts} - {""})


def with_via_hub(workload: Workload) -> Workload:
    """Return a workload whose registry images are copied to the hub.

    A registry on ``localhost`` is left out, because that name marks an image without a registry.
    """
    images = [each for each in workload.images if not each.reference.startswith(LOCAL_PREFIX)]
    return _mark_on_hub(workload, images)


def with_backup_via_hub(workload: Workload) -> Workload:
    """Return a workload whose backup (restic) image is served by the hub."""
    helper = workload.backup_helper
    if not (workload.backup and helper):
        return workload
    return replace(workload, backup=replace(workload.backup, image=with_via_hub(helper).image))


def has_via_hub(workload: Workload) -> bool:
    """Return whether the hub serves an image of a workload that also has a registry."""
    return any(each.on_hub and not has_no_registry(each) for each in workload.images)


def _mark_on_hub(workload: Workload, images: Sequence[Image]) -> Workload:
    fields = {"image": workload.image, "disk": workload.disk}
    changes = {key: replace(e, on_hub=True) for key, e in fields.items() if e and e in images}
    mounts = workload.image_mounts.items()
    mounted = {path: replace(e.image, on_hub=True) for path, e in mounts if e.image in images}
    return replace(workload.with_mounted_images(mounted), **changes)


def lacks_packs(node: NodeRow) -> bool:
    """Return whether a device cannot download images from the hub."""
    return PACKS_FEATURE not in node.features


def unsupported_device_warnings(
    workloads: Sequence[Workload], nodes: Sequence[NodeRow], labels: ExtraLabels
) -> Iterator[str]:
    """Yield a warning for each workload with devices that cannot get its images from the hub."""
    if not stored_platforms(workloads):
        return
    advice = "upgrade Tutti there"
    for workload in workloads:
        devices = eligible_devices([workload], nodes, labels)
        on_hub = [each for each in workload.all_images if each.on_hub]
        names = join_truncated(sorted(each.name for each in devices if lacks_packs(each)))
        if not (on_hub and names):
            continue
        if any(map(has_no_registry, on_hub)):
            yield f"{names} cannot get the image of {workload.name} from the hub; {advice}"
        else:
            yield f"{names} will pull {workload.name} from its registry, not the hub; {advice}"


def undeliverable_workloads(
    workloads: Sequence[Workload],
    deployed: Sequence[Workload],
    placements: Iterable[tuple[str, str]],
    nodes: Iterable[NodeRow],
) -> dict[str, str]:
    """Return workload name → reason, for new images that none of their devices can get.

    ``placements`` has the workload and the device of each replica.
    """
    unable = {each.name for each in nodes if each.facts and lacks_packs(each)}
    known = stored_platforms(deployed).keys()
    devices = dict[str, set[str]]()
    for name, node in placements:
        devices.setdefault(name, set()).add(node)
    reasons = {}
    for workload in workloads:
        needed = {key for key, (e, _) in stored_platforms([workload]).items() if has_no_registry(e)}
        if needed - known and (names := devices.get(workload.name)) and names <= unable:
            problem = f"{join_truncated(sorted(names))} cannot get images from the hub"
            advice = "upgrade Tutti there, or use a registry"
            reasons[workload.name] = f"{problem} ({advice})"
    return reasons
