"""What an image's manifests say, and which of them a fleet needs.

Of two entries for one architecture, the one that Podman takes counts.
Source: image-spec v1.1; containers/image, platform matching.
"""

import hashlib
import re
from collections.abc import Collection, Iterable
from typing import TypeVar

import msgspec
from msgspec.structs import replace

from edge.errors import WireError
from edge.model import Image, PlatformImage, Serve
from edge.placement import platforms

USUAL = frozenset({"amd64", "arm64", "arm/v7"})
"""Architectures that are looked up while nobody knows which the fleet will have."""
INDEX_TYPES = frozenset(
    {
        "application/vnd.oci.image.index.v1+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    }
)
PREFERRED = {"arm64": ("v8", "")}
"""Variants that Podman looks for on other processors; elsewhere those without one."""
LEAST = 9
"""The rank of what Podman takes when nothing else is there."""
PORT_MAX, SERVED_MAX = 65535, 128
"""The last port there is, and how many a workload may serve."""
DIGEST = re.compile(r"sha256:[0-9a-f]{64}")
Shape = TypeVar("Shape", bound=msgspec.Struct)


class _Part(msgspec.Struct, frozen=True):
    """A piece of JSON of a registry; it may say more than we read."""


class Platform(_Part, frozen=True):
    """What an image, or an entry of an index, is for."""

    architecture: str = ""
    os: str = "linux"
    variant: str = ""

    @property
    def name(self) -> str:
        """Return ``amd64`` or ``arm/v7``; "" for what no Linux device runs."""
        if self.os != "linux" or self.architecture in {"", "unknown"}:
            return ""
        if self.architecture == "arm" and self.variant:
            return f"arm/{self.variant}"
        return self.architecture


class Entry(_Part, frozen=True, rename="camel"):
    """What a manifest points to."""

    digest: str
    media_type: str = ""
    platform: Platform | None = None
    size: int = 0


class ManifestText(_Part, frozen=True, rename="camel"):
    """An index when ``manifests`` is there, an image when ``config`` is."""

    media_type: str = ""
    config: Entry | None = None
    manifests: tuple[Entry, ...] | None = None
    layers: tuple[Entry, ...] = ()


class ImageConfig(_Part, frozen=True, rename="pascal"):
    """What an image says of the program in it."""

    exposed_ports: dict[str, object] | None = None
    """``5432/tcp`` → nothing."""
    volumes: dict[str, object] | None = None
    """The keys are its `VOLUME` paths."""


class ConfigText(_Part, frozen=True):
    """An image's configuration, whose digest is the image's ID."""

    config: ImageConfig | None = None


def served(known: Iterable[Serve], names: Iterable[str]) -> tuple[Serve, ...]:
    """Return ports with those that an image names, as many as a workload may have."""
    found = dict.fromkeys(known)
    for name in names:
        number, _, protocol = name.partition("/")
        if number.isdecimal() and 1 <= int(number) <= PORT_MAX:
            port = Serve(port=int(number))
            port = replace(port, protocol="udp") if protocol == "udp" else port
            found[port] = None
    return tuple(found)[:SERVED_MAX]


def volume_paths(body: bytes) -> tuple[str, ...]:
    """Return the `VOLUME` paths in an image's configuration."""
    config = read(body, ConfigText).config
    return tuple(sorted((config.volumes if config else None) or ()))


def read(body: bytes, shape: type[Shape]) -> Shape:
    """Return an answer as data; raise `WireError` for anything else."""
    try:
        return msgspec.json.decode(body, type=shape)
    except (msgspec.MsgspecError, UnicodeError, RecursionError) as error:
        raise WireError(f"cannot read the registry's answer: {error}") from error


def digest(body: bytes) -> str:
    """Return what a registry calls these bytes."""
    return f"sha256:{hashlib.sha256(body).hexdigest()}"


def named(entries: Iterable[Entry]) -> dict[str, Entry]:
    """Return the entry for each architecture that is there, by its name."""
    found: dict[str, Entry] = {}
    for entry in entries:
        name = entry.platform.name if entry.platform else ""
        if name and _rank(entry) < _rank(found.get(name)):
            found[name] = entry
    return {name: found[name] for name in sorted(found)}


def chosen(there: Collection[str], wanted: Collection[str]) -> frozenset[str]:
    """Return the names that devices of these architectures would run."""
    return frozenset(each for one in wanted if (each := _served(one, there)))


def merged(image: Image, known: Iterable[Image], old: Collection[str] = ()) -> Image:
    """Return an image with what was signed of the same one before.

    So nothing changes where nothing did: what was signed stays as it is while it serves
    every device. Those of the architectures in ``old`` need to be told the image's ID.
    """
    there = {each.architecture: each for each in image.platforms}
    needed = {name for name, each in there.items() if not platforms.is_unread(each)}
    for other in known:
        if (other.reference, other.digest) != (image.reference, image.digest):
            continue
        read = {e.architecture for e in other.platforms if not platforms.is_unread(e)}
        if needed <= read | ({e.architecture for e in other.platforms} - {*old}):
            return msgspec.structs.replace(image, platforms=other.platforms)
        there |= {e.architecture: e for e in other.platforms if e.architecture in read}
    return msgspec.structs.replace(image, platforms=ordered(there.values()))


def ordered(platforms: Iterable[PlatformImage]) -> tuple[PlatformImage, ...]:
    """Return them by the names of their architectures."""
    return tuple(sorted(platforms, key=lambda each: each.architecture))


def _served(architecture: str, found: Collection[str]) -> str:
    """Return which of the names a device of an architecture would run, "" for none."""
    able = platforms.runs(architecture)
    return next((name for name in able if name in found), "")


def _rank(entry: Entry | None) -> int:
    """Return how much Podman likes an entry among those of one name, 0 the most."""
    if entry is None or entry.platform is None:
        return LEAST
    platform = entry.platform
    if platform.architecture == "arm":
        return 0
    liked = PREFERRED.get(platform.architecture, ("",))
    is_liked = platform.variant in liked
    return liked.index(platform.variant) if is_liked else LEAST
