"""Says which jobs hand on too much, while they write: the disk must not fill.

Ordinary file systems have no limit for a folder, so it is counted. Nothing wakes up
while no job runs. What others will read is saved beside the loop: 64 MiB take an SD
card longer than a lease lasts.
"""

import asyncio
import time
from collections.abc import Callable, Iterable

from msgspec import Struct, field

from edge.errors import StoreError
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
    saved: dict[str, str] = field(default_factory=dict)
    """Folder → why it could not be saved, "" where it outlives a power cut."""
    _unsaved: set[str] = field(default_factory=set)
    _has_any: asyncio.Event = field(default_factory=asyncio.Event)
    _has_unsaved: asyncio.Event = field(default_factory=asyncio.Event)

    def watch(self, folders: Iterable[str]) -> None:
        """Count exactly these from now on."""
        self.sizes = {each: self.sizes.get(each, 0) for each in folders}
        self.saved = {e: why for e, why in self.saved.items() if e in self.sizes}
        self._unsaved &= self.sizes.keys()
        if self.sizes:
            self._has_any.set()
        else:
            self._has_any.clear()

    def discard(self, folder: str, size: int) -> None:
        """Remove what was too much; its size is known for as long as it is watched."""
        self.sizes[folder] = size
        run_files.remove(folder)

    def save_soon(self, folder: str) -> None:
        """Have what a job left written to the disk; `saved` tells when it is."""
        self._unsaved.add(folder)
        self._has_unsaved.set()

    async def save(self) -> None:
        """Save what waits for that now."""
        self._has_unsaved.clear()
        for folder in sorted(self._unsaved):
            problem = ""
            try:
                await asyncio.to_thread(run_files.save, folder)
            except StoreError as error:
                problem = str(error)
            if folder in self._unsaved:
                self._unsaved.remove(folder)
                self.saved[folder] = problem

    async def run(self, on_change: Callable[[], None]) -> None:
        """Count and save until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_counting(on_change))
            while await self._has_unsaved.wait():
                await self.save()
                on_change()

    async def _keep_counting(self, on_excess: Callable[[], None]) -> None:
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
