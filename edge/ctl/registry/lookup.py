"""Ask registries what images' names stand for, down to the image ID.

OCI distribution API: a manifest, or an index of one for each architecture. Every byte
that becomes part of a signed document is checked against the digest it was asked for;
only the tag itself is the registry's word, and that is what signing pins. What a digest
stands for is asked for once; the tag by a question that registries do not count.

Whether a layer holds the disk of a virtual machine, from as little of it as tells.

A disk is the first file of its layer as a rule, so gigabytes cost one read. Where that
cannot be told here, the device finds out and says so.
"""

import io
import re
import tarfile
from collections.abc import Callable, Collection, Iterable
from typing import TypeVar

from edge.ctl.output import terminal
from edge.ctl.registry import indexes
from edge.ctl.registry.indexes import (
    DIGEST,
    INDEX_TYPES,
    USUAL,
    ConfigText,
    Entry,
    ManifestText,
    Platform,
)
from edge.ctl.registry.remembered import Remembered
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
from edge.registry import access as accesses
from edge.registry import mirrors
from edge.registry.access import Access
from edge.registry.client import Client
from edge.registry.connection import NoTls
from edge.registry.mirrors import PullSource

NESTED_MAX = 3  # indexes inside of one another; nobody has seen more than two
ENTRIES_MAX = 256  # of all indexes of an image together
Entrance = Callable[[str, str], Access]
"""Returns how a registry is entered for a repository."""
Found = TypeVar("Found")
READ_MAX = 64 * 1024 * 1024  # bytes of a layer; the base of a usual image has half
DISK = re.compile(r"(\.?/)?disk/[^./][^/]*")


class NoEntry(ManifestError):  # noqa: N818 - reads as the state it names
    """A registry wants another login, certificate or encryption than it was given."""

    def __init__(self, image: str, problem: str) -> None:
        """Keep which image it is, without tag: there may be another way in."""
        super().__init__(problem)
        self.image = image


class Lookup:
    """Registries asked one after the other, each over a connection that stays."""

    def __init__(self, entrance: Entrance, remembered: Remembered) -> None:
        """Connect to nobody yet."""
        self._entrance = entrance
        self._remembered = remembered
        self._clients: dict[tuple[str, Access], Client] = {}
        self._silent: set[str] = set()
        """Mirrors that cannot be asked: once is enough for a command."""
        self._tops: dict[Reference, bytes] = {}

    def close(self) -> None:
        """Close all connections."""
        for client in self._clients.values():
            client.close()

    def begin(self, reference: Reference) -> None:
        """Ask what a name stands for now: `image` needs the rest only.

        Raises what `image` raises.
        """
        registry, name = reference.registry, reference.repository
        try:
            body = self._first(registry, name, lambda found: found.top(reference))
        except (RequestError, TrustError, TemporaryError) as error:
            raise explained(reference, error) from error
        self._tops[reference] = body

    def image(self, reference: Reference, wanted: Collection[str]) -> Image:
        """Return the image a name stands for now, read for architectures ``wanted``.

        For all others it has the digests that its index says. Raises `ManifestError`
        when the registry has no such image, or another than the digest says, `NoEntry`
        when it does not let us in, `TemporaryError` when it cannot be asked.
        """
        if reference not in self._tops:
            self.begin(reference)
        registry, name = reference.registry, reference.repository
        body = self._tops[reference]
        try:
            known = self._first(registry, name, lambda at: at.platforms(body, wanted))
        except _UselessError as error:
            what = f"{reference.name}:{reference.tag}"
            raise ManifestError(f"cannot run {what}: {error}") from error
        except (RequestError, TrustError, TemporaryError) as error:
            raise explained(reference, error) from error
        return Image(
            reference=f"{registry}/{accesses.repository(registry, name)}",
            digest=indexes.digest(body),
            platforms=known,
            tag=reference.tag,
        )

    def layers(self, name: str, digest: str) -> dict[str, int]:
        """Return digest and compressed size of each layer of one manifest."""
        registry, _, repository = name.partition("/")
        body = self._first(registry, repository, lambda found: found.manifest(digest))
        listing = indexes.read(body, ManifestText)
        return {each.digest: max(0, each.size) for each in listing.layers}

    def exposed(self, name: str, image_id: str) -> tuple[str, ...]:
        """Return the ports that an image names: ``5432/tcp``."""
        registry, _, repository = name.partition("/")
        body = self._first(registry, repository, lambda found: found.blob(image_id))
        config = indexes.read(body, ConfigText).config
        return tuple(sorted((config.exposed_ports if config else None) or ()))

    def volumes(self, name: str, image_id: str) -> tuple[str, ...]:
        """Return the `VOLUME` paths that an image declares."""
        registry, _, repository = name.partition("/")
        body = self._first(registry, repository, lambda found: found.blob(image_id))
        return indexes.volume_paths(body)

    def lacks_disk(self, name: str, digest: str) -> bool:
        """Return whether the layers of one manifest are known to hold no disk."""
        registry, _, repository = name.partition("/")
        return self._first(registry, repository, lambda found: found.lacks_disk(digest))

    def _first(
        self, registry: str, name: str, ask: Callable[["_Image"], Found]
    ) -> Found:
        """Return what a mirror says, or the registry where that one does not know."""
        access = self._entrance(registry, name)
        *before, itself = mirrors.places(registry, name, access)
        for place in before:
            try:
                if place.registry not in self._silent:
                    return ask(self._at(place))
            except (_UselessError, ManifestError, WireError):
                continue
            except EdgeError as error:
                self._pass_over(place, registry, error)
        return ask(self._at(itself))

    def _pass_over(self, mirror: PullSource, registry: str, error: EdgeError) -> None:
        """Go on without a mirror; say so unless it only lacks the image."""
        if isinstance(error, RequestError) and error.reason == "not-found":
            return
        self._silent.add(mirror.registry)
        said = f"cannot use the mirror of {registry}: {error}"
        terminal.tell(f"edgectl: {said}; going on without")

    def _at(self, place: PullSource) -> "_Image":
        key = (place.registry, place.access)
        if key not in self._clients:
            self._clients[key] = Client(*key)
        return _Image(self._clients[key], place.repository, self._remembered)


class _UselessError(EdgeError):
    """An image that cannot be run, as the end of a sentence."""


class _Image:
    """One repository, and what is asked about an image in it."""

    def __init__(self, client: Client, repository: str, remembered: Remembered) -> None:
        self.repository = repository
        self._client = client
        self._remembered = remembered

    def top(self, reference: Reference) -> bytes:
        """Return what a name stands for: by its digest, or by what the tag says now."""
        if reference.digest:
            return self.manifest(reference.digest)
        try:
            digest = self._client.digest(self.repository, reference.tag)
        except Unreachable:
            raise
        except (RequestError, TemporaryError):
            digest = ""  # without words: the same question with an answer has them
        if DIGEST.fullmatch(digest):
            return self.manifest(digest)
        body = self._client.manifest(self.repository, reference.tag).body
        self._remembered.keep(indexes.digest(body), body)
        return body

    def manifest(self, digest: str) -> bytes:
        """Return the manifest with a digest, from here if it was asked for before."""
        return self._checked(
            digest, lambda: self._client.manifest(self.repository, digest).body
        )

    def platforms(
        self, body: bytes, wanted: Collection[str]
    ) -> tuple[PlatformImage, ...]:
        """Return the image for each architecture, with its ID where that is wanted."""
        listing = indexes.read(body, ManifestText)
        if listing.manifests is None:
            return (self._single(body, listing),)
        entries = self._entries(listing)
        found = indexes.named(entries)
        needed = indexes.chosen(found, wanted)
        if needed or indexes.chosen(found, USUAL):
            return tuple(
                self._platform(name, each)
                if name in needed
                else platforms.unread(name, each.digest)
                for name, each in found.items()
            )
        # An entry that does not say what it is for serves all others.
        bare = next((each for each in entries if each.platform is None), None)
        if bare is None:
            raise _UselessError(_missing(entries, {*wanted, *USUAL}))
        return (self._bare(bare),)

    def _entries(self, listing: ManifestText, depth: int = 0) -> list[Entry]:
        """Return the images of an index and of those inside of it."""
        if listing.manifests is not None and listing.config is not None:
            # CVE-2021-41190: readers would disagree about what it is.
            raise _UselessError("it is an index and an image at once")
        found: list[Entry] = []
        for entry in (listing.manifests or ())[:ENTRIES_MAX]:
            if entry.media_type not in INDEX_TYPES:
                found.append(entry)
            elif depth < NESTED_MAX:
                inner = indexes.read(self.manifest(entry.digest), ManifestText)
                found += self._entries(inner, depth + 1)
        return found[:ENTRIES_MAX]

    def _platform(self, name: str, entry: Entry) -> PlatformImage:
        config = indexes.read(self.manifest(entry.digest), ManifestText).config
        if config is None or not DIGEST.fullmatch(config.digest):
            what = f"{self._client.name}/{self.repository}@{entry.digest}"
            raise WireError(f"cannot read {what}: it has no config")
        return PlatformImage(
            architecture=name, manifest=entry.digest, image_id=config.digest
        )

    def _bare(self, entry: Entry) -> PlatformImage:
        body = self.manifest(entry.digest)
        return self._single(body, indexes.read(body, ManifestText))

    def _single(self, body: bytes, listing: ManifestText) -> PlatformImage:
        """Return an image that is not in an index; its config says what it is for."""
        config = listing.config
        if config is None or not DIGEST.fullmatch(config.digest):
            raise WireError(f"cannot read image {self.repository}: it has no config")
        platform = indexes.read(self.blob(config.digest), Platform)
        return PlatformImage(
            architecture=platform.name or "unknown",
            manifest=indexes.digest(body),
            image_id=config.digest,
        )

    def blob(self, digest: str) -> bytes:
        """Return a small blob with a digest, as `manifest` does."""
        return self._checked(
            digest, lambda: self._client.small_blob(self.repository, digest)
        )

    def lacks_disk(self, digest: str) -> bool:
        """Return whether no layer has a disk; each is read only as far as that."""
        for layer in reversed(indexes.read(self.manifest(digest), ManifestText).layers):
            with self._client.blob(self.repository, layer.digest) as blob:
                if may_be_in(blob.read):
                    return False
        return True

    def _checked(self, digest: str, ask: Callable[[], bytes]) -> bytes:
        kept = self._remembered.get(digest)
        if kept is not None:
            return kept
        body = ask()
        if indexes.digest(body) != digest:
            what = f"{self._client.name}/{self.repository}@{digest}"
            problem = f"cannot use {what}: what came has digest {indexes.digest(body)}"
            raise ManifestError(f"{problem}; ask the registry's owner")
        self._remembered.keep(digest, body)
        return body


def explained(reference: Reference, error: EdgeError) -> EdgeError:
    """Return what a failure means for who wrote the image's name."""
    registry = reference.registry
    image = f"{registry}/{reference.repository}"
    login = f"edgectl registry login {registry}"
    match error:
        case RequestError(reason="not-found"):
            tag = f"@{reference.digest}" if reference.digest else f":{reference.tag}"
            what = f"cannot find {reference.name}{tag}"
            return ManifestError(f"{what}: the registry has no such image")
        case RequestError(reason="login-needed" | "login-refused"):
            problem = f"cannot read {reference.name}: it may not exist, or {error}"
            return NoEntry(image, problem)
        case TrustError() | RequestError(reason="wants-tls"):
            advice = f"if it has a CA of its own, run `{login} --ca FILE`"
            return NoEntry(image, f"{error}; {advice}")
        case NoTls():
            advice = f"if it may do without, run `{login} --plain-http`"
            return NoEntry(image, f"{error}; {advice}")
        case Unreachable():
            problem = f"cannot ask registry {registry}: {error}; is it up?"
            return TemporaryError(problem)
    return error


def _missing(entries: Iterable[Entry], wanted: Collection[str]) -> str:
    """Return why an index is of no use to a fleet."""
    names = {e.platform.name for e in entries if e.platform} - {""}
    if not names:
        return "it is for no architecture of Linux"
    return f"it is for {', '.join(sorted(names))}, not for {', '.join(sorted(wanted))}"


class _Limited(io.BytesIO):
    """The beginning of a layer, as a file."""

    def __init__(self, read: Callable[[int], bytes], left: int) -> None:
        self._read, self._left = read, left

    def read(self, size: int | None = -1, /) -> bytes:
        if self._left <= 0:
            raise EOFError
        part = self._read(size or 0)
        self._left -= len(part)
        return part


def may_be_in(read: Callable[[int], bytes], at_most: int = READ_MAX) -> bool:
    """Return False for a layer that was read to its end, and has no file in /disk."""
    try:
        with tarfile.open(fileobj=_Limited(read, at_most), mode="r|*") as layer:
            return any(DISK.fullmatch(e.name) and not e.isdir() for e in layer)
    except (tarfile.TarError, EOFError):  # too long, or packed with zstd
        return True
