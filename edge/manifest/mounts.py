"""What is mounted into a container: volumes, folders in memory, and secret files.

A container can have a secret file almost anywhere: the device mounts the file alone
where its folder would hide something. A virtual machine always gets whole folders, so
there system folders are refused, and so are folders and disks inside one another.
"""

from collections.abc import Mapping

from edge.manifest import parts
from edge.manifest.fields import Place, Table, converted
from edge.model import Tmpfs, Volume
from edge.secret_files import SYSTEM_FOLDERS

PODMANS = frozenset({"/etc/hosts", "/etc/resolv.conf", "/etc/hostname"})
"""Files that each container has of its own."""
SHARED_MEMORY = "/dev/shm"  # noqa: S108 - a path inside a container
VARIABLE = "$"
"""Begins what is no file, but a variable of the program."""
KERNEL_FOLDERS = ("/proc", "/sys", "/dev")


def volumes(table: Table) -> tuple[Volume, ...]:
    """Return the volumes of a workload, each with a target of its own."""
    if "disk" in table:
        from edge.manifest import guests  # noqa: PLC0415 - few have any

        return guests.disks(table)
    found = table.items("volumes", parts.volume)
    targets = [volume.target for volume in found]
    for index, target in enumerate(targets):
        place = table.place.at("volumes", index)
        if target in targets[:index]:
            raise place.error(f"cannot mount two volumes at {target}")
        if _is_kernels(target):
            raise place.error(f"cannot mount over {target}: the kernel's own files")
    return found


def tmpfs(table: Table) -> tuple[Tmpfs, ...]:
    """Return the folders in memory, none where something else is mounted."""
    found = table.items("tmpfs", parts.tmpfs)
    taken = [volume.target for volume in volumes(table)]
    for index, each in enumerate(found):
        place = table.place.at("tmpfs", index)
        if each.target == SHARED_MEMORY:
            raise place.error(f"cannot mount over {SHARED_MEMORY}: write `shm_size`")
        if _is_kernels(each.target):
            problem = f"cannot mount over {each.target}: the kernel's own files"
            raise place.error(problem)
        if each.target in taken:
            raise place.error(f"cannot mount two things at {each.target}")
        taken.append(each.target)
    return found


def secrets(table: Table) -> dict[str, str]:
    """Return secret → file or variable, ``{"token": "/run/secrets/token"}``."""
    found: dict[str, str] = {}
    targets = [volume.target for volume in volumes(table)]
    targets += [folder.target for folder in tmpfs(table)]
    for name, value, place in table.pairs("secrets"):
        converted(name, parts.name, place)
        if isinstance(value, str) and value.startswith(VARIABLE):
            found[name] = converted(value, parts.secret_variable, place)
            if value in [*found.values()][:-1]:
                raise place.error(f"cannot keep two secrets in {value}")
            continue
        file = converted(value, parts.path, place)
        if "disk" in table:
            _check_folder(file, place)
            _check_neighbours(file, _files(found), targets, place)
        _check_file(file, _files(found), targets, place)
        found[name] = file
    return found


def secret_folders(table: Table) -> set[str]:
    """Return the folders that secrets replace, which they do in a virtual machine."""
    files = _files(secrets(table)) if "disk" in table else ()
    return {_folder(each) for each in files}


def _files(found: Mapping[str, str]) -> list[str]:
    return [each for each in found.values() if not each.startswith(VARIABLE)]


def _check_file(file: str, files: list[str], targets: list[str], place: Place) -> None:
    """Raise if the container needs the path, or another mount does."""
    problem = f"cannot keep a secret in {file}"
    if is_systems(file) or file in PODMANS:
        advice = "write a path such as /run/secrets/token"
        raise place.error(f"{problem}: the container needs what is there; {advice}")
    if file in files:
        raise place.error(f"cannot keep two secrets in {file}")
    for other in files:
        if _is_inside(file, other) or _is_inside(other, file):
            raise place.error(f"{problem}: {other} is a secret file; use another path")
    for target in targets:
        if target == file or _is_inside(target, file):
            raise place.error(f"{problem}: {target} is a volume; use another path")


def _check_folder(file: str, place: Place) -> None:
    folder = _folder(file)
    if not folder or folder in SYSTEM_FOLDERS or _is_kernels(folder):
        problem = f"cannot keep a secret in {folder or '/'}: its folder is replaced"
        raise place.error(f"{problem}; write a path such as /run/secrets/token")


def _check_neighbours(
    file: str, files: list[str], targets: list[str], place: Place
) -> None:
    """Raise when the folder of ``file`` and another mount lie inside one another."""
    folder = _folder(file)
    for other in {_folder(other) for other in files} - {folder}:
        if _is_inside(folder, other) or _is_inside(other, folder):
            raise place.error(
                f"cannot nest the secrets' folders {folder} and {other}:"
                " use one folder for both"
            )
    for target in targets:
        if target == folder or _is_inside(target, folder):
            raise place.error(f"cannot keep secrets in {folder}: {target} is a volume")


def _folder(file: str) -> str:
    return file.rpartition("/")[0]


def _is_inside(path: str, folder: str) -> bool:
    return path.startswith(f"{folder}/")


def is_systems(path: str) -> bool:
    """Return whether a container works no more with something else there."""
    return path in SYSTEM_FOLDERS or _is_kernels(path)


def _is_kernels(path: str) -> bool:
    return path in KERNEL_FOLDERS or path.startswith(
        tuple(f"{folder}/" for folder in KERNEL_FOLDERS)
    )
