"""Says which jobs hand on too much, while they write: the disk must not fill.

Ordinary file systems have no limit for a folder, so it is counted. Nothing wakes up
while no job runs.
"""

import asyncio
import time
from collections.abc import Callable, Iterable

from msgspec import Struct, field

from node.containers.config import run_files
from node.containers.config.run_mounts import HANDED_MAX

COUNT_EVERY = 0.2
"""Seconds; an SD card takes 10 MB in them."""
REST = 20.0
"""Times as long as a count took until the next one: thousands of files take time."""


class Outputs(Struct, kw_only=True):
    """The folders that jobs write to now."""

    sizes: dict[str, int] = field(default_factory=dict)
    """Folder → its bytes at the last count."""
    _has_any: asyncio.Event = field(default_factory=asyncio.Event)

    def watch(self, folders: Iterable[str]) -> None:
        """Count exactly these from now on."""
        self.sizes = {each: self.sizes.get(each, 0) for each in folders}
        if self.sizes:
            self._has_any.set()
        else:
            self._has_any.clear()

    def discard(self, folder: str, size: int) -> None:
        """Remove what was too much; its size is known for as long as it is watched."""
        self.sizes[folder] = size
        run_files.remove(folder)

    async def run(self, on_excess: Callable[[], None]) -> None:
        """Count until cancelled."""
        took = 0.0
        while await self._has_any.wait():
            await asyncio.sleep(max(COUNT_EVERY, REST * took))
            began = time.thread_time()
            if self.count():
                on_excess()
            took = time.thread_time() - began

    def count(self) -> bool:
        """Return whether one more folder has too much in it."""
        within = [each for each, size in self.sizes.items() if size <= HANDED_MAX]
        self.sizes |= {each: run_files.size(each) for each in within}
        return any(self.sizes[each] > HANDED_MAX for each in within)
