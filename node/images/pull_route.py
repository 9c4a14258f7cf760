"""Decides whether an image is pulled through the registry proxy or directly.

The device's own containers-registries.conf(5) still applies: a registry that has a
mirror, is blocked or is relocated there is left to Podman.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from edge.registry.access import ANONYMOUS_ACCESS, RegistryAccess


class RegistryConfig(msgspec.Struct, frozen=True, rename="pascal"):
    """One registry's entry in ``registries.conf``, as Podman reports it."""

    prefix: str = ""
    location: str = ""
    insecure: bool = False
    blocked: bool = False
    mirrors: tuple[Any, ...] | None = None

    @property
    def needs_direct_pull(self) -> bool:
        """Return whether the registry is blocked, relocated or mirrored."""
        is_elsewhere = self.location not in {"", self.prefix}
        return self.blocked or is_elsewhere or bool(self.mirrors)


def proxy_connection_settings(
    reference: str, settings: Mapping[str, object], access: RegistryAccess | None
) -> RegistryAccess | None:
    """Return the settings with which the local registry proxy connects to a registry.

    Returns None if Podman must pull directly. ``access`` holds the operator's settings and takes
    precedence. ``settings`` is Podman's registry configuration, which also has other keys such as
    "search".
    """
    if access is not None:
        return access
    setting = _find(reference, settings)
    if setting is None:
        return ANONYMOUS_ACCESS
    if setting.needs_direct_pull:
        return None
    return RegistryAccess(is_plain=True) if setting.insecure else ANONYMOUS_ACCESS


def _find(reference: str, settings: Mapping[str, object]) -> RegistryConfig | None:
    """Return the ``registries.conf`` entry with the longest prefix of an image reference."""
    fitting = [each for each in settings if image_matches_prefix(reference, each)]
    if not fitting:
        return None
    return msgspec.convert(settings[max(fitting, key=len)], RegistryConfig)


def image_matches_prefix(reference: str, prefix: str) -> bool:
    """Return whether an image reference matches a prefix, by Podman's rules."""
    if prefix.startswith("*."):
        return reference.partition("/")[0].endswith(prefix[1:])
    return f"{reference}/".startswith(f"{prefix}/")
