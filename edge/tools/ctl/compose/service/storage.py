"""Translates a service's volumes and tmpfs mounts, and dispatches its bind mounts."""

import posixpath
import shlex
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from edge.manifest.caches import CACHE_OPTION
from edge.manifest.drafts import LocalFolder
from edge.manifest.image_mounts import SUBPATH_ADVICE
from edge.manifest.mounts import KERNEL_FOLDERS
from edge.tools.ctl.compose import stack_files
from edge.tools.ctl.compose.document.nodes import YamlCursor
from edge.tools.ctl.compose.models import (
    ComposeService,
    IgnoredKey,
    ManifestField,
    Notice,
    Translation,
    VolumeMapping,
    WarningNotice,
)
from edge.tools.ctl.compose.service import (
    host_paths,
    local_paths,
    mounts,
    process,
    syntax,
    volume_drivers,
)
from edge.tools.ctl.compose.service.mounts import ComposeMount


def translate_mounts(service: ComposeService) -> Iterator[Translation]:
    """Yield the volumes, tmpfs mounts and shared memory size."""
    for entry in service.get_list("volumes_from"):
        yield from _volumes_from(service, entry)
    for entry in service.at.get_or_empty("volumes").items():
        if entry.is_map and mounts.mount_type(entry) == "tmpfs":
            yield from _tmpfs_volume(entry)
        elif entry.is_map and mounts.mount_type(entry) == "image":
            yield _image_volume(entry)
        else:
            yield from _mount(service, mounts.parse_mount(service.name, entry))
    for entry in service.get_list("tmpfs"):
        yield from _tmpfs(entry)
    if at := service.get("shm_size"):
        yield ManifestField(("shm_size",), syntax.to_manifest_size(at), at)


def _volumes_from(service: ComposeService, at: YamlCursor) -> Iterator[Translation]:
    """Yield the mounts that another service lists under ``volumes``."""
    reference = at.text().removesuffix(":ro").removesuffix(":rw")
    name = service.project.find_service(reference)
    other = service.project.services.get(name)
    volumes = other.get("volumes") if other and not other.get("volumes_from") else None
    if volumes is None:
        rule = "it must be a service of this deployment with `volumes` and no `volumes_from`"
        advice = "give both services the same named volume under `volumes`"
        raise at.error(f"cannot use volumes_from {reference}: {rule}; {advice}")
    for entry in volumes.items():
        kind = mounts.mount_type(entry) if entry.is_map else ""
        if kind == "image":
            yield _image_volume(entry)
        elif kind != "tmpfs":
            mount = mounts.parse_mount(name, entry)
            is_read_only = mount.is_read_only or at.text().endswith(":ro")
            yield from _mount(service, replace(mount, is_read_only=is_read_only))
    problem = f"a VOLUME from the image of {name} is not shared"
    yield WarningNotice(f"{problem}; list it under the `volumes` of {name}", at)


def writable_bind_mount_folders(services: Mapping[str, YamlCursor]) -> frozenset[str]:
    """Return the local folders that some service mounts writable.

    A service that mounts one of them read-only needs the live data, not a copy.
    """
    return frozenset(
        mounts.local_path(e) for _, e in mounts.bind_mounts(services) if not e.is_read_only
    )


def nested_mount_notices(services: Mapping[str, YamlCursor]) -> Iterator[tuple[str, Notice]]:
    """Yield (service, notice) for each mounted folder inside another mounted folder.

    They become separate volumes. That is harmless if nothing writes to them, or if
    every service with the outer folder also mounts the inner one at the matching path.
    """
    by_folder: dict[str, list[tuple[str, ComposeMount]]] = {}
    for service, mount in mounts.bind_mounts(services):
        if not mount.source.startswith("/"):
            by_folder.setdefault(mounts.local_path(mount), []).append((service, mount))
    for folder, inner in by_folder.items():
        targets = {(service, mount.target) for service, mount in inner}
        is_written = not all(mount.is_read_only for _, mount in inner)
        outer = (
            mount
            for above, rest in _parents(folder)
            for service, mount in by_folder.get(above, ())
            if (is_written or not mount.is_read_only)
            and (service, posixpath.join(mount.target, rest)) not in targets
        )
        if parent := next(outer, None):
            service, mount = inner[0]
            problem = f"{mount.source} and {parent.source} become separate volumes on the device"
            advice = f"to share the data, mount only {parent.source}"
            yield service, Notice(f"{problem}; {advice}", mount.at)


def _parents(folder: str) -> Iterator[tuple[str, str]]:
    """Yield each parent of a folder, nearest first, with the relative path from it."""
    parent, name = posixpath.split(folder)
    rest = name
    while name not in {"", ".", ".."}:
        yield parent or ".", rest
        parent, name = posixpath.split(parent)
        rest = f"{name}/{rest}"


def _mount(service: ComposeService, mount: ComposeMount) -> Iterator[Translation]:
    """Translate one mount according to the kind of its source."""
    match = host_paths.DOCKER_VOLUME_PATTERN.fullmatch(posixpath.normpath(mount.source))
    if match and not match[2]:
        name = match[1].removeprefix(f"{service.project.name}_")
        yield from _volume(service, replace(mount, source=name))
        yield Notice(f"{mount.source} becomes this deployment's volume {name}", mount.at)
    elif mount.source.startswith("/"):
        yield from host_paths.translate_host_path(service, mount)
    elif mount.target in (*KERNEL_FOLDERS, *host_paths.TIME_ZONE_FILES):
        yield IgnoredKey(mount.source, mount.at, f"every container has its own {mount.target}")
    elif mount.target.startswith(("/proc/", "/sys/")):
        yield IgnoredKey(mount.source, mount.at, "every container has its own /proc and /sys")
    elif mount.has_host_path_source:
        yield from local_paths.translate_local_path(service, mount)
    else:
        yield from _volume(service, mount)


def _volume(service: ComposeService, mount: ComposeMount) -> Iterator[Translation]:
    """Translate a named volume."""
    declared = service.project.volumes.get(mount.source)
    is_cache = False
    unsent = None
    if declared is not None and declared.is_map:
        is_cache = _is_cache(declared)
        if volume_drivers.has_driver(declared):
            if is_cache:
                raise declared.error("cannot mark a volume with a driver as a cache: remove one")
            yield from volume_drivers.translate_driver_volume(mount, declared)
            return
        external = declared.get("external")
        if external and (external.is_map or external.as_bool()):
            unsent = LocalFolder("", "it is `external`, but each deployment has its own volumes")
        elif declared.get("name"):
            yield _named_volume_notice(service, mount)
    if mount.subpath:
        raise mount.at.error("cannot mount a part of a volume (`subpath`): use a separate volume")
    if mount.has_nocopy:
        notice = f"`nocopy` is ignored: a new volume gets the image's files at {mount.target}"
        yield Notice(f"{notice}; for an empty folder, mount a path of the device", mount.at)
    name = syntax.to_manifest_name(mount.source)
    yield mounts.volume_field(mount, name, is_cache=is_cache)
    yield VolumeMapping(name, mount.source, mount.at, unsent)


def _is_cache(declared: YamlCursor) -> bool:
    """Return whether a top-level volume has ``x-edge: { cache: true }``."""
    at = stack_files.find(declared, "x-edge", CACHE_OPTION)
    return at is not None and at.as_bool()


def _named_volume_notice(service: ComposeService, mount: ComposeMount) -> Notice:
    """Return the notice for a volume with ``name``, which Docker too creates if it is missing."""
    notice = f"{mount.source} is private to this deployment and starts empty"
    dest = f"{service.project.name}/{service.workload}:{mount.target}"
    return Notice(f"{notice}; fill it with: edgectl cp FOLDER/. {shlex.quote(dest)}", mount.at)


def _image_volume(at: YamlCursor) -> ManifestField:
    source = at.get("source")
    target = at.get("target")
    if source is None or target is None:
        raise at.error("cannot mount this image: write both `source` and `target`")
    if posixpath.normpath(at.get_or_empty("image", "subpath").text()) != ".":
        raise at.error(f"cannot mount a part of an image (`subpath`): {SUBPATH_ADVICE}")
    path = ("mounts", posixpath.normpath(target.text()), "image")
    return ManifestField(path, process.qualify_image(source.text()), at)


def _tmpfs_volume(at: YamlCursor) -> Iterator[Translation]:
    target = at.get("target")
    if target is None:
        raise at.error("cannot mount a tmpfs without `target`")
    size = at.get("tmpfs", "size")
    suffix = f":size={syntax.to_manifest_size(size)}" if size is not None else ""
    yield ManifestField.list_item("tmpfs", posixpath.normpath(target.text()) + suffix, at)
    if mode := at.get("tmpfs", "mode"):
        advice = f'to set one, write tmpfs: ["{target.text()}:mode=0755"]'
        yield WarningNotice(f"this mode is not applied, so all users can write; {advice}", mode)


def _tmpfs(at: YamlCursor) -> Iterator[Translation]:
    """Convert ``/run:size=64m,uid=1000`` to manifest syntax."""
    target, _, options = at.text().partition(":")
    settings = dict(each.partition("=")[::2] for each in options.split(",") if each)
    result = []
    if "size" in settings and not settings["size"].endswith("%"):
        node = replace(at.node, text=settings["size"])
        result.append(f"size={syntax.to_manifest_size(YamlCursor(node=node, path=at.path))}")
    has_owner = "uid" in settings or "gid" in settings
    if "mode" in settings and not has_owner:  # else it locks that owner out
        result.append(f"mode={settings['mode'][-4:]}")
    result += ["exec"] if "exec" in settings else []
    path = posixpath.normpath(target)
    yield ManifestField.list_item("tmpfs", f"{path}:{','.join(result)}" if result else path, at)
    if has_owner:
        problem = f"a tmpfs cannot have an owner, so {path} belongs to root and has mode 1777"
        yield WarningNotice(f"{problem}; a program that checks this must use a subfolder", at)
