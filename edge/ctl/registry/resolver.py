"""Queries registries in background threads while the main thread talks to the hub.

No registry can block a command for long: a late answer is an error, and the thread ends
with the program.
"""

import os
import threading
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Generic, TypeVar
from urllib.parse import urlsplit

import msgspec

from edge.ctl.registry import indexes
from edge.ctl.registry.indexes import DEFAULT_ARCHITECTURES
from edge.ctl.registry.logins import LocalLogins
from edge.ctl.registry.lookup import AccessFinder, ImageLookup
from edge.ctl.registry.manifest_cache import ManifestCache
from edge.errors import EdgeError, ManifestError, TemporaryError
from edge.manifest import Reference
from edge.model import Image
from edge.registry import access as accesses
from edge.registry import mirrors
from edge.registry.access import ANONYMOUS, RegistryAccess

LOOKUP_TIMEOUT = 300.0  # seconds for all images of a manifest; a slow link takes ten
VOLUMES_TIMEOUT = 30.0  # seconds for image configs; a deploy continues without
LOOPBACK_HOSTS = frozenset({"localhost", "127.0.0.1", "::1"})
"""Only loopback: the network could give any other local address to another host."""
ResolvedImages = dict[str, Image | ManifestError]
"""Image name as written → the image, or the reason why it cannot be used."""
T = TypeVar("T")


class BackgroundTask(threading.Thread, Generic[T]):
    """Runs a function in a daemon thread, which does not delay the program's exit."""

    def __init__(self, work: Callable[[], T]) -> None:
        """Start the thread immediately."""
        super().__init__(name="registry", daemon=True)
        self._work = work
        self._results: list[T] = []
        self._error: Exception | None = None
        self.start()

    def run(self) -> None:
        """Call the function, and store its result or exception for `result`."""
        try:
            self._results.append(self._work())
        except Exception as error:  # noqa: BLE001 - re-raised in the caller's thread
            self._error = error

    def result(self, timeout: float = LOOKUP_TIMEOUT) -> T:
        """Wait for the result; raise what the function raised, or `TemporaryError`."""
        self.join(timeout)
        if self._error is not None:
            raise self._error
        if not self._results:
            problem = f"cannot reach the registry: no answer in {timeout:.0f} s"
            raise TemporaryError(f"{problem}; try again later, or from another network")
        return self._results[0]


class ImageResolver:
    """Looks up images, using this machine's registry logins or those of the fleet."""

    def __init__(
        self,
        folder: Path,
        insecure: Iterable[str] = (),
        environment: Mapping[str, str] = os.environ,
        mirrored: Mapping[str, RegistryAccess] | None = None,
    ) -> None:
        """``insecure`` lists the registries that may be accessed without TLS.

        ``mirrored`` maps a registry's name to the mirror that is tried first.
        """
        self._cache = ManifestCache(folder)
        self._insecure = frozenset(insecure)
        self._mirrors = mirrored or {}
        self._logins = LocalLogins(environment)
        self.non_public: set[str] = set()
        """Images whose registry needed a login or other non-default access settings."""

    def resolve_images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]] = lambda: DEFAULT_ARCHITECTURES,
        fleet: Mapping[str, RegistryAccess] | None = None,
    ) -> BackgroundTask[ResolvedImages]:
        """Start resolving images; the logins in ``fleet`` override local ones.

        ``wanted`` returns the architectures to resolve; it may block.
        """
        return BackgroundTask(lambda: self._images(names, wanted, self._finder(fleet or {})))

    def layer_sizes(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, RegistryAccess]
    ) -> dict[str, dict[str, int] | None]:
        """Return manifest digest → layer sizes, for (image name, digest) pairs.

        The value is None if the registry does not answer in time; a plan continues
        without it.
        """
        pairs = tuple(wanted)
        sizes: dict[str, dict[str, int] | None] = {each: None for _, each in pairs}
        with suppress(TemporaryError):
            BackgroundTask(lambda: self._layers(pairs, sizes, self._finder(fleet))).result()
        return dict(sizes)

    def exposed_ports(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, RegistryAccess]
    ) -> Mapping[str, tuple[str, ...]]:
        """Return image ID → exposed ports, for (image name, image ID) pairs.

        Raises `TemporaryError` if a registry does not answer.
        """
        pairs = tuple(wanted)

        def ask() -> dict[str, tuple[str, ...]]:
            lookup = ImageLookup(self._finder(fleet), self._cache)
            ports = {each: lookup.exposed_ports(name, each) for name, each in pairs}
            lookup.close()
            return ports

        return BackgroundTask(ask).result()

    def cached_volumes(self, image_ids: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return image ID → `VOLUME` paths, for the images whose config is cached."""
        paths = {}
        for image_id in image_ids:
            if (body := self._cache.get(image_id)) is not None:
                with suppress(EdgeError):
                    paths[image_id] = indexes.volume_paths(body)
        return paths

    def volumes(
        self, wanted: Mapping[str, str], fleet: Mapping[str, RegistryAccess]
    ) -> dict[str, tuple[str, ...]]:
        """Return image ID → `VOLUME` paths; ``wanted`` maps image IDs to image names.

        An image whose configuration cannot be read in time is left out.
        """
        paths = self.cached_volumes(wanted)
        missing = [each for each in wanted if each not in paths]

        def ask() -> None:
            with closing(ImageLookup(self._finder(fleet), self._cache)) as lookup:
                for image_id in missing:
                    with suppress(EdgeError):
                        paths[image_id] = lookup.volumes(wanted[image_id], image_id)

        if missing:
            with suppress(TemporaryError):
                BackgroundTask(ask).result(VOLUMES_TIMEOUT)
        return dict(paths)

    def lacks_disk(self, image: Image, fleet: Mapping[str, RegistryAccess]) -> bool:
        """Return whether an image is known to contain no virtual machine disk."""

        def ask() -> bool:
            with closing(ImageLookup(self._finder(fleet), self._cache)) as lookup:
                return lookup.lacks_disk(image.reference, image.platforms[0].manifest)

        return BackgroundTask(ask).result()

    def local_access(self, registry: str, repository: str) -> RegistryAccess:
        """Return this machine's access settings for a registry and its mirror."""
        access = self._direct_access(registry, repository)
        known = self._mirrors.get(registry)
        if known is None:
            return access
        host, _, folder = known.registry.partition("/")
        login = self._direct_access(host, f"{folder}/{repository}".strip("/"))
        login = msgspec.structs.replace(
            login, ca=login.ca or known.ca, is_plain=login.is_plain or known.is_plain
        )
        return mirrors.with_mirror(access, known.registry, login)

    def _direct_access(self, registry: str, repository: str) -> RegistryAccess:
        access = self._logins.find(registry, repository)
        is_local = urlsplit(f"//{registry}").hostname in LOOPBACK_HOSTS
        if registry in self._insecure or (is_local and not access.ca):
            return msgspec.structs.replace(access, is_plain=True)
        return access

    def _finder(self, fleet: Mapping[str, RegistryAccess]) -> AccessFinder:
        def find_access(registry: str, repository: str) -> RegistryAccess:
            image = f"{registry}/{repository}"
            access = accesses.select_access(image, fleet.get)
            access = access or self.local_access(registry, repository)
            if access != ANONYMOUS:
                self.non_public.add(image)
            return access

        return find_access

    def _images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]],
        find_access: AccessFinder,
    ) -> ResolvedImages:
        """Resolve the images; raise `TemporaryError` if a registry is unreachable."""
        lookup, resolved = ImageLookup(find_access, self._cache), ResolvedImages()
        try:
            for text, reference in names.items():
                try:
                    lookup.prefetch(reference)
                except ManifestError as error:
                    resolved[text] = error
            architectures = wanted()
            for text in [each for each in names if each not in resolved]:
                try:
                    resolved[text] = lookup.resolve(names[text], architectures)
                except ManifestError as error:
                    resolved[text] = error
        finally:
            lookup.close()
        return resolved

    def _layers(
        self,
        wanted: Iterable[tuple[str, str]],
        sizes: dict[str, dict[str, int] | None],
        find_access: AccessFinder,
    ) -> None:
        lookup, unreachable = ImageLookup(find_access, self._cache), set[str]()
        for name, digest in wanted:
            registry = name.partition("/")[0]
            try:
                if registry not in unreachable:
                    sizes[digest] = lookup.layers(name, digest)
            except TemporaryError:
                unreachable.add(registry)
            except EdgeError:
                continue
        lookup.close()
