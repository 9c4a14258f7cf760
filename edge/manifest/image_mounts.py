"""Reads the entries of ``mounts`` that are images: ``{ image = "…" }`` or ``{ build = "…" }``."""

import posixpath
import re
from collections.abc import Iterator

from edge.manifest import deploy_keys, references, scalars
from edge.manifest.declarations import WorkloadTable
from edge.manifest.drafts import UNRESOLVED_IMAGE, Draft, ImageMountDraft
from edge.manifest.fields import TomlTable, checked_table
from edge.model import MAX_MOUNTS, ImageMount
from edge.model.folders import ARCHIVE_PREFIX, archive_reference

SUBPATH_ADVICE = "an image is mounted whole, so use the subfolder's path in the program's settings"
IMAGE_MOUNT_KEYS = {
    **dict.fromkeys(("image", "build", "deploy_keys", "deploy_key_uploads"), ""),
    "subpath": SUBPATH_ADVICE,
    "read_only": "a mounted image is always read-only; remove this key",
    "via_hub": "write it in the workload, where it applies to all of its images",
}
MAX_TAG_CHARS = 32  # with the longest repository, a name has at most 256 characters


def read_image_mounts(table: TomlTable) -> dict[str, ImageMount]:
    """Return a workload's mounted images, by their path in the container.

    Each ``image`` field is `UNRESOLVED_IMAGE` until the image's digest has been looked up.
    """
    return {
        path: ImageMount(
            image=UNRESOLVED_IMAGE,
            deploy_keys=deploy_keys.read_deploy_keys(entry),
            deploy_key_uploads=deploy_keys.read_uploads(entry, table),
        )
        for path, entry in _entries(table)
    }


def read_drafts(table: WorkloadTable) -> tuple[ImageMountDraft, ...]:
    """Return the name of each mounted image, and the folder that it is made from, if any."""
    drafts: list[ImageMountDraft] = []
    for path, entry in _entries(table):
        if "image" in entry:
            entry.read("image", references.reference, None)
            drafts.append(ImageMountDraft(path, str(entry.content["image"]), "", entry.place))
            continue
        folder = entry.read("build", _parse_folder, "")
        # Versions of one repository are sent as deltas, so only the tag depends on the folder.
        name = archive_reference(path).removeprefix(ARCHIVE_PREFIX)
        repository = f"{ARCHIVE_PREFIX}{table.deployment}/{table.name}/{name}"
        if twin := next((e for e in drafts if e.image.startswith(f"{repository}:")), None):
            problem = f"cannot name the image of {path}: {twin.target} has the same name"
            raise entry.place.error(f"{problem}; choose a path with other letters or digits")
        tag = re.sub(r"[^\w.-]", "-", posixpath.basename(folder), flags=re.ASCII).lstrip(".-")
        image = f"{repository}:{tag[:MAX_TAG_CHARS] or references.DEFAULT_TAG}"
        drafts.append(ImageMountDraft(path, image, folder, entry.place))
    return tuple(drafts)


def check_mount_points(draft: Draft) -> None:
    """Raise for a mount inside a mounted image, where its mount point cannot be created."""
    workload = draft.template
    targets = [each.target for each in workload.volumes]
    targets += (each.target for each in workload.tmpfs)
    targets += (each.target for each in (*draft.files, *draft.mounts))
    targets += (*workload.secrets.values(), *workload.image_mounts)
    for mount in draft.image_mounts:
        if inner := next((e for e in targets if e.startswith(f"{mount.target}/")), None):
            problem = f"cannot mount {inner} inside the read-only image at {mount.target}"
            raise mount.place.error(f"{problem}: choose another path")


def _entries(table: TomlTable) -> Iterator[tuple[str, TomlTable]]:
    for path, value, place in table.read_entries("mounts", MAX_MOUNTS):
        if not isinstance(value, dict):
            continue
        entry = checked_table(value, place, IMAGE_MOUNT_KEYS)
        if ("image" in entry) == ("build" in entry):
            advice = 'write either image = "registry/name:tag" or build = "FOLDER"'
            raise place.error(f"cannot mount an image at {path}: {advice}")
        yield path, entry


def _parse_folder(value: object) -> str:
    if not isinstance(value, str) or not value or "\0" in value:
        raise scalars.invalid_value_error(value, 'write a folder such as "models/current"')
    return posixpath.normpath(value)
