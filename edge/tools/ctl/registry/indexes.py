"""Parses OCI image indexes and manifests, and selects the platforms a fleet needs.

If two entries have the same architecture, the one that Podman would pick is used.
Source: image-spec v1.1; containers/image, platform matching.
"""

import re
from collections.abc import Collection, Iterable

import msgspec
from msgspec.structs import replace

from edge.model import Image, Serve
from edge.placement import platforms
from edge.util import decoding

DEFAULT_ARCHITECTURES = frozenset({"amd64", "arm64", "arm/v7"})
"""The CPU architectures to look up images for if the devices' architectures are unknown."""
INDEX_MEDIA_TYPES = frozenset(
    {
        "application/vnd.oci.image.index.v1+json",
        "application/vnd.docker.distribution.manifest.list.v2+json",
    }
)
CONFIG_MEDIA_TYPES = frozenset(
    {
        "application/vnd.oci.image.config.v1+json",
        "application/vnd.docker.container.image.v1+json",
        "application/octet-stream",  # from Docker 1.10
    }
)
PREFERRED_CPU_VARIANTS = {"arm64": ("v8", "")}
"""Architecture → CPU variants in Podman's order of preference. By default it prefers none."""
LOWEST_RANK = 9
"""The sort rank of an image index entry that Podman picks only as a last resort."""
PORT_MAX = 65535
MAX_SERVICE_PORTS = 128
"""How many ports a workload may serve."""
DIGEST_PATTERN = re.compile(r"sha256:[0-9a-f]{64}")


class _RegistryJson(msgspec.Struct, frozen=True):
    """A JSON object from a registry; unknown fields are ignored."""


class OciPlatform(_RegistryJson, frozen=True):
    """The operating system and architecture of an image or index entry."""

    architecture: str = ""
    os: str = "linux"
    variant: str = ""

    @property
    def name(self) -> str:
        """Return the architecture, such as ``amd64`` or ``arm/v7``; "" if unknown or not Linux."""
        if self.os != "linux" or self.architecture in {"", "unknown"}:
            return ""
        if self.architecture == "arm" and self.variant:
            return f"arm/{self.variant}"
        return self.architecture


class OciDescriptor(_RegistryJson, frozen=True, rename="camel"):
    """An OCI descriptor: a reference to a manifest, config or layer."""

    digest: str
    media_type: str = ""
    platform: OciPlatform | None = None
    size: int = 0


class OciManifest(_RegistryJson, frozen=True, rename="camel"):
    """An image index if ``manifests`` is set, an image manifest if ``config`` is."""

    media_type: str = ""
    config: OciDescriptor | None = None
    manifests: tuple[OciDescriptor, ...] | None = None
    layers: tuple[OciDescriptor, ...] = ()


class OciRuntimeConfig(_RegistryJson, frozen=True, rename="pascal"):
    """The runtime settings in an image's configuration."""

    exposed_ports: dict[str, object] | None = None
    """The image's `EXPOSE` ports as keys, such as ``5432/tcp``."""
    volumes: dict[str, object] | None = None
    """The image's `VOLUME` paths as keys."""


class OciImageConfig(_RegistryJson, frozen=True):
    """An image's configuration, whose digest is the image's ID."""

    config: OciRuntimeConfig | None = None


class OciHealthcheck(_RegistryJson, frozen=True, rename="pascal"):
    """An image's `HEALTHCHECK`. Durations are nanoseconds, and 0 stands for the default."""

    test: tuple[str, ...] | None = None
    interval: int | None = None
    timeout: int | None = None
    start_period: int | None = None
    retries: int | None = None


class OciStartupConfig(OciRuntimeConfig, frozen=True, rename="pascal"):
    """The runtime settings that `edgectl init` and ``health.from_image`` read.

    They are separate from `OciRuntimeConfig`, so that a malformed one cannot fail a deploy.
    """

    healthcheck: OciHealthcheck | None = None
    shell: tuple[str, ...] | None = None
    entrypoint: tuple[str, ...] | None = None
    cmd: tuple[str, ...] | None = None


class _StartupImageConfig(_RegistryJson, frozen=True):
    config: OciStartupConfig | None = None


def startup_config(body: bytes) -> OciStartupConfig:
    """Return the ports, volumes, health check and command in an image's configuration."""
    return decode_response(body, _StartupImageConfig).config or OciStartupConfig()


def with_exposed_ports(known: Iterable[Serve], names: Iterable[str]) -> tuple[Serve, ...]:
    """Add an image's `EXPOSE` ports to a workload's service ports, up to the limit of 128."""
    ports = {replace(each, target=0): each for each in known}
    for name in names:
        number, _, protocol = name.partition("/")
        if number.isdecimal() and 1 <= int(number) <= PORT_MAX:
            port = Serve(port=int(number))
            port = replace(port, protocol="udp") if protocol == "udp" else port
            ports.setdefault(port, port)
    return tuple(ports.values())[:MAX_SERVICE_PORTS]


def declared_volume_paths(body: bytes) -> tuple[str, ...]:
    """Return the `VOLUME` paths in an image's configuration."""
    config = decode_response(body, OciImageConfig).config
    return tuple(sorted((config.volumes if config else None) or ()))


def decode_response[T: msgspec.Struct](body: bytes, struct_type: type[T]) -> T:
    """Decode a registry response; raise `WireError` if it is invalid."""
    return decoding.decode(body, struct_type, "cannot parse the registry's response")


def entries_by_architecture(entries: Iterable[OciDescriptor]) -> dict[str, OciDescriptor]:
    """Return the best entry for each architecture, sorted by architecture."""
    best: dict[str, OciDescriptor] = {}
    for entry in entries:
        name = entry.platform.name if entry.platform else ""
        if name and _rank(entry) < _rank(best.get(name)):
            best[name] = entry
    return {name: best[name] for name in sorted(best)}


def needed_architectures(available: Collection[str], wanted: Collection[str]) -> frozenset[str]:
    """Return those of an image's architectures that the fleet's devices would run."""
    return frozenset(_best_match(each, available) for each in wanted) - {""}


def merge_with_deployed(
    image: Image, known: Iterable[Image], with_ids: Collection[str] = ()
) -> Image:
    """Merge a freshly resolved image with the already deployed image of the same digest.

    The deployed list of platforms is kept if it still suits every device, which avoids a needless
    new revision. ``with_ids`` has the architectures whose image ID must be in the signed
    deployment.
    """
    by_arch = {each.architecture: each for each in image.platforms}
    needed = {name for name, each in by_arch.items() if not platforms.lacks_image_id(each)}
    for other in known:
        if (other.reference, other.digest) != (image.reference, image.digest):
            continue
        if any(each.architecture == platforms.ANY_ARCHITECTURE for each in other.platforms):
            continue  # a mounted image, whose real architecture is not signed
        read = {e.architecture for e in other.platforms if not platforms.lacks_image_id(e)}
        if needed <= read | ({e.architecture for e in other.platforms} - {*with_ids}):
            return replace(image, platforms=other.platforms)
        by_arch |= {e.architecture: e for e in other.platforms if e.architecture in read}
    return replace(image, platforms=tuple(by_arch[name] for name in sorted(by_arch)))


def _best_match(architecture: str, available: Collection[str]) -> str:
    """Return which available architecture a device would run, "" for none."""
    compatible = platforms.compatible_architectures(architecture)
    return next((name for name in compatible if name in available), "")


def _rank(entry: OciDescriptor | None) -> int:
    """Return Podman's preference among entries of one architecture; 0 is the best."""
    if entry is None or entry.platform is None:
        return LOWEST_RANK
    platform = entry.platform
    if platform.architecture == "arm":
        return 0
    preferred = PREFERRED_CPU_VARIANTS.get(platform.architecture, ("",))
    return preferred.index(platform.variant) if platform.variant in preferred else LOWEST_RANK
