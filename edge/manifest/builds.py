"""Parses a workload's ``build``: how `edgectl` builds its image on the operator's machine."""

import re

from edge.manifest import converters, scalars
from edge.manifest.drafts import Build
from edge.manifest.fields import MAX_COLLECTION_ENTRIES, TomlTable

LOCAL_PREFIX = "localhost/"
"""Starts the name of an image that has no registry."""
BUILD_KEYS = {
    **dict.fromkeys(("context", "file", "inline", "target", "args"), ""),
    "dockerfile": "write `file`",
    "dockerfile_inline": "write `inline`",
    "platforms": "the image is built for the architectures of the devices; remove this key",
}
_REMOTE_CONTEXT = re.compile(r"[a-z][a-z0-9+.-]*://|git@")


def image_name(deployment: str, workload: str) -> str:
    """Return the name of the image that is built for a workload."""
    return f"{LOCAL_PREFIX}{deployment}/{workload}"


def read_build(table: TomlTable) -> Build | None:
    """Return a workload's build settings, or None if it names an image."""
    if "build" not in table:
        return None
    for other in ("image", "disk"):
        if other in table:
            raise table.error("build", f"cannot have both `build` and `{other}`: remove one")
    if not isinstance(table.content["build"], dict):
        return Build(context=table.read("build", _parse_path, "."))
    inner = table.subtable("build", BUILD_KEYS)
    if "file" in inner and "inline" in inner:
        raise inner.error("inline", "cannot use both a Dockerfile and inline text: remove one")
    args = inner.read_map("args", _parse_name, converters.parse_env_value, MAX_COLLECTION_ENTRIES)
    return Build(
        context=inner.read("context", _parse_path, "."),
        file=inner.read("file", _parse_path, ""),
        inline=inner.read("inline", scalars.parse_text, ""),
        target=inner.read("target", _parse_name, ""),
        args=tuple(sorted(args.items())),
    )


def read_via_hub(table: TomlTable) -> bool:
    """Return whether the hub is to store a copy of the workload's registry images."""
    return table.read("via_hub", scalars.parse_bool, default=False)


def _parse_path(value: object) -> str:
    if not isinstance(value, str) or not value or "\0" in value:
        raise scalars.invalid_value_error(value, 'write a path such as "."')
    if _REMOTE_CONTEXT.match(value):
        raise ValueError("cannot build from a URL: clone the repository, and write its path")
    return value


def _parse_name(value: object) -> str:
    if not isinstance(value, str) or not re.fullmatch(r"\w[\w.-]*", value):
        raise scalars.invalid_value_error(value, "use letters, digits, `_`, `.` and `-`")
    return value
