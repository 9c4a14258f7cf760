"""Has an image fetched anew that the disk damaged.

Only what failed a few times in a row is looked at, once a day, and only what is
provably damaged goes (`node.images.damage`): a program that merely fails keeps its
image. Before anything is removed its registry has to answer, and the day is on disk: a
card that damages whatever is written costs one pull a day.
"""

import asyncio
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
from msgspec import Struct, field

from edge.errors import EdgeError, StoreError
from node.containers.actions import Pull, Remove, Stop
from node.containers.runtime import Runtime
from node.device import checksum
from node.images.collection import Stock
from node.images.damage import Damage
from node.images.fetching import Fetching

COMMAND = (sys.executable, "-Pm", "node.images.damage")
FILE = "mended.json"
FILE_MAX = 64 * 1024  # bytes; each image has a hundred
FAILURES = 3
"""In a row, before an image is looked at: most programs that fail are well."""
DAY = 86400.0
ASK_AGAIN = 600.0
"""Seconds until the next look where a registry did not answer."""
SHA256 = "sha256:"
SIGNS = (
    "exec format error",
    "exit code 132",  # SIGILL
    "exit code 135",  # SIGBUS
    "exit code 139",  # SIGSEGV
    "file too short",
    "input/output error",
    "invalid elf header",
    "no such file",
    "null bytes",
)
"""What programs say, or end with, whose files are short, empty or wrong."""


def is_suspicious(words: str) -> bool:
    """Return whether a program may have failed because of its files.

    A new version that fails has to make room for the old one at once, unless it looks
    like this: reading all of its image takes seconds.
    """
    said = words.lower()
    return any(each in said for each in SIGNS)


class Mending(Struct, kw_only=True):
    """The images of one device, as far as they may be damaged."""

    runtime: Runtime
    fetching: Fetching
    stock: Stock
    folder: Path
    tell: Callable[[str, str, str], None]
    """Writes an event down: its kind, what it is about, and what happened."""
    clock: Callable[[], float]
    """Returns the time of day, which never goes back."""
    command: Sequence[str] = COMMAND
    _next_look: dict[str, float] = field(default_factory=dict)
    _turn: asyncio.Lock = field(default_factory=asyncio.Lock)

    def is_due(self, image: str, failures: int, now: float) -> bool:
        """Return whether an image should be looked at, by what failed in a row.

        ``now`` is of a clock that never jumps.
        """
        return failures >= FAILURES and now >= self._next_look.get(image, now)

    async def mend(self, pull: Pull, now: float) -> bool:
        """Look at an image; return whether it was damaged and is gone.

        One after the other: two that share a damaged part go together.
        """
        async with self._turn:
            return await self._mend(pull, now)

    async def _mend(self, pull: Pull, now: float) -> bool:
        image = pull.platform.image_id
        self._next_look[image] = now + DAY
        try:
            damage = await self._look(image)
            if not damage.file:
                return False
            self.tell("damaged", image, f"{damage.file} is not what was fetched")
            self._check_ours(damage)
            await self._ask(pull, now)
            self._note_day(image)
            await self._remove(damage)
        except (EdgeError, OSError) as error:
            self.tell("failed", image, str(error))
            return False
        self.tell("image", image, "removed, as it is damaged; it is fetched anew")
        return True

    async def _look(self, image: str) -> Damage:
        store = str(await self.runtime.store())
        process = await asyncio.create_subprocess_exec(
            *self.command,
            store,
            image.removeprefix(SHA256),
            stdout=asyncio.subprocess.PIPE,
        )
        said, _ = await process.communicate()
        return msgspec.json.decode(said, type=Damage) if said else Damage()

    def _check_ours(self, damage: Damage) -> None:
        """Raise where somebody else brought an image that shares what is damaged."""
        theirs = [e for e in damage.images if SHA256 + e not in self.stock.images]
        if theirs:
            command = f"`podman rmi --force {theirs[0][:12]}`"
            problem = "cannot fetch it anew: somebody else brought an image that shares"
            raise StoreError(f"{problem} the damaged part; run {command}")

    def _note_day(self, image: str) -> None:
        """Note the day; raise if it was noted less than a day ago."""
        path, now = self.folder / FILE, self.clock()
        try:
            content = checksum.read(path, at_most=FILE_MAX) or b"{}"
            known = msgspec.json.decode(content, type=dict[str, float])
        except (StoreError, msgspec.MsgspecError):
            known = {}
        recent = {each: at for each, at in known.items() if now < at + DAY}
        if image in recent:
            problem = "cannot fetch it anew: that was done less than a day ago"
            raise StoreError(f"{problem}; replace the disk of this device")
        checksum.write(path, msgspec.json.encode({**recent, image: now}))

    async def _ask(self, pull: Pull, now: float) -> None:
        """Raise where the registry would not give it again now."""
        try:
            await self.fetching.ask(pull)
        except EdgeError:
            self._next_look[pull.platform.image_id] = now + ASK_AGAIN
            raise

    async def _remove(self, damage: Damage) -> None:
        """Remove what shares the damaged part, with the containers made of it."""
        images = {SHA256 + each for each in damage.images}
        why = "its image is damaged"
        for each in (await self.runtime.observe(())).containers:
            if images.isdisjoint((each.image_id, each.disk_id)):
                continue
            if each.is_running:
                stop = Stop(slot=each.slot, container=each.id, reason=why)
                await self.runtime.perform(stop)
            remove = Remove(slot=each.slot, container=each.id, reason=why)
            await self.runtime.perform(remove)
        for image in sorted(images):
            await self.runtime.discard(image, self.stock.images.get(image, ()))
