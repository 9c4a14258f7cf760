"""Reads and validates a workload's mounts: volumes, tmpfs and secret files.

A container can have a secret file almost anywhere, because the device mounts only the
file if mounting its folder would hide something. A virtual machine always gets whole
folders, so system folders and nested folders or disks are rejected there.
"""

from collections.abc import Mapping

from edge.manifest import caches, converters
from edge.manifest.fields import Place, TomlTable, convert_or_raise_at
from edge.model import Tmpfs, Volume, Workload
from edge.secrets.secret_files import CONTAINER_SYSTEM_FOLDERS, is_seed_target
lazy from edge.manifest import virtual_machines

PODMAN_MANAGED_FILES = frozenset({"/etc/hosts", "/etc/resolv.conf", "/etc/hostname"})
"""Files that Podman generates for each container."""
SHM_PATH = "/dev/shm"  # noqa: S108 - a path inside a container
SECRET_VARIABLE_PREFIX = "$"  # noqa: S105 - not a secret
"""Marks a secret's target as an environment variable instead of a file."""
KERNEL_FOLDERS = ("/proc", "/sys", "/dev")
RUN_FOLDERS = ("/run", "/var/run")
"""In most images, one is a symlink to the other."""
SECRET_PREFIXES_IN_RUN = (SECRET_VARIABLE_PREFIX, "/run/", "/var/run/")
"""A variable's value is read from a file in /run too."""


def read_volumes(table: TomlTable) -> tuple[Volume, ...]:
    """Return a workload's volumes; reject duplicate and reserved mount points."""
    if "disk" in table:
        return virtual_machines.read_disks(table)
    mounts = table.read_list("volumes", _parse_volume)
    targets = [volume.target for volume in mounts]
    for index, target in enumerate(targets):
        place = table.place.at("volumes", index)
        if target in targets[:index]:
            raise place.error(f"cannot mount two volumes at {target}")
        is_host_memory = target == SHM_PATH and mounts[index].source.startswith("/")
        if is_kernel_path(target) and not is_host_memory:
            problem = f"cannot mount over {target}: it holds the kernel's own files"
            raise place.error(f"{problem}; use another path")
    return mounts


def check_run_folder(table: TomlTable, workload: Workload) -> None:
    """Raise if a read-only volume hides the folder in which Podman must create mount points."""
    secrets = workload.secrets.values()
    users = {
        "the init program (`init`)": workload.init,
        "secrets": any(each.startswith(SECRET_PREFIXES_IN_RUN) for each in secrets),
        "the socket of `telemetry`": workload.telemetry,
        "the socket of `leader`": workload.leader,
        "a job's output": workload.run,
    }
    needed = [name for name, is_used in users.items() if is_used]
    for index, volume in enumerate(workload.volumes):
        if needed and volume.read_only and volume.target in RUN_FOLDERS and not workload.disk:
            problem = f"cannot mount {volume.target} read-only: it must hold {needed[0]}"
            advice = f"mount only the folder that the program needs, such as {volume.target}/dbus"
            raise table.place.at("volumes", index).error(f"{problem}; {advice}")


def _parse_volume(value: object) -> Volume:
    return converters.parse_volume(caches.without_cache_option(value))


def read_tmpfs(table: TomlTable) -> tuple[Tmpfs, ...]:
    """Return a workload's tmpfs mounts; reject mount points that are in use."""
    mounts = table.read_list("tmpfs", converters.parse_tmpfs)
    taken = [volume.target for volume in read_volumes(table)]
    for index, mount in enumerate(mounts):
        place = table.place.at("tmpfs", index)
        if mount.target == SHM_PATH:
            raise place.error(f"cannot mount over {SHM_PATH}: to set its size, write `shm_size`")
        if is_kernel_path(mount.target):
            raise place.error(f"cannot mount over {mount.target}: it holds the kernel's own files")
        if mount.target in taken:
            raise place.error(f"cannot mount two things at {mount.target}: choose another path")
        taken.append(mount.target)
    return mounts


def read_secrets(table: TomlTable) -> dict[str, str]:
    """Return each secret's file or variable: ``{"token": "/run/secrets/token"}``."""
    by_name: dict[str, str] = {}
    targets = [volume.target for volume in read_volumes(table)]
    targets += [folder.target for folder in read_tmpfs(table)]
    for name, value, place in table.read_entries("secrets"):
        convert_or_raise_at(name, converters.parse_name, place)
        if isinstance(value, str) and value.startswith(SECRET_VARIABLE_PREFIX):
            by_name[name] = convert_or_raise_at(value, converters.parse_secret_variable, place)
            if value in [*by_name.values()][:-1]:
                raise place.error(f"cannot store two secrets in {value}: use two variables")
            continue
        if isinstance(value, str) and is_seed_target(value):
            convert_or_raise_at(f"/{value.partition(':')[2]}", converters.parse_path, place)
            by_name[name] = value
            continue
        file = convert_or_raise_at(value, converters.parse_path, place)
        if "disk" in table:
            _check_folder(file, place)
            _check_neighbours(file, _file_targets(by_name), targets, place)
        _check_file(file, _file_targets(by_name), targets, place)
        by_name[name] = file
    return by_name


def secret_folders(table: TomlTable) -> set[str]:
    """Return the folders in which a VM's secrets are mounted; empty for a container."""
    files = _file_targets(read_secrets(table)) if "disk" in table else ()
    return {_folder(each) for each in files}


def _file_targets(targets: Mapping[str, str]) -> list[str]:
    return [each for each in targets.values() if each.startswith("/")]


def _check_file(file: str, files: list[str], targets: list[str], place: Place) -> None:
    """Raise if a secret file's path is a system path or conflicts with another mount."""
    problem = f"cannot keep a secret in {file}"
    if is_system_path(file) or file in PODMAN_MANAGED_FILES:
        advice = "write a path such as /run/secrets/token"
        raise place.error(f"{problem}: it is a system path; {advice}")
    if file in files:
        raise place.error(f"cannot mount two secrets at {file}")
    for other in files:
        if _is_inside(file, other) or _is_inside(other, file):
            raise place.error(f"{problem}: {other} is a secret file; use another path")
    for target in targets:
        if target == file or _is_inside(target, file):
            raise place.error(f"{problem}: {target} is a volume; use another path")


def _check_folder(file: str, place: Place) -> None:
    folder = _folder(file)
    if not folder or folder in CONTAINER_SYSTEM_FOLDERS or is_kernel_path(folder):
        problem = f"cannot keep a secret in {folder or '/'}: the mount would hide a system folder"
        raise place.error(f"{problem}; write a path such as /run/secrets/token")


def _check_neighbours(file: str, files: list[str], targets: list[str], place: Place) -> None:
    """Raise if a secret file's folder is inside another mount, or contains one."""
    folder = _folder(file)
    for other in {_folder(other) for other in files} - {folder}:
        if _is_inside(folder, other) or _is_inside(other, folder):
            raise place.error(
                f"cannot nest secret folders {folder} and {other}: use one folder for both"
            )
    for target in targets:
        if target == folder or _is_inside(target, folder):
            raise place.error(f"cannot mount secrets in {folder}: {target} is a volume")


def _folder(file: str) -> str:
    return file.rpartition("/")[0]


def _is_inside(path: str, folder: str) -> bool:
    return path.startswith(f"{folder}/")


def is_system_path(path: str) -> bool:
    """Return whether mounting over ``path`` would break a container."""
    return path in CONTAINER_SYSTEM_FOLDERS or is_kernel_path(path)


def is_kernel_path(path: str) -> bool:
    return any(path == folder or _is_inside(path, folder) for folder in KERNEL_FOLDERS)
