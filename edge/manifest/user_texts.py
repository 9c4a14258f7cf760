"""Lists every text that a user wrote into a workload. All of them are signed, but not encrypted.

The Compose converter and `edgectl import` search these texts for credentials.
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
    """One text of a workload's table. For a file or folder, it is the local path."""

    path: KeyPath
    kind: TextKind
    text: str


def text_kind(path: KeyPath) -> TextKind:
    """Return the kind of the texts at or below a path in a workload's table."""
    keys = tuple(step for step in path if isinstance(step, str))
    if keys[2:] and keys[0] == "mounts" and keys[1].startswith("/"):  # a key of a mounted image
        return "setting"
    return KINDS.get(keys[:1]) or KINDS.get(keys[:2], "setting")


def find_user_texts(value: object, path: KeyPath = ()) -> Iterator[UserText]:
    """Yield the texts of a workload's table, or of its part at ``path``. A command is one text."""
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
