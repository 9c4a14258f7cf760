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
from edge.ctl.registry.indexes import USUAL
from edge.ctl.registry.logins import Logins
from edge.ctl.registry.lookup import Entrance, Lookup
from edge.ctl.registry.remembered import Remembered
from edge.errors import EdgeError, ManifestError, TemporaryError
from edge.manifest import Reference
from edge.model import Image
from edge.registry import access as accesses
from edge.registry import mirrors
from edge.registry.access import ANYBODY, Access

ANSWER_WITHIN = 300.0  # seconds for all images of a manifest; a slow link takes ten
VOLUMES_WITHIN = 30.0  # seconds for image configs; a deploy continues without
LOCAL = frozenset({"localhost", "127.0.0.1", "::1"})
"""Only loopback: the network could give any other local address to another host."""
Resolved = dict[str, Image | ManifestError]
"""Image name as written → the image, or the reason why it cannot be used."""
Found = TypeVar("Found")


class Task(threading.Thread, Generic[Found]):
    """Runs a function in a daemon thread, which does not delay the program's exit."""

    def __init__(self, work: Callable[[], Found]) -> None:
        """Start the thread immediately."""
        super().__init__(name="registry", daemon=True)
        self._work = work
        self._results: list[Found] = []
        self._error: Exception | None = None
        self.start()

    def run(self) -> None:
        """Call the function, and store its result or exception for `result`."""
        try:
            self._results.append(self._work())
        except Exception as error:  # noqa: BLE001 - re-raised in the caller's thread
            self._error = error

    def answer(self, within: float = ANSWER_WITHIN) -> Found:
        """Wait for the result; raise what the function raised, or `TemporaryError`."""
        self.join(within)
        if self._error is not None:
            raise self._error
        if not self._results:
            problem = f"cannot reach the registry: no answer in {within:.0f} s"
            raise TemporaryError(f"{problem}; try again later, or from another network")
        return self._results[0]


class Desk:
    """Looks up images, using this machine's registry logins or those of the fleet."""

    def __init__(
        self,
        folder: Path,
        insecure: Iterable[str] = (),
        environment: Mapping[str, str] = os.environ,
        mirrored: Mapping[str, Access] | None = None,
    ) -> None:
        """``insecure`` lists the registries that may be accessed without TLS.

        ``mirrored`` maps a registry's name to the mirror that is tried first.
        """
        self._cache = Remembered(folder)
        self._insecure = frozenset(insecure)
        self._mirrors = mirrored or {}
        self._logins = Logins(environment)
        self.special: set[str] = set()
        """Images whose registry needed a login or other non-default access settings."""

    def images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]] = lambda: USUAL,
        fleet: Mapping[str, Access] | None = None,
    ) -> Task[Resolved]:
        """Start resolving images; the logins in ``fleet`` override local ones.

        ``wanted`` returns the architectures to resolve; it may block.
        """
        return Task(lambda: self._images(names, wanted, self._finder(fleet or {})))

    def layers(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, Access]
    ) -> dict[str, dict[str, int] | None]:
        """Return manifest digest → layer sizes, for (image name, digest) pairs.

        The value is None if the registry does not answer in time; a plan continues
        without it.
        """
        pairs = tuple(wanted)
        sizes: dict[str, dict[str, int] | None] = {each: None for _, each in pairs}
        with suppress(TemporaryError):
            Task(lambda: self._layers(pairs, sizes, self._finder(fleet))).answer()
        return dict(sizes)

    def exposed(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, Access]
    ) -> Mapping[str, tuple[str, ...]]:
        """Return image ID → exposed ports, for (image name, image ID) pairs.

        Raises `TemporaryError` if a registry does not answer.
        """
        pairs = tuple(wanted)

        def ask() -> dict[str, tuple[str, ...]]:
            lookup = Lookup(self._finder(fleet), self._cache)
            ports = {each: lookup.exposed(name, each) for name, each in pairs}
            lookup.close()
            return ports

        return Task(ask).answer()

    def cached_volumes(self, image_ids: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return image ID → `VOLUME` paths, for the images whose config is cached."""
        paths = {}
        for image_id in image_ids:
            if (body := self._cache.get(image_id)) is not None:
                with suppress(EdgeError):
                    paths[image_id] = indexes.volume_paths(body)
        return paths

    def volumes(
        self, wanted: Mapping[str, str], fleet: Mapping[str, Access]
    ) -> dict[str, tuple[str, ...]]:
        """Return image ID → `VOLUME` paths; ``wanted`` maps image IDs to image names.

        An image whose configuration cannot be read in time is left out.
        """
        paths = self.cached_volumes(wanted)
        missing = [each for each in wanted if each not in paths]

        def ask() -> None:
            with closing(Lookup(self._finder(fleet), self._cache)) as lookup:
                for image_id in missing:
                    with suppress(EdgeError):
                        paths[image_id] = lookup.volumes(wanted[image_id], image_id)

        if missing:
            with suppress(TemporaryError):
                Task(ask).answer(VOLUMES_WITHIN)
        return dict(paths)

    def lacks_disk(self, image: Image, fleet: Mapping[str, Access]) -> bool:
        """Return whether an image is known to contain no virtual machine disk."""

        def ask() -> bool:
            with closing(Lookup(self._finder(fleet), self._cache)) as lookup:
                return lookup.lacks_disk(image.reference, image.platforms[0].manifest)

        return Task(ask).answer()

    def enter(self, registry: str, repository: str) -> Access:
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
        return mirrors.behind(access, known.registry, login)

    def _direct_access(self, registry: str, repository: str) -> Access:
        access = self._logins.find(registry, repository)
        is_local = urlsplit(f"//{registry}").hostname in LOCAL
        if registry in self._insecure or (is_local and not access.ca):
            return msgspec.structs.replace(access, is_plain=True)
        return access

    def _finder(self, fleet: Mapping[str, Access]) -> Entrance:
        def find_access(registry: str, repository: str) -> Access:
            image = f"{registry}/{repository}"
            access = accesses.chosen(image, fleet.get)
            access = access or self.enter(registry, repository)
            if access != ANYBODY:
                self.special.add(image)
            return access

        return find_access

    def _images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]],
        find_access: Entrance,
    ) -> Resolved:
        """Resolve the images; raise `TemporaryError` if a registry is unreachable."""
        lookup, resolved = Lookup(find_access, self._cache), Resolved()
        try:
            for text, reference in names.items():
                try:
                    lookup.begin(reference)
                except ManifestError as error:
                    resolved[text] = error
            architectures = wanted()
            for text in [each for each in names if each not in resolved]:
                try:
                    resolved[text] = lookup.image(names[text], architectures)
                except ManifestError as error:
                    resolved[text] = error
        finally:
            lookup.close()
        return resolved

    def _layers(
        self,
        wanted: Iterable[tuple[str, str]],
        sizes: dict[str, dict[str, int] | None],
        find_access: Entrance,
    ) -> None:
        lookup, unreachable = Lookup(find_access, self._cache), set[str]()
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
