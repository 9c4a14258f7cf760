"""One image as Podman reads it, from a registry whose line may break at any byte.

Podman begins a layer anew whenever it breaks off, so a long layer would never come over
a line that breaks. Here reading goes on where it stopped, and Podman does not notice.
"""

import hashlib
import os
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from msgspec import Struct

from edge.errors import (
    EdgeError,
    RuntimeFailure,
    TemporaryError,
    Unreachable,
    WireError,
)
from edge.registry import mirrors
from edge.registry.client import Client
from edge.registry.mirrors import PullSource
from node.images import podman_store
from node.images.relay import manifest
from node.images.relay.manifest import FOOTER, Layer
from node.images.relay.messages import Fetch
from node.images.relay.partial import PIECE, Partial

CHUNK = 64 * 1024
WORTH_A_WORD = 15.0
"""Seconds of a pause that people are told of: shorter ones are nothing unusual."""
WORTH_KEEPING = 15.0
"""Seconds after which what comes of a layer is kept on disk: flash wears out."""
MIB = 1024 * 1024  # `edge.model` has it, and costs this small process a tenth more
SAY_EVERY = 15.0
"""Seconds; most pulls are over by then."""
STEP = 0.1
"""Part of all bytes that has to have come since the last word."""
SILENCE_MAX = 900.0
"""Seconds: a router or a small registry that restarts is back by then."""
MIRROR_SILENCE_MAX = 60.0
"""Seconds of a mirror: another place has the same bytes."""
PAUSE_MAX = 30.0
ENOUGH = 64 * 1024
"""Bytes after which a broken line is taken up again at once: less, and a registry that
breaks off at every word would be asked without end."""


class Patience(Struct):
    """The silence of one line; ``now`` is of a clock that never jumps."""

    heard_at: float
    silence_max: float = SILENCE_MAX
    _tries: int = 0
    _heard: int = 0

    def hear(self, size: int, now: float) -> None:
        """Note that bytes came."""
        self.heard_at = now
        self._heard += size
        if self._heard >= ENOUGH:
            self._tries = 0

    def pause(self, now: float, asked: float = 0.0) -> float | None:
        """Return the seconds until the next try, None when it is time to give up.

        ``asked`` are those that the registry wants at least.
        """
        pause = max(asked, min(PAUSE_MAX, 2.0**self._tries - 1))
        self._tries, self._heard = min(self._tries + 1, 10), 0
        return pause if now + pause - self.heard_at <= self.silence_max else None


class Progress(Struct):
    """How much of an image came; ``now`` is of a clock that never jumps."""

    total: int
    said_at: float
    _came: int = 0
    _said: int = 0

    def hurry(self) -> None:
        """Say the next word at once: the last one was that nothing comes."""
        self._said = -self.total
        self.said_at -= SAY_EVERY

    def add(self, size: int, now: float) -> str:
        """Count what came; return "12 of 50 MiB" when it is time for a word, or ""."""
        self._came += size
        is_time = now >= self.said_at + SAY_EVERY
        if not is_time or self._came < self._said + STEP * self.total:
            return ""
        self._said, self.said_at = self._came, now
        return f"{self._came / MIB:.0f} of {self.total / MIB:.0f} MiB"


class Source:
    """One image at one registry or its mirror; several threads may read its blobs."""

    def __init__(
        self,
        order: Fetch,
        connect: Callable[[PullSource], Client],
        clock: Callable[[], float],
        sleep: Callable[[float], None],
        tell: Callable[[str], None],
    ) -> None:
        """Ask nobody yet; ``clock`` never jumps, ``tell`` is for people who wait."""
        self.order = order
        self.body = b""
        """Its manifest."""
        self.media_type = ""
        self.image_id = ""
        self.progress = Progress(0, clock())
        self._clock, self._sleep, self._tell = clock, sleep, tell
        places = mirrors.places(order.registry, order.repository, order.access)
        self._ways = tuple((connect(each), each.repository) for each in places)
        self._first = 0
        """The first of them that has the image."""
        self._blobs: Mapping[str, Layer] = {}
        self._unpacked: dict[str, int] = {}
        self._needed = 0
        self._partial = Partial(Path(order.partial) if order.partial else None)

    def open(self) -> int:
        """Read the manifest; return the bytes of disk that the image will take."""
        said = self._find()
        self.image_id = said.config.digest
        self._blobs = {each.digest: each for each in (*said.layers, said.config)}
        here = podman_store.digests(Path(self.order.store))
        missing = {each.digest: each for each in said.layers if each.digest not in here}
        if manifest.needed_at_most(missing.values()) > self._free():
            for each in missing.values():
                self._unpacked[each.digest] = self._footer(each)
        self.progress.total = sum(each.size for each in missing.values())
        self._needed = manifest.needed(missing.values(), self._unpacked)
        if not self._has_room_to_spare():
            self._partial.drop()
        return self._needed

    def close(self) -> None:
        """Close the connections that rest; who reads goes on."""
        for client, _ in self._ways:
            client.close()

    def _find(self) -> manifest.Manifest:
        """Return the manifest from the first place that has the one that was signed."""
        wanted = self.order.manifest
        while True:
            client, repository = self._ways[self._first]
            try:
                found = client.manifest(repository, wanted)
                said = manifest.read(found.body, wanted)
            except EdgeError:
                if self._first + 1 == len(self._ways):
                    raise
                self._first += 1
            else:
                self.body, self.media_type = found.body, found.media_type
                return said

    def size(self, digest: str) -> int | None:
        """Return the size of a blob, None if it is not of this image."""
        blob = self._blobs.get(digest)
        return blob.size if blob else None

    def read(self, digest: str, at: int) -> Iterator[bytes]:
        """Yield a blob from an offset to its end, however often the line breaks.

        Raises what the registry's refusal is, `Unreachable` after a long silence, and
        `RuntimeFailure` before the disk is full.
        """
        blob = self._blobs[digest]
        parts = self._parts(blob, at)
        if at or not self._partial.has(digest):
            yield from parts
            return
        whole = hashlib.sha256()  # what was kept here is checked before Podman has it
        for part in parts:
            whole.update(part)
            at += len(part)
            if at >= blob.size and f"sha256:{whole.hexdigest()}" != digest:
                self._partial.drop(digest)
                problem = f"cannot use layer {digest}: other bytes came than were named"
                raise TemporaryError(f"{problem}; it is fetched anew")
            yield part

    def _parts(self, blob: Layer, at: int) -> Iterator[bytes]:
        """Yield a blob from the disk as far as it is there, else from a registry."""
        way, patience = self._first, self._patience(self._first)
        is_old = self._partial.has(blob.digest)
        keep_at = self._clock() + (0.0 if is_old else WORTH_KEEPING)
        while at < blob.size:
            if kept := self._partial.read(blob.digest, at):
                at += len(kept)
                yield kept
                continue
            try:
                for part in self._fetched(way, blob, at):
                    if self._clock() >= keep_at and self._has_room_to_spare():
                        self._partial.add(blob.digest, at, part)
                    at += len(part)
                    yield part  # whoever takes it may be slower than the line
                    patience.hear(len(part), self._clock())
                    if self._partial.covers(blob.digest, at):
                        break
            except RuntimeFailure:
                raise
            except EdgeError as error:
                if self._wait(patience, error):
                    continue
                way += 1  # a mirror is not the only one that has it
                if way == len(self._ways):
                    raise
                patience = self._patience(way)

    def _patience(self, way: int) -> Patience:
        """Return how long one place may be silent: a mirror need not come back."""
        is_last = way + 1 == len(self._ways)
        return Patience(self._clock(), SILENCE_MAX if is_last else MIRROR_SILENCE_MAX)

    def _wait(self, patience: Patience, error: EdgeError) -> bool:
        """Wait before the next try; return whether there is one."""
        if not isinstance(error, TemporaryError):
            return False
        asked = 0.0 if isinstance(error, Unreachable) else error.retry_after
        pause = patience.pause(self._clock(), asked)
        if pause is None:
            return False
        if pause >= WORTH_A_WORD:
            self._tell(f"waiting for the registry: {error}")
            self.progress.hurry()
        self._sleep(pause)
        return True

    def _fetched(self, way: int, blob: Layer, at: int) -> Iterator[bytes]:
        """Yield what comes over one connection."""
        client, repository = self._ways[way]
        with client.blob(repository, blob.digest, at) as answer:
            while at < blob.size:
                self._check_room(blob, at)
                part = answer.read(min(CHUNK, blob.size - at))
                if not part:
                    problem = f"cannot read a layer: it ends after {at} bytes"
                    raise Unreachable(problem)
                at += len(part)
                yield part

    def _check_room(self, blob: Layer, at: int) -> None:
        """Raise before what is still to come, and to be unpacked, takes the last room.

        Others write to this disk as well.
        """
        free, reserve = self._free(), self.order.reserve
        rest = blob.size - at + self._unpacked.get(blob.digest, 0)
        if free < reserve + rest:
            self._partial.drop()
            free = self._free()
        if free < reserve + rest:
            problem = f"cannot fetch the rest: it takes {rest // MIB} MiB of disk, "
            problem += (
                f"{free // MIB:.0f} MiB are free and {reserve // MIB} MiB stay free"
            )
            raise RuntimeFailure(problem)

    def _has_room_to_spare(self) -> bool:
        """Return whether a piece fits beside all that the image takes."""
        return self._free() >= self.order.reserve + self._needed + PIECE

    def _free(self) -> float:
        if not self.order.store:
            return float("inf")
        disk = os.statvfs(self.order.store)
        return disk.f_bavail * disk.f_frsize

    def _footer(self, layer: Layer) -> int:
        """Return what a layer takes unpacked, by the registry's last four bytes."""
        client, repository = self._ways[self._first]
        tail, at = b"", max(0, layer.size - FOOTER)
        try:
            with client.blob(repository, layer.digest, at) as answer:
                while part := answer.read(FOOTER - len(tail)):
                    tail += part
        except (TemporaryError, WireError):
            tail = b""
        return manifest.footer(tail, layer.size)
