"""Parses /proc/self/mountinfo (proc(5)) to find a path's mount and its aliases."""

import posixpath
from collections.abc import Iterator
from typing import NamedTuple

from edge.trust.host_access import is_path_within_folder

DEVICE_FIELD = 2  # fields of mountinfo before the separator
ROOT_FIELD = 3
MOUNT_POINT_FIELD = 4
OPTIONAL_FIELDS_SEPARATOR = " - "
DELETED_ROOT_SUFFIX = "//deleted"
OCTAL_PATH_ESCAPES = {r"\040": " ", r"\011": "\t", r"\012": "\n", r"\134": "\\"}


class Mount(NamedTuple):
    """A mount point, its file system type and its options."""

    point: str
    kind: str
    options: tuple[str, ...]
    disk: str
    root: str
    """The folder of the disk that is mounted."""


def find_mount(mountinfo: str, path: str) -> Mount | None:
    """Return the mount that contains ``path``; the topmost if several are stacked."""
    above = [each for each in _parse(mountinfo) if is_path_within_folder(path, each.point)]
    # Equal points: the later line covers the earlier; max() keeps the first of equals.
    return max(reversed(above), key=lambda each: len(each.point), default=None)


def paths_to_same_folder(mountinfo: str, path: str) -> tuple[str, ...]:
    """Return every path that shows the same folder: a disk may be mounted twice.

    ``path`` itself comes first, even if no mount matches it.
    """
    own = find_mount(mountinfo, path)
    if own is None:
        return (path,)
    inside = _joined(own.root, path.removeprefix(own.point.rstrip("/")))
    others = (
        _joined(each.point, inside.removeprefix(each.root.rstrip("/")))
        for each in _parse(mountinfo)
        if each.disk == own.disk and is_path_within_folder(inside, each.root)
    )
    return tuple(dict.fromkeys((path, *others)))


def mount_points_within(mountinfo: str, folder: str) -> tuple[str, ...]:
    return tuple(e.point for e in _parse(mountinfo) if is_path_within_folder(e.point, folder))


def is_source_deleted(mountinfo: str, source: str, target: str) -> bool:
    """Return whether the bind mount of ``source`` at ``target`` holds a deleted file or folder.

    Mounts are also matched by their last path component. If ``target`` contains a symlink, such as
    /var/run, ``mountinfo`` shows the resolved path instead.
    """
    for mount in _parse(mountinfo):
        root = mount.root.removesuffix(DELETED_ROOT_SUFFIX)
        has_same_name = posixpath.basename(mount.point) == posixpath.basename(target)
        is_match = mount.point == target or (has_same_name and source.endswith(root))
        if is_match and root != mount.root:
            return True
    return False


def _joined(folder: str, rest: str) -> str:
    return f"{folder.rstrip('/')}/{rest.strip('/')}".rstrip("/") or "/"


def _parse(mountinfo: str) -> Iterator[Mount]:
    for line in mountinfo.splitlines():
        before, _, after = line.partition(OPTIONAL_FIELDS_SEPARATOR)
        fields = before.split(" ")
        if len(fields) <= MOUNT_POINT_FIELD:
            continue
        kind, _, rest = after.partition(" ")
        yield Mount(
            point=_unescape(fields[MOUNT_POINT_FIELD]),
            kind=kind,
            options=tuple(rest.rpartition(" ")[2].split(",")),
            disk=fields[DEVICE_FIELD],
            root=_unescape(fields[ROOT_FIELD]),
        )


def _unescape(text: str) -> str:
    for escape, character in OCTAL_PATH_ESCAPES.items():
        text = text.replace(escape, character)
    return text
