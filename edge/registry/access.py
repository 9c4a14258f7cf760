"""How one registry is entered: who we are there, and whose certificate is right.

`edgectl registry login` makes it, devices keep it as a sealed secret whose name no
deployment can have: every release passes such a secret on. A field that a later release
adds is ignored by this one.
"""

import hashlib
import re
from collections.abc import Callable, Collection

import msgspec

from edge.errors import WireError

DOCKER_HUB = "docker.io"
DOCKER_HUB_HOST = "registry-1.docker.io"
DOCKER_HUB_FOLDER = "library"
OWNER = "-registry"
"""Stands where other secrets have their deployment."""
NAME_SHOWN, NAME_DIGITS = 40, 16  # characters of the registry and of its digest


class Access(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What one registry wants to know; the default is what everybody may do."""

    registry: str = ""
    """Where it holds, as images are named (`places`), if it was sealed for a fleet."""
    username: str = ""
    password: str = ""
    identity_token: str = ""
    """Stands for name and password where a registry gave one (OAuth 2, RFC 6749)."""
    ca: str = ""
    """PEM of authorities that are believed beside those of this machine."""
    is_plain: bool = False
    """Whether HTTP without TLS is allowed, and asked for."""
    mirror: "Access | None" = None
    """Another registry that is asked first; its name may go on with a folder."""

    @property
    def has_login(self) -> bool:
        """Return whether it says who we are."""
        return bool(self.username or self.identity_token)

    def __repr__(self) -> str:
        """Return no password: what is shown in a traceback is read by others."""
        return f"Access(username={self.username!r}, …)"

    @property
    def is_over(self) -> bool:
        """Return whether a fleet was logged out: nothing is left but the name."""
        return self == Access(registry=self.registry)


ANYBODY = Access()


def places(image: str) -> tuple[str, ...]:
    """Return what a login for an image may be for, the narrowest first.

    ``ghcr.io/team-a/till`` → itself, ``ghcr.io/team-a``, ``ghcr.io``: some registries
    have an account for each customer. So do Podman's files (containers-auth.json(5)).
    """
    steps = image.split("/")
    return tuple("/".join(steps[:count]) for count in range(len(steps), 0, -1))


def chosen(image: str, known: Callable[[str], Access | None]) -> Access | None:
    """Return how an image's registry is entered, None if nothing was said of it.

    The login for the narrowest place counts. What is asked before a registry is asked
    for its folders, too.
    """
    said = (known(place) for place in places(image))
    found = [each for each in said if each is not None and not each.is_over]
    if not found:
        return None
    mirror = next((each.mirror for each in found if each.mirror), None)
    return msgspec.structs.replace(found[0], mirror=mirror)


def chosen_for(
    image: str,
    scopes: Collection[str],
    known: Callable[[str], Access | None],
    scope_of: Callable[[str], str],
) -> Access | None:
    """Return `chosen` for an image that deployments of ``scopes`` use.

    ``scope_of`` returns the scope that sealed the login of a place. A scope's login
    never overrides a fleet-wide one for an image that another scope uses. It still
    applies where there is no other, because deployments may rely on it.
    """

    def preferred(place: str) -> Access | None:
        owner = scope_of(place)
        is_foreign = owner and any(scope != owner for scope in scopes)
        return None if is_foreign else known(place)

    return chosen(image, preferred) or chosen(image, known)


def registry(place: str) -> str:
    """Return the registry that one of `places` is at."""
    return place.partition("/")[0]


def secret_name(registry: str) -> str:
    """Return the full name of the secret that holds the `Access` of one of `places`."""
    shown = re.sub("[^a-z0-9]+", "-", registry.lower()).strip("-")[:NAME_SHOWN]
    digest = hashlib.sha256(registry.lower().encode()).hexdigest()[:NAME_DIGITS]
    return f"{OWNER}/{shown}-{digest}".replace("/-", "/")


def is_secret_name(name: str) -> bool:
    """Return whether a secret is a login of ours, and none of a deployment."""
    return name.startswith(f"{OWNER}/")


def encode(access: Access) -> bytes:
    """Return what `decode` reads."""
    return msgspec.json.encode(access)


def decode(content: bytes) -> Access:
    """Return what `encode` wrote; raise `WireError` for anything else."""
    try:
        return msgspec.json.decode(content, type=Access)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        # Without the cause: it may quote the password.
        raise WireError("cannot read a registry's login: it is damaged") from None


def host(registry: str) -> str:
    """Return where a registry answers, by the name that images give it."""
    return DOCKER_HUB_HOST if registry == DOCKER_HUB else registry


def repository(registry: str, name: str) -> str:
    """Return the repository of an image; Docker Hub keeps its own in a folder."""
    is_short = registry == DOCKER_HUB and "/" not in name
    return f"{DOCKER_HUB_FOLDER}/{name}" if is_short else name
