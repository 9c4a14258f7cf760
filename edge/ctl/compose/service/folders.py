"""Translates a writable local folder into a volume."""

import shlex
from collections.abc import Iterator

from msgspec.structs import replace

from edge.ctl.compose.models import ComposeService, Notice, Translation, VolumeMapping
from edge.ctl.compose.service import mounts, syntax
from edge.ctl.compose.service.mounts import ComposeMount


def as_volume(
    service: ComposeService, mount: ComposeMount, folder: str, *, has_content: bool
) -> Iterator[Translation]:
    """Yield the volume that replaces a local folder."""
    name = syntax.to_manifest_name(service.project.relative_path(folder)) or "folder"
    if any(syntax.to_manifest_name(each) == name for each in service.project.volumes):
        name = syntax.to_manifest_name(f"{name}-folder")
    # The volume must be writable so that the user can copy the content into it.
    mount = replace(mount, is_read_only=False) if has_content else mount
    yield mounts.volume_field(mount, name)
    yield VolumeMapping(name, folder, mount.at)
    notice = f"{mount.source} becomes the volume {name!r} on the device and starts empty"
    if has_content:
        dest = f"{service.project.name}/{service.workload}:{mount.target}"
        command = shlex.join(("edgectl", "cp", f"{folder}/.", dest))
        notice += f"; fill it with: {command}"
    yield Notice(notice, mount.at)
