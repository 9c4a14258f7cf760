"""Translates a service's volumes, bind mounts and tmpfs mounts.

The Compose file's folder does not exist on devices. A writable local folder becomes an
empty volume. Small read-only text files are signed with the manifest as `files`.
"""

import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping
from contextlib import suppress

from msgspec.structs import replace

from edge.ctl.compose.document.nodes import YamlCursor
from edge.ctl.compose.models import (
    ComposeService,
    IgnoredKey,
    ManifestField,
    Notice,
    Translation,
    VolumeMapping,
)
from edge.ctl.compose.service import folders, mounts, syntax
from edge.ctl.compose.service.mounts import ComposeMount
from edge.manifest.mounts import KERNEL_FOLDERS
from edge.model import FILE_MAX, FILES_MAX

MAX_MOUNTED_FOLDER_FILES = 32
"""A bind-mounted folder with more files becomes a volume instead of embedded config files."""
DOCKER_DAEMON_PATHS = ("/var/run/docker.sock", "/run/docker.sock", "/var/lib/docker")
TIME_ZONE_FILES = ("/etc/localtime", "/etc/timezone")
DEFAULT_VOLUME_DRIVERS = ("", "local", "default")
_SUFFIX = re.compile(r"\.[A-Za-z][A-Za-z0-9]{1,9}\Z")


def translate_mounts(service: ComposeService) -> Iterator[Translation]:
    """Yield the volumes, tmpfs mounts and shared memory size."""
    fields = service.fields
    for entry in fields["volumes"].items() if "volumes" in fields else ():
        if entry.is_map and mounts.mount_type(entry) == "tmpfs":
            yield _tmpfs_volume(entry)
        else:
            yield from _mount(service, mounts.parse_mount(service.name, entry))
    for entry in service.get_list("tmpfs"):
        yield ManifestField.list_item("tmpfs", _tmpfs(entry), entry)
    if "shm_size" in fields:
        at = fields["shm_size"]
        yield ManifestField(("shm_size",), syntax.to_manifest_size(at), at)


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
    source, at = mount.source, mount.at
    if source.startswith(DOCKER_DAEMON_PATHS):
        problem = "cannot mount Docker's files: devices do not run Docker"
        raise at.error(f"{problem}; exclude the service with --without {service.name}")
    if source in TIME_ZONE_FILES or mount.target in TIME_ZONE_FILES:
        yield IgnoredKey(source, at, "set the time zone with the TZ variable")
    elif mount.target in KERNEL_FOLDERS or mount.target.startswith("/sys/"):
        yield IgnoredKey(source, at, f"every container has its own {mount.target}")
    elif source.startswith("/dev/"):
        name = source if source == mount.target else f"{source}:{mount.target}"
        yield ManifestField.list_item("devices", name, at)
    elif source.startswith("/"):
        yield from _host_path(mount, source)
    elif mount.has_host_path_source:
        yield from _local_mount(service, mount)
    else:
        yield from _volume(service, mount)


def _host_path(mount: ComposeMount, path: str) -> Iterator[Translation]:
    path = posixpath.normpath(path)
    yield mounts.volume_field(mount, path)
    notice = f"{path} is a host path and must exist on the device"
    yield Notice(f"{notice}; for a named volume, write NAME:{mount.target}", mount.at)
    if difference := _propagation_difference(mount, path):
        yield Notice(f"{mount.propagation} is not applied: {difference}", mount.at)


def _propagation_difference(mount: ComposeMount, path: str) -> str:
    """Return how a device's mount propagation differs from what the file asks for, or "".

    Devices mount a writable host path as ``rslave``, and a read-only one as ``rprivate``.
    """
    mode = mount.propagation.removeprefix("r")
    if mount.is_read_only and mode in {"slave", "shared"}:
        return f"a disk that is mounted at or below {path} later is seen only after a restart"
    if mode == "shared":
        return "the container sees the device's mounts, but the device does not see the container's"
    if mode == "private" and not mount.is_read_only:
        return f"the container also sees disks that are mounted at or below {path} later"
    return ""


def _volume(service: ComposeService, mount: ComposeMount) -> Iterator[Translation]:
    """Translate a named volume. One that ``driver_opts`` binds to a folder becomes a host path."""
    declared = service.project.volumes.get(mount.source)
    if declared is not None and declared.is_map:
        options = declared.get("driver_opts")
        driver = declared.get("driver")
        if driver is not None and driver.text() not in DEFAULT_VOLUME_DRIVERS:
            problem = f"cannot use the driver {driver.quoted_value}"
            raise driver.error(f"{problem}: remove this option to use a local volume")
        if options is not None:
            yield from _driver_opts_volume(mount, options)
            return
        yield from _external_volume_notice(service, mount, declared)
    name = syntax.to_manifest_name(mount.source)
    yield mounts.volume_field(mount, name)
    yield VolumeMapping(name, mount.source, mount.at)


def _external_volume_notice(
    service: ComposeService, mount: ComposeMount, declared: YamlCursor
) -> Iterator[Notice]:
    """Yield a notice for an external or explicitly named volume: it starts empty."""
    external = declared.get("external")
    if declared.get("name") or (external and (external.is_map or external.as_bool())):
        notice = f"{mount.source} is private to this deployment and starts empty"
        dest = f"{service.project.name}/{service.workload}:{mount.target}"
        command = f"edgectl cp FOLDER/. {shlex.quote(dest)}"
        yield Notice(f"{notice}; fill it with: {command}", mount.at)


def _driver_opts_volume(mount: ComposeMount, options: YamlCursor) -> Iterator[Translation]:
    """Yield a volume whose ``driver_opts`` describe what to mount."""
    device, kind = options.get("device"), options.get("type")
    fs_type = kind.text() if kind is not None else "none"
    if device is None or fs_type not in {"none", "bind"}:
        problem = f"cannot mount {fs_type} volumes: mount the file system on the device yourself"
        raise options.error(f"{problem}, and use that path: /mnt/x:{mount.target}")
    yield from _host_path(mount, device.text())


def _local_mount(service: ComposeService, mount: ComposeMount) -> Iterator[Translation]:
    """Translate a bind mount of a file or folder next to the Compose file."""
    source = mount.source
    name = mounts.local_path(mount)
    is_outside = False
    try:
        sizes = service.project.files.list_file_sizes(name)
    except PermissionError:  # outside the project folder, as ../data is: contents unknown
        sizes, is_outside = None, True
    except OSError as error:
        raise mount.at.invalid_value_error(
            f"{error.strerror or error}; use another path"
        ) from error
    has_suffix = any(_SUFFIX.search(each) for each in (name, mount.target))
    if (sizes is None and has_suffix) or (sizes is not None and "" in sizes):
        yield from _file(service, name, mount.target, mount.at)
        if not mount.is_read_only:
            yield Notice(f"{source} is mounted read-only", mount.at)
    elif sizes and mount.is_read_only and _is_signable(service, name, sizes):
        for file in sorted(sizes):
            target = posixpath.join(mount.target, file)
            yield from _file(service, posixpath.join(name, file), target, mount.at)
    else:
        yield from folders.as_volume(service, mount, name, has_content=is_outside or bool(sizes))


def _file(service: ComposeService, name: str, target: str, at: YamlCursor) -> Iterator[Translation]:
    """Embed a bind-mounted file in the manifest; warn that a script will not be executable."""
    yield ManifestField(("files", target), service.project.relative_path(name), at)
    with suppress(OSError):  # reported at signing
        if service.project.files.read(name).startswith(b"#!"):
            advice = f"run it through a shell: sh {target}"
            yield Notice(f"{target} is not executable; {advice}", at)


def _is_signable(service: ComposeService, name: str, sizes: Mapping[str, int]) -> bool:
    """Return whether a folder can be embedded in the manifest: only small, read-only text files."""
    if name in service.project.writable_folders:
        return False
    if len(sizes) > MAX_MOUNTED_FOLDER_FILES or sum(sizes.values()) > FILES_MAX:
        return False
    if max(sizes.values()) > FILE_MAX:
        return False
    try:
        contents = (service.project.files.read(posixpath.join(name, file)) for file in sizes)
        return not any("\0" in content.decode() for content in contents)
    except (OSError, UnicodeDecodeError):
        return False


def _tmpfs_volume(at: YamlCursor) -> ManifestField:
    target = at.get("target")
    if target is None:
        raise at.error("cannot mount a tmpfs without `target`")
    size = at.get("tmpfs", "size")
    suffix = f":size={syntax.to_manifest_size(size)}" if size is not None else ""
    return ManifestField.list_item("tmpfs", posixpath.normpath(target.text()) + suffix, at)


def _tmpfs(at: YamlCursor) -> str:
    """Convert ``/run:size=64m,uid=1000`` to manifest syntax."""
    target, _, options = at.text().partition(":")
    settings = dict(each.partition("=")[::2] for each in options.split(",") if each)
    result = []
    if "size" in settings and not settings["size"].endswith("%"):
        node = replace(at.node, text=settings["size"])
        result.append(f"size={syntax.to_manifest_size(YamlCursor(node=node, path=at.path))}")
    if "mode" in settings and "uid" not in settings:  # else it locks that uid out
        result.append(f"mode={settings['mode'][-4:]}")
    result += ["exec"] if "exec" in settings else []
    path = posixpath.normpath(target)
    return f"{path}:{','.join(result)}" if result else path
