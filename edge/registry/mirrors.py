"""Registry mirrors: a repository is read from its mirror first, then its registry.

A mirror is another registry, or a path in one, with the same images, such as a cache on
the local network. Its content must match the signed digest, so it is trusted only for
the tags that `edgectl` resolves.
"""

from typing import NamedTuple

import msgspec

from edge.registry.access import RegistryAccess, repository_path


class PullSource(NamedTuple):
    """A place to pull an image from: a repository in a registry or in its mirror."""

    registry: str
    repository: str
    access: RegistryAccess


def pull_sources(registry: str, name: str, access: RegistryAccess) -> tuple[PullSource, ...]:
    """Return where to pull the repository ``name`` from, in order of preference."""
    path = repository_path(registry, name)
    upstream = PullSource(registry, path, access)
    if access.mirror is None:
        return (upstream,)
    host, _, folder = access.mirror.registry.partition("/")
    return PullSource(host, f"{folder}/{path}" if folder else path, access.mirror), upstream


def access_with_mirror(
    access: RegistryAccess, mirror: str, login: RegistryAccess
) -> RegistryAccess:
    """Return a registry's access settings with a mirror that uses ``login``."""
    mirror_access = msgspec.structs.replace(login, registry=mirror, mirror=None)
    return msgspec.structs.replace(access, mirror=mirror_access)


def access_with_mirror_login(access: RegistryAccess, login: RegistryAccess) -> RegistryAccess:
    """Update the login of a registry's mirror, if ``login`` is for that mirror."""
    mirror = access.mirror
    if mirror is None or mirror.registry.partition("/")[0] != login.registry:
        return access
    return access_with_mirror(access, mirror.registry, login)
