"""Resolves image references to digests and image IDs by the OCI distribution API.

A reference leads to a manifest, or to an index with one manifest per architecture.
Every byte that ends up in a signed document is verified against its digest. Only the
tag is taken on trust from the registry, and signing pins it. Content is fetched once
per digest; a tag is checked with a request that registries do not count as a pull.
"""

import io
import re
from collections.abc import Callable, Collection, Iterable
from typing import IO
lazy import tarfile

from msgspec import Struct

from edge.blobs.image_index import sha256_digest
from edge.errors import (
    EdgeError,
    ManifestError,
    RequestError,
    TemporaryError,
    TrustError,
    Unreachable,
    WireError,
)
from edge.manifest import Reference
from edge.model import Image, PlatformImage
from edge.placement import platforms
from edge.registry import access, mirrors
from edge.registry.access import RegistryAccess
from edge.registry.client import RegistryClient
from edge.registry.connection import ServerLacksTlsError
from edge.registry.mirrors import PullSource
from edge.tools.ctl.output.interface import Notify
from edge.tools.ctl.registry import indexes
from edge.tools.ctl.registry.indexes import DIGEST_PATTERN, OciDescriptor, OciManifest
from edge.tools.ctl.registry.manifest_cache import ManifestCache
from edge.util.units import MIB

MAX_INDEX_NESTING = 3  # depth of nested indexes; more than two has never been seen
MAX_INDEX_ENTRIES = 256  # across all indexes of an image
type RegistryLoginFinder = Callable[[str, str], RegistryAccess]
"""A function that returns the login and TLS settings for a (registry, repository)."""
MAX_LAYER_SCAN_BYTES = 64 * MIB  # a typical base layer is half this size
VM_DISK_PATH_PATTERN = re.compile(r"(\.?/)?disk/[^./][^/]*")


class RegistryUnreachableError(TemporaryError):
    """The registry of the image ``reference`` cannot be reached."""

    def __init__(self, reference: Reference, problem: str) -> None:
        """Store the image, so that the caller can say which setting needs it."""
        super().__init__(problem)
        self.reference = reference


class RegistryAccessError(ManifestError):
    """A registry requires a different login, certificate or TLS setting."""

    def __init__(self, image: str, problem: str) -> None:
        """Record the image name without tag, so that another login can be tried."""
        super().__init__(problem)
        self.image = image


class ImageLookup:
    """Queries registries sequentially, with one persistent connection to each."""

    def __init__(
        self, find_access: RegistryLoginFinder, cache: ManifestCache, notify: Notify
    ) -> None:
        self._find_access = find_access
        self._notify = notify
        self._cache = cache
        self._clients: dict[tuple[str, RegistryAccess], RegistryClient] = {}
        self._unreachable_mirrors: set[str] = set()
        """Mirrors that failed; they are not tried again during this command."""
        self._root_manifests: dict[Reference, bytes] = {}

    def close(self) -> None:
        """Close all connections."""
        for client in self._clients.values():
            client.close()

    def prefetch_manifest(self, reference: Reference) -> None:
        """Fetch the manifest or index that a reference points to, before it is resolved.

        Raises the same errors as `resolve_reference`.
        """
        try:
            body = self._query(reference.name, lambda repo: repo.root_manifest(reference))
        except (RequestError, TrustError, TemporaryError) as error:
            raise explain_registry_error(reference, error) from error
        self._root_manifests[reference] = body

    def resolve_reference(self, reference: Reference, wanted: Collection[str]) -> Image:
        """Resolve a reference, with image IDs for the architectures in ``wanted``.

        Other architectures get only the digests from the index. Raises `ManifestError`
        if the image is missing or does not match its digest, `RegistryAccessError` if
        access is denied, and `TemporaryError` if the registry is unreachable.
        """
        if reference not in self._root_manifests:
            self.prefetch_manifest(reference)
        registry = reference.registry
        name = reference.repository
        body = self._root_manifests[reference]
        try:
            known = self._query(reference.name, lambda repo: repo.platforms(body, wanted))
        except _UnusableImageError as error:
            raise ManifestError(f"cannot run {reference.name}:{reference.tag}: {error}") from error
        except (RequestError, TrustError, TemporaryError) as error:
            raise explain_registry_error(reference, error) from error
        return Image(
            reference=f"{registry}/{access.repository_path(registry, name)}",
            digest=sha256_digest(body),
            platforms=known,
            tag=reference.tag,
        )

    def layer_sizes_by_digest(self, name: str, digest: str) -> dict[str, int]:
        """Return digest and compressed size of each layer of one manifest."""
        body = self._query(name, lambda repo: repo.manifest(digest))
        listing = indexes.decode_response(body, OciManifest)
        return {each.digest: max(0, each.size) for each in listing.layers}

    def config_and_layers(
        self, name: str, digest: str, image_id: str
    ) -> tuple[bytes, tuple[OciDescriptor, ...]]:
        """Return the configuration and the compressed layers of one manifest."""
        body = self._query(name, lambda repo: repo.manifest(digest))
        config = self._query(name, lambda repo: repo.blob(image_id))
        return config, indexes.decode_response(body, OciManifest).layers

    def download_blob(self, name: str, blob: OciDescriptor, file: IO[bytes]) -> None:
        """Write a blob to a file, unverified."""
        self._query(name, lambda repo: repo.download(blob, file))

    def exposed_ports(self, name: str, image_id: str) -> tuple[str, ...]:
        """Return the ports that an image exposes, such as ``5432/tcp``."""
        body = self._query(name, lambda repo: repo.blob(image_id))
        config = indexes.decode_response(body, indexes.OciImageConfig).config
        return tuple(sorted((config.exposed_ports if config else None) or ()))

    def declared_volume_paths(self, name: str, image_id: str) -> tuple[str, ...]:
        """Return the `VOLUME` paths that an image declares."""
        body = self._query(name, lambda repo: repo.blob(image_id))
        return indexes.declared_volume_paths(body)

    def startup_config(self, reference: Reference) -> indexes.OciStartupConfig:
        """Return an image's runtime settings, from the first common architecture that it has."""
        image = self.resolve_reference(reference, indexes.DEFAULT_ARCHITECTURES)
        image_id = next(e.image_id for e in image.platforms if not platforms.lacks_image_id(e))
        return self.startup_config_by_id(reference.name, image_id)

    def startup_config_by_id(self, name: str, image_id: str) -> indexes.OciStartupConfig:
        return indexes.startup_config(self._query(name, lambda repo: repo.blob(image_id)))

    def has_no_vm_disk(self, name: str, digest: str) -> bool:
        """Return whether an image's layers are known to contain no virtual machine disk."""
        return self._query(name, lambda repo: repo.lacks_disk(digest))

    def _query[T](self, image: str, ask: Callable[[_Repository], T]) -> T:
        """Run a query on the mirrors first, then on the registry if none answers."""
        registry, _, name = image.partition("/")
        settings = self._find_access(registry, name)
        *mirror_sources, origin = mirrors.pull_sources(registry, name, settings)
        for source in mirror_sources:
            try:
                if source.registry not in self._unreachable_mirrors:
                    return ask(self._repository(source))
            except _UnusableImageError, ManifestError, WireError:
                continue
            except EdgeError as error:
                self._skip_mirror(source, registry, error)
        return ask(self._repository(origin))

    def _skip_mirror(self, mirror: PullSource, registry: str, error: EdgeError) -> None:
        """Warn and stop using a failed mirror, unless it only lacks the image."""
        if isinstance(error, RequestError) and error.reason == "not-found":
            return
        self._unreachable_mirrors.add(mirror.registry)
        problem = f"cannot use the mirror of {registry}: {error}"
        self._notify(f"warning: {problem}; continuing without it")

    def _repository(self, source: PullSource) -> _Repository:
        key = (source.registry, source.access)
        if key not in self._clients:
            self._clients[key] = RegistryClient(*key)
        return _Repository(self._clients[key], source.repository, self._cache)


class _UnusableImageError(EdgeError):
    """An image cannot be run; the message is the reason."""


class _Repository(Struct, frozen=True):
    """Queries about the images in one repository."""

    _client: RegistryClient
    repository: str
    _cache: ManifestCache

    def root_manifest(self, reference: Reference) -> bytes:
        """Return the manifest or index for a reference's digest or current tag."""
        if reference.digest:
            return self.manifest(reference.digest)
        try:
            digest = self._client.digest(self.repository, reference.tag)
        except Unreachable:
            raise
        except RequestError, TemporaryError:
            digest = ""  # a HEAD response has no error text; the GET below gets it
        if DIGEST_PATTERN.fullmatch(digest):
            return self.manifest(digest)
        body = self._client.manifest(self.repository, reference.tag).body
        self._cache.put(sha256_digest(body), body)
        return body

    def manifest(self, digest: str) -> bytes:
        """Return the manifest with this digest, from the cache if possible."""
        return self._checked(digest, lambda: self._client.manifest(self.repository, digest).body)

    def platforms(self, body: bytes, wanted: Collection[str]) -> tuple[PlatformImage, ...]:
        """Return an image's variant for each architecture; only ``wanted`` ones get an image ID."""
        listing = indexes.decode_response(body, OciManifest)
        if listing.manifests is None:
            return (self._single(body, listing),)
        entries = self._entries(listing)
        by_architecture = indexes.entries_by_architecture(entries)
        needed = indexes.needed_architectures(by_architecture, wanted)
        if needed or indexes.needed_architectures(by_architecture, indexes.DEFAULT_ARCHITECTURES):
            return tuple(
                self._platform(name, each)
                if name in needed or len(by_architecture) == 1  # any device can mount that one
                else platforms.platform_without_image_id(name, each.digest)
                for name, each in by_architecture.items()
            )
        # An entry without a platform is the fallback for all architectures.
        bare = next((each for each in entries if each.platform is None), None)
        if bare is None:
            raise _UnusableImageError(_missing(entries, {*wanted, *indexes.DEFAULT_ARCHITECTURES}))
        body = self.manifest(bare.digest)
        return (self._single(body, indexes.decode_response(body, OciManifest)),)

    def _entries(self, listing: OciManifest, depth: int = 0) -> list[OciDescriptor]:
        """Return the image entries of an index and of its nested indexes."""
        if listing.manifests is not None and listing.config is not None:
            # CVE-2021-41190: readers would disagree about what it is.
            raise _UnusableImageError("its manifest is both an index and an image")
        entries: list[OciDescriptor] = []
        for entry in (listing.manifests or ())[:MAX_INDEX_ENTRIES]:
            if entry.media_type not in indexes.INDEX_MEDIA_TYPES:
                entries.append(entry)
            elif depth < MAX_INDEX_NESTING:
                inner = indexes.decode_response(self.manifest(entry.digest), OciManifest)
                entries += self._entries(inner, depth + 1)
        return entries[:MAX_INDEX_ENTRIES]

    def _platform(self, name: str, entry: OciDescriptor) -> PlatformImage:
        config = indexes.decode_response(self.manifest(entry.digest), OciManifest).config
        if config is None or not DIGEST_PATTERN.fullmatch(config.digest):
            what = f"{self._client.name}/{self.repository}@{entry.digest}"
            raise WireError(f"cannot read {what}: it has no config blob")
        _check_is_image(config)
        return PlatformImage(architecture=name, manifest=entry.digest, image_id=config.digest)

    def _single(self, body: bytes, listing: OciManifest) -> PlatformImage:
        """Return the platform of a single-architecture image, read from the image's config."""
        config = listing.config
        if config is None or not DIGEST_PATTERN.fullmatch(config.digest):
            raise WireError(f"cannot read image {self.repository}: it has no config")
        _check_is_image(config)
        platform = indexes.decode_response(self.blob(config.digest), indexes.OciPlatform)
        name = platform.name or "unknown"
        digest = sha256_digest(body)
        return PlatformImage(architecture=name, manifest=digest, image_id=config.digest)

    def blob(self, digest: str) -> bytes:
        """Return a small blob by digest, verified and cached like a manifest."""
        return self._checked(digest, lambda: self._client.fetch_small_blob(self.repository, digest))

    def download(self, blob: OciDescriptor, file: IO[bytes]) -> None:
        """Append the rest of a blob to a file; reconnect for as long as that makes progress."""
        while (start := file.tell()) < blob.size:
            try:
                with self._client.open_blob(self.repository, blob.digest, start) as reader:
                    file.seek(reader.at)
                    while part := reader.read(min(MIB, blob.size - file.tell())):
                        file.write(part)
            except Unreachable:
                if file.tell() <= start:
                    raise
            else:
                return

    def lacks_disk(self, digest: str) -> bool:
        """Return whether no layer contains a VM disk, reading as little as possible."""
        for layer in reversed(indexes.decode_response(self.manifest(digest), OciManifest).layers):
            with self._client.open_blob(self.repository, layer.digest) as blob:
                if may_contain_vm_disk(blob.read):
                    return False
        return True

    def _checked(self, digest: str, fetch: Callable[[], bytes]) -> bytes:
        cached = self._cache.get(digest)
        if cached is not None:
            return cached
        body = fetch()
        if sha256_digest(body) != digest:
            what = f"{self._client.name}/{self.repository}@{digest}"
            problem = f"cannot use {what}: the response has digest {sha256_digest(body)}"
            raise ManifestError(f"{problem}; report the mismatch to the registry's owner")
        self._cache.put(digest, body)
        return body


def explain_registry_error(reference: Reference, error: EdgeError) -> EdgeError:
    """Convert a registry failure into an error with advice for the user."""
    registry = reference.registry
    image = f"{registry}/{reference.repository}"
    login = f"edgectl registry login {registry}"
    tag = f"@{reference.digest}" if reference.digest else f":{reference.tag}"
    match error:
        case RequestError(reason="not-found"):
            what = f"cannot find {reference.name}{tag}"
            return ManifestError(f"{what}: the registry has no such image")
        case RequestError(reason="login-needed" | "login-refused"):
            problem = f"cannot read {reference.name}: it may not exist, or {error}"
            return RegistryAccessError(image, problem)
        case TrustError() | RequestError(reason="wants-tls"):
            advice = f"if it uses a private CA, run `{login} --ca FILE`"
            return RegistryAccessError(image, f"{error}; {advice}")
        case ServerLacksTlsError():
            advice = f"to allow plain HTTP, run `{login} --plain-http`"
            advice += f", or for this machine only `edgectl context insecure-registry {registry}`"
            return RegistryAccessError(image, f"{error}; {advice}")
        case Unreachable():
            detail = re.sub(r"^cannot reach https?://" + re.escape(f"{registry}: "), "", str(error))
            problem = f"cannot reach registry {registry} for {reference.name}{tag}: {detail}"
            return RegistryUnreachableError(reference, f"{problem}; check that it is up")
    return error


def _check_is_image(config: OciDescriptor) -> None:
    """Refuse an OCI artifact, as `oras push` makes it. Podman cannot pull one, even for a mount."""
    if config.media_type and config.media_type not in indexes.CONFIG_MEDIA_TYPES:
        problem = f"it is an OCI artifact ({config.media_type!r}), not an image"
        advice = 'to mount its files, download them into a folder, and write { build = "FOLDER" }'
        raise _UnusableImageError(f"{problem}; {advice}")


def _missing(entries: Iterable[OciDescriptor], wanted: Collection[str]) -> str:
    """Return why an index has no image for the fleet's architectures."""
    names = {e.platform.name for e in entries if e.platform} - {""}
    if not names:
        return "it has no Linux image variant"
    return f"it is built for {', '.join(sorted(names))}, not for {', '.join(sorted(wanted))}"


class _LimitedReader(io.BytesIO):
    """A file object that reads an image layer and raises `EOFError` after a byte limit."""

    def __init__(self, read: Callable[[int], bytes], left: int) -> None:
        self._read = read
        self._left = left

    def read(self, size: int | None = -1, /) -> bytes:
        if self._left <= 0:
            raise EOFError
        part = self._read(size or 0)
        self._left -= len(part)
        return part


def may_contain_vm_disk(read: Callable[[int], bytes], at_most: int = MAX_LAYER_SCAN_BYTES) -> bool:
    """Return whether an image layer may contain a virtual machine disk (a file in /disk).

    The result is False only if the whole layer was read. The disk is usually the first file, so
    even a layer of gigabytes costs one read. If this check is inconclusive, the device reports a
    missing disk later.
    """
    try:
        with tarfile.open(fileobj=_LimitedReader(read, at_most), mode="r|*") as layer:
            return any(VM_DISK_PATH_PATTERN.fullmatch(e.name) and not e.isdir() for e in layer)
    except tarfile.TarError, EOFError:  # too long, or packed with zstd
        return True
