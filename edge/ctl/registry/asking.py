"""Registries asked in the background, while the hub is asked in front.

No registry holds a command up for long: what is not there in time is an error, and the
thread ends with the program.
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

ANSWER_WITHIN = 300.0  # seconds for all images of a manifest; a slow line takes ten
VOLUMES_WITHIN = 30.0  # seconds for their configurations; a deploy goes on without
LOCAL = frozenset({"localhost", "127.0.0.1", "::1"})
"""No other address of this machine: a network can give that to somebody else."""
Resolved = dict[str, Image | ManifestError]
"""What people wrote → the image, or why it cannot be used."""
Found = TypeVar("Found")


class Task(threading.Thread, Generic[Found]):
    """A function that runs beside the command; nobody waits for it at the end."""

    def __init__(self, work: Callable[[], Found]) -> None:
        """Begin at once."""
        super().__init__(name="registry", daemon=True)
        self._work = work
        self._found: list[Found] = []
        self._trouble: Exception | None = None
        self.start()

    def run(self) -> None:
        """Work, and keep the result or the error for `answer`."""
        try:
            self._found.append(self._work())
        except Exception as error:  # noqa: BLE001 - `answer` raises it where it counts
            self._trouble = error

    def answer(self, within: float = ANSWER_WITHIN) -> Found:
        """Wait for the result; raise what the function raised, or `TemporaryError`."""
        self.join(within)
        if self._trouble is not None:
            raise self._trouble
        if not self._found:
            problem = f"cannot ask the registry: no answer in {within:.0f} s"
            raise TemporaryError(f"{problem}; try again later, or from another line")
        return self._found[0]


class Desk:
    """Where images are looked up: with what this machine knows, or a fleet does."""

    def __init__(
        self,
        folder: Path,
        insecure: Iterable[str] = (),
        environment: Mapping[str, str] = os.environ,
        mirrored: Mapping[str, Access] | None = None,
    ) -> None:
        """``insecure`` are registries that may be asked without TLS.

        ``mirrored`` has the mirrors that are asked before a registry, by its name.
        """
        self._remembered = Remembered(folder)
        self._insecure = frozenset(insecure)
        self._mirrors = mirrored or {}
        self._logins = Logins(environment)
        self.special: set[str] = set()
        """Images whose registries were not entered as anybody may enter them."""

    def images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]] = lambda: USUAL,
        fleet: Mapping[str, Access] | None = None,
    ) -> Task[Resolved]:
        """Begin to look images up; ``fleet`` has logins by place that come first.

        ``wanted`` returns the architectures to read them for; it may wait.
        """
        return Task(lambda: self._images(names, wanted, self._entrance(fleet or {})))

    def layers(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, Access]
    ) -> dict[str, dict[str, int] | None]:
        """Return manifest digest → its layers, for pairs of image's name and digest.

        None where the registry does not say in time: a plan goes on without.
        """
        pairs = tuple(wanted)
        found: dict[str, dict[str, int] | None] = {each: None for _, each in pairs}
        with suppress(TemporaryError):
            Task(lambda: self._layers(pairs, found, self._entrance(fleet))).answer()
        return dict(found)

    def exposed(
        self, wanted: Iterable[tuple[str, str]], fleet: Mapping[str, Access]
    ) -> Mapping[str, tuple[str, ...]]:
        """Return image ID → the ports that the image names, for pairs of name and ID.

        Raises `TemporaryError` where a registry does not say.
        """
        pairs = tuple(wanted)

        def ask() -> dict[str, tuple[str, ...]]:
            lookup = Lookup(self._entrance(fleet), self._remembered)
            found = {each: lookup.exposed(name, each) for name, each in pairs}
            lookup.close()
            return found

        return Task(ask).answer()

    def cached_volumes(self, image_ids: Iterable[str]) -> dict[str, tuple[str, ...]]:
        """Return image ID → `VOLUME` paths, for the images whose config is cached."""
        paths = {}
        for image_id in image_ids:
            if (body := self._remembered.get(image_id)) is not None:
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
            with closing(Lookup(self._entrance(fleet), self._remembered)) as lookup:
                for image_id in missing:
                    with suppress(EdgeError):
                        paths[image_id] = lookup.volumes(wanted[image_id], image_id)

        if missing:
            with suppress(TemporaryError):
                Task(ask).answer(VOLUMES_WITHIN)
        return dict(paths)

    def lacks_disk(self, image: Image, fleet: Mapping[str, Access]) -> bool:
        """Return whether an image is known to have no disk of a virtual machine."""

        def ask() -> bool:
            with closing(Lookup(self._entrance(fleet), self._remembered)) as lookup:
                return lookup.lacks_disk(image.reference, image.platforms[0].manifest)

        return Task(ask).answer()

    def enter(self, registry: str, repository: str) -> Access:
        """Return how this machine enters a registry, and its mirror if it has one."""
        access = self._enter(registry, repository)
        known = self._mirrors.get(registry)
        if known is None:
            return access
        host, _, folder = known.registry.partition("/")
        login = self._enter(host, f"{folder}/{repository}".strip("/"))
        login = msgspec.structs.replace(
            login, ca=login.ca or known.ca, is_plain=login.is_plain or known.is_plain
        )
        return mirrors.behind(access, known.registry, login)

    def _enter(self, registry: str, repository: str) -> Access:
        access = self._logins.find(registry, repository)
        is_local = urlsplit(f"//{registry}").hostname in LOCAL
        if registry in self._insecure or (is_local and not access.ca):
            return msgspec.structs.replace(access, is_plain=True)
        return access

    def _entrance(self, fleet: Mapping[str, Access]) -> Entrance:
        def entrance(registry: str, repository: str) -> Access:
            image = f"{registry}/{repository}"
            access = accesses.chosen(image, fleet.get)
            access = access or self.enter(registry, repository)
            if access != ANYBODY:
                self.special.add(image)
            return access

        return entrance

    def _images(
        self,
        names: Mapping[str, Reference],
        wanted: Callable[[], Collection[str]],
        way: Entrance,
    ) -> Resolved:
        """Raises `TemporaryError` when a registry cannot be asked."""
        lookup, found = Lookup(way, self._remembered), Resolved()
        try:
            for text, reference in names.items():
                try:
                    lookup.begin(reference)
                except ManifestError as error:
                    found[text] = error
            architectures = wanted()
            for text in [each for each in names if each not in found]:
                try:
                    found[text] = lookup.image(names[text], architectures)
                except ManifestError as error:
                    found[text] = error
        finally:
            lookup.close()
        return found

    def _layers(
        self,
        wanted: Iterable[tuple[str, str]],
        found: dict[str, dict[str, int] | None],
        way: Entrance,
    ) -> None:
        lookup, silent = Lookup(way, self._remembered), set[str]()
        for name, digest in wanted:
            registry = name.partition("/")[0]
            try:
                if registry not in silent:
                    found[digest] = lookup.layers(name, digest)
            except TemporaryError:
                silent.add(registry)
            except EdgeError:
                continue
        lookup.close()
