"""Lists the string values in a workload's manifest table, to search them for credentials.

These values are signed but not encrypted, so a password does not belong in them. The Compose
converter and `edgectl import` do the search.
"""

from collections.abc import Iterator, Mapping
from typing import Literal

from msgspec import Struct

from edge.manifest.line_numbers import KeyPath

TextKind = Literal["variable", "file", "command", "address", "setting"]
KINDS: Mapping[KeyPath, TextKind] = {
    ("env",): "variable",
    ("backup", "env"): "variable",
    ("files",): "file",
    ("mounts",): "file",
    ("seeds",): "file",
    ("backup", "files"): "file",
    ("command",): "command",
    ("entrypoint",): "command",
    ("health", "command"): "command",
    ("busy", "command"): "command",
    ("health", "http"): "address",
    ("busy", "http"): "address",
    ("run", "topic"): "address",
    ("collect", "topic"): "address",
    ("backup", "repository"): "address",
}
"""The keys with free text, without list indexes. Any other key is a name or a path: a setting."""
UNSIGNED_KEYS = frozenset({"build"})


class UserText(Struct, frozen=True):
    """One string value in a workload's manifest table, with its key path and its kind.

    For a file or folder, ``text`` is the local path and not the contents.
    """

    path: KeyPath
    kind: TextKind
    text: str


def text_kind(path: KeyPath) -> TextKind:
    """Return what the strings under a key of a workload's table are used for.

    They are environment variables, files, commands or addresses. Any other is a ``setting``.
    """
    keys = tuple(step for step in path if isinstance(step, str))
    if keys[2:] and keys[0] == "mounts" and keys[1].startswith("/"):  # a key of a mounted image
        return "setting"
    return KINDS.get(keys[:1]) or KINDS.get(keys[:2], "setting")


def find_user_texts(value: object, path: KeyPath = ()) -> Iterator[UserText]:
    """Yield every string value in a workload's manifest table, at any depth.

    ``value`` is that table, or the part of it at ``path``. A command's list of arguments is joined
    into one string. ``build`` is skipped, because it is not part of the signed deployment.
    """
    if path and path[0] in UNSIGNED_KEYS:
        return
    kind = text_kind(path)
    if isinstance(value, str):
        yield UserText(path, kind, value)
    elif isinstance(value, list) and kind == "command":
        yield UserText(path, kind, " ".join(map(str, value)))
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from find_user_texts(item, (*path, index))
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from find_user_texts(item, (*path, key))
