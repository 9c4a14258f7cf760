"""Lets Podman and Buildah find base images by short names, and in a lab's registry."""

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from edge.ctl.home.contexts import Context
from edge.ctl.output.toml import format_value

CONFIG_VARIABLE = "CONTAINERS_REGISTRIES_CONF"
CONFIG_FILES = (
    "~/.config/containers/registries.conf",
    "/etc/containers/registries.conf",
    "/usr/share/containers/registries.conf",
)
SEARCH_KEY = "unqualified-search-registries"


def registries_conf(context: Context, environment: Mapping[str, str]) -> str:
    """Return the user's ``registries.conf`` with the lab's registry and mirrors added.

    Short names mean Docker Hub, unless that file or one in ``registries.conf.d`` says otherwise.
    The result is "" if there is nothing to add, or if the user's file has the old format.
    """
    own = _read_own(environment)
    if re.search(r"^\s*\[registries\.", own, re.MULTILINE):
        return ""
    if not re.search(rf"^[^#\n]*{SEARCH_KEY}", own, re.MULTILINE):
        own = f'{SEARCH_KEY} = ["docker.io"]\n{own}'
    elif not context.insecure_registries:
        return ""
    entries = dict.fromkeys(context.insecure_registries, "insecure = true")
    for name, mirror in context.mirrors.items():
        if mirror.registry.partition("/")[0] in context.insecure_registries:
            location = format_value(mirror.registry)
            entries[name] = f"mirror = [{{ location = {location}, insecure = true }}]"
    tables = (
        f"[[registry]]\nlocation = {format_value(name)}\n{setting}"
        for name, setting in entries.items()
        if not any("location" in e and name in e for e in own.splitlines() if "#" not in e)
    )
    return "\n".join((own, *tables, ""))


def _read_own(environment: Mapping[str, str]) -> str:
    for name in filter(None, (environment.get(CONFIG_VARIABLE), *CONFIG_FILES)):
        with suppress(OSError, UnicodeError, RuntimeError):
            return Path(name).expanduser().read_text()
    return ""
