"""Parses /proc/self/mountinfo (proc(5)) to find a path's mount and its aliases."""

from typing import NamedTuple

DEVICE_FIELD = 2  # fields of mountinfo before the separator
ROOT_FIELD = 3
MOUNT_POINT_FIELD = 4
OPTIONAL_FIELDS_SEPARATOR = " - "
OCTAL_PATH_ESCAPES = {r"\040": " ", r"\011": "\t", r"\012": "\n", r"\134": "\\"}


class Mount(NamedTuple):
    """A mount point, its file system type and its options."""

    point: str
    kind: str
    options: tuple[str, ...]


class _Origin(NamedTuple):
    """The source of a mount: its device, its root folder on that device, and its mount point."""

    disk: str
    root: str
    point: str


def find_mount(mountinfo: str, path: str) -> Mount | None:
    """Return the mount that contains ``path``; the topmost if several are stacked."""
    mounts = [each for line in mountinfo.splitlines() if (each := _parse(line))]
    above = [each for each in mounts if _is_at_or_below(path, each.point)]
    # Equal points: the later line covers the earlier; max() keeps the first of equals.
    return max(reversed(above), key=lambda each: len(each.point), default=None)


def paths_to_same_folder(mountinfo: str, path: str) -> tuple[str, ...]:
    """Return every path that shows the same folder: a disk may be mounted twice.

    ``path`` itself comes first, even if no mount matches it.
    """
    origins = [each for line in mountinfo.splitlines() if (each := _origin(line))]
    above = [each for each in origins if _is_at_or_below(path, each.point)]
    own = max(reversed(above), key=lambda each: len(each.point), default=None)
    if own is None:
        return (path,)
    inside = _joined(own.root, path.removeprefix(own.point.rstrip("/")))
    others = (
        _joined(each.point, inside.removeprefix(each.root.rstrip("/")))
        for each in origins
        if each.disk == own.disk and _is_at_or_below(inside, each.root)
    )
    return tuple(dict.fromkeys((path, *others)))


def _origin(line: str) -> _Origin | None:
    fields = line.partition(OPTIONAL_FIELDS_SEPARATOR)[0].split(" ")
    if len(fields) <= MOUNT_POINT_FIELD:
        return None
    root = _unescape(fields[ROOT_FIELD])
    point = _unescape(fields[MOUNT_POINT_FIELD])
    return _Origin(fields[DEVICE_FIELD], root, point)


def _joined(folder: str, rest: str) -> str:
    return f"{folder.rstrip('/')}/{rest.strip('/')}".rstrip("/") or "/"


def _parse(line: str) -> Mount | None:
    before, separator, after = line.partition(OPTIONAL_FIELDS_SEPARATOR)
    if not separator:
        return None
    kind, _, rest = after.partition(" ")
    options = tuple(rest.rpartition(" ")[2].split(","))
    return Mount(_unescape(before.split(" ")[MOUNT_POINT_FIELD]), kind, options)


def _unescape(text: str) -> str:
    for escape, character in OCTAL_PATH_ESCAPES.items():
        text = text.replace(escape, character)
    return text


def _is_at_or_below(path: str, point: str) -> bool:
    return point in {"/", path} or path.startswith(f"{point}/")
