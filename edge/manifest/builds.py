"""Parses a workload's ``build``: how `edgectl` builds its image on the operator's machine."""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace

from edge.manifest import converters, scalars
from edge.manifest.drafts import Build, BuildSecret, Manifest
from edge.manifest.fields import (
    TomlTable,
    as_written,
    checked_table,
    convert_or_raise_at,
)

LOCAL_PREFIX = "localhost/"
"""Starts the name of an image that has no registry."""
BUILD_KEYS = {
    **dict.fromkeys(("context", "file", "inline", "target", "args"), ""),
    **dict.fromkeys(("secrets", "no_cache", "pull"), ""),
    "dockerfile": "write `file`",
    "dockerfile_inline": "write `inline`",
    "platforms": "the image is built for the architectures of the devices; remove this key",
}
SECRET_KEYS = {"file": "", "env": "", "environment": "write `env`", "src": "write `file`"}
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
    return Build(
        context=inner.read("context", _parse_path, "."),
        file=inner.read("file", _parse_path, ""),
        inline=inner.read("inline", scalars.parse_text, ""),
        target=inner.read("target", _parse_name, ""),
        args=tuple(sorted(_read_arguments(inner))),
        secrets=tuple(_read_secrets(inner)),
        no_cache=inner.read("no_cache", scalars.parse_bool, default=False),
        pull=inner.read("pull", scalars.parse_bool, default=False),
    )


def _read_arguments(table: TomlTable) -> Iterator[tuple[str, str]]:
    for name, value, place in table.read_entries("args"):
        text = convert_or_raise_at(as_written(value, place), converters.parse_env_value, place)
        yield convert_or_raise_at(name, _parse_name, place), text


def _read_secrets(build: TomlTable) -> Iterator[BuildSecret]:
    for name, value, at in build.read_entries("secrets"):
        if not isinstance(value, dict) or len(value) != 1:  # not quoted: it may be the secret
            raise at.error('cannot use this secret: write { file = "PATH" } or { env = "NAME" }')
        source = checked_table(value, at, SECRET_KEYS)
        yield BuildSecret(
            name=convert_or_raise_at(name, _parse_name, at),
            file=source.read("file", _parse_path, ""),
            env=source.read("env", _parse_name, ""),
        )


def read_via_hub(table: TomlTable) -> bool:
    """Return whether the hub is to store a copy of the workload's registry images."""
    return table.read("via_hub", scalars.parse_bool, default=False)


def with_build_flags(parsed: Manifest, *, no_cache: bool, pull: bool) -> Manifest:
    """Return a manifest with ``--no-cache`` and ``--pull`` applied to each build."""
    return _map_builds(
        parsed, lambda e: replace(e, no_cache=e.no_cache or no_cache, pull=e.pull or pull)
    )


def with_secret_defaults(parsed: Manifest, variables: Mapping[str, str]) -> Manifest:
    """Return a manifest whose build secrets can also come from a Compose project's variables."""

    def add_defaults(build: Build) -> Build:
        secrets = (replace(each, default=variables.get(each.env)) for each in build.secrets)
        return replace(build, secrets=tuple(secrets))

    return _map_builds(parsed, add_defaults)


def _map_builds(parsed: Manifest, change: Callable[[Build], Build]) -> Manifest:
    drafts = (replace(e, build=change(e.build)) if e.build else e for e in parsed.workloads)
    return replace(parsed, workloads=tuple(drafts))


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
