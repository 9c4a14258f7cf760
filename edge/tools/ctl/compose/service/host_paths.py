"""Translates the bind mounts of absolute paths, which are paths on the device."""

import posixpath
import re
from collections.abc import Iterator

from edge.manifest.mounts import KERNEL_FOLDERS, SHM_PATH
from edge.tools.ctl.compose.models import (
    ComposeService,
    IgnoredKey,
    ManifestField,
    Notice,
    Translation,
    WarningNotice,
)
from edge.tools.ctl.compose.service import mounts
from edge.tools.ctl.compose.service.mounts import ComposeMount
from edge.trust.host_access import is_path_within_folder

DOCKER_DAEMON_PATHS = ("/var/run/docker.sock", "/run/docker.sock", "/var/lib/docker")
LOCAL_TIME = "/etc/localtime"
TIME_ZONE_FILES = (LOCAL_TIME, "/etc/timezone")
DOCKER_VOLUME_PATTERN = re.compile(r"/var/lib/docker/volumes/([^/]+)/_data(/.+)?")


def translate_host_path(service: ComposeService, mount: ComposeMount) -> Iterator[Translation]:
    """Translate a bind mount of a path on the device."""
    source = posixpath.normpath(mount.source)
    target = mount.target
    at = mount.at
    if volume := DOCKER_VOLUME_PATTERN.fullmatch(source):
        problem = f"cannot mount a part of Docker's volume {volume[1]}: devices do not run Docker"
        raise at.error(f"{problem}; use a separate volume: NAME:{target}")
    if any(is_path_within_folder(source, each) for each in DOCKER_DAEMON_PATHS):
        problem = "cannot mount Docker's files: devices do not run Docker"
        raise at.error(f"{problem}; exclude the service with --without {service.name}")
    if source == target == LOCAL_TIME:
        yield ManifestField(("timezone",), "local", at)
    elif source in TIME_ZONE_FILES or target in TIME_ZONE_FILES:
        yield IgnoredKey(source, at, "set the time zone with the TZ variable")
    elif target == "/dev":
        yield IgnoredKey(source, at, "list the hardware that the service needs under `devices`")
    elif target in KERNEL_FOLDERS or target.startswith(("/proc/", "/sys/")):
        yield IgnoredKey(source, at, f"every container has its own {target}")
    elif source.startswith("/dev/") and target.startswith("/dev/") and target != SHM_PATH:
        yield from _device(mount, source)
    else:
        is_kernel_file = any(is_path_within_folder(source, each) for each in KERNEL_FOLDERS)
        can_create = not is_kernel_file or source.startswith(f"{SHM_PATH}/")
        yield from bind_mount(mount, source, is_created=can_create and _creates_host_path(mount))


def _creates_host_path(mount: ComposeMount) -> bool:
    option = mount.at.get("bind", "create_host_path") if mount.at.is_map else None
    return option is None or option.as_bool()


def _device(mount: ComposeMount, source: str) -> Iterator[Translation]:
    name = source if source == mount.target else f"{source}:{mount.target}"
    yield ManifestField.list_item("devices", name, mount.at)
    if mount.is_read_only:
        advice = f'to prevent writes, write devices: ["{source}:{mount.target}:r"]'
        problem = f"a read-only mount of {source} can still be written to"
        yield WarningNotice(f"{problem}; {advice}", mount.at)


def bind_mount(mount: ComposeMount, path: str, *, is_created: bool) -> Iterator[Translation]:
    """Yield the mount of a host path; with ``is_created``, a missing one becomes a folder."""
    path = posixpath.normpath(path)
    entry = str(mounts.volume_field(mount, path).value)
    option = f"{',' if mount.is_read_only else ':'}create" if is_created else ""
    yield ManifestField.list_item("volumes", entry + option, mount.at)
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
