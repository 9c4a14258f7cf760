"""Rewrites translated settings that Docker accepts and the stricter manifest parser does not.

Examples are a repeated list item, a path that ends in ``/``, and an empty value that an unset
variable left. Settings from ``x-edge`` are in manifest syntax already, and stay as they are.
"""

import posixpath
from collections.abc import Callable, Iterator, Mapping, Sequence

from msgspec.structs import replace

from edge.ctl.compose.models import APPEND_TO_LIST_MARKER, ManifestField, Notice, Translation
from edge.manifest import converters, mounts
from edge.manifest.line_numbers import KeyPath
from edge.model import SIGNALS

ORDERED_LISTS = frozenset({"command", "entrypoint", "health"})
"""The manifest keys whose lists may repeat an item."""
OPTIONAL_TEXTS = frozenset({"user", "working_folder", "hostname", "stop_signal", "groups"})
"""The manifest keys for which an empty value means the default."""
NAME_PARSERS: Mapping[str, Callable[[object], str]] = {
    "hostname": converters.parse_hostname,
    "aliases": converters.parse_dns_alias,
    "hosts": converters.parse_dns_alias,
    "env": converters.parse_env_name,
}
"""The names that Docker does not validate. A service runs without an invalid one."""
SIGNAL_NAMES = {str(number): f"SIG{name}" for name, number in SIGNALS.items()}


def normalise_settings(outcomes: Sequence[Translation]) -> list[Translation]:
    """Return one service's settings in the form that the manifest parser accepts."""
    result: list[Translation] = []
    for item in outcomes:
        if isinstance(item, ManifestField) and "x-edge" not in item.at.path:
            result += _normalise(item)
        else:
            result.append(item)
    return _without_duplicates(result)


def _normalise(field: ManifestField) -> Iterator[Translation]:
    key, value = str(field.path[0]), field.value
    if not isinstance(value, str):
        yield field
    elif key in OPTIONAL_TEXTS and not value:
        return
    elif problem := _name_problem(field):
        yield Notice(f"warning: this {key} setting is ignored: {problem}", field.at)
    elif key == "user":
        user, _, group = value.partition(":")  # the runtime reads an empty user as root
        yield replace(field, value=f"{user or 0}:{group}".removesuffix(":"))
        if not user:
            yield Notice("warning: the user is empty, so it runs as root; set `user`", field.at)
    elif key == "working_folder":
        yield replace(field, value=posixpath.normpath(value).replace("//", "/"))
    elif key == "stop_signal":
        yield replace(field, value=SIGNAL_NAMES.get(value, value))
    elif key == "devices":
        yield replace(field, value=":".join(map(posixpath.normpath, value.split(":"))))
    elif key == "tmpfs" and value.partition(":")[0] == mounts.SHM_PATH:
        yield _shared_memory(field)
    else:
        yield field


def _shared_memory(tmpfs: ManifestField) -> Translation:
    """Return the size of a tmpfs at /dev/shm, which every container has already."""
    if size := str(tmpfs.value).partition("size=")[2].partition(",")[0]:
        return ManifestField(("shm_size",), size, tmpfs.at)
    return Notice(f"warning: {mounts.SHM_PATH} holds only 64 MB; set `shm_size`", tmpfs.at)


def _name_problem(field: ManifestField) -> str:
    """Return why a manifest cannot have a setting's host or variable name, or ""."""
    key = str(field.path[0])
    if key not in NAME_PARSERS:
        return ""
    try:
        NAME_PARSERS[key](field.path[-1] if key in {"hosts", "env"} else field.value)
    except ValueError as error:
        return str(error)
    return ""


def _without_duplicates(outcomes: Sequence[Translation]) -> list[Translation]:
    """Keep one of each repeated list item. Of two mounts at one path, the later one wins."""
    distinct: dict[tuple[KeyPath, str] | int, Translation] = {}
    for index, item in enumerate(outcomes):
        if not isinstance(item, ManifestField) or not _is_set_item(item):
            distinct[index] = item
        elif item.path[0] in {"volumes", "tmpfs"}:
            parts = str(item.value).split(":")
            distinct[item.path, parts[min(item.path[0] == "volumes", len(parts) - 1)]] = item
        else:
            distinct.setdefault((item.path, str(item.value)), item)
    return [*distinct.values()]


def _is_set_item(field: ManifestField) -> bool:
    return field.path[-1] == APPEND_TO_LIST_MARKER and field.path[0] not in ORDERED_LISTS
