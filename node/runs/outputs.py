"""Enforces the size limit on job outputs, and syncs finished outputs to disk.

Ordinary file systems have no folder quota, so sizes are polled while a job runs. Syncing happens in
a thread, because writing 64 MiB to an SD card would block the daemon long enough to lose a lease.
"""

import asyncio
import time
from collections.abc import Callable, Iterable

from msgspec import Struct, field

from edge.errors import StoreError
from node.containers.config import run_files
from node.containers.config.run_mounts import MAX_JOB_OUTPUT_BYTES

SIZE_POLL_INTERVAL = 0.2
"""Seconds between size checks of job output folders; an SD card writes up to 10 MB meanwhile."""
SIZE_POLL_BACKOFF_FACTOR = 20.0
"""After a size check, pause for this multiple of its duration, to limit the CPU load."""


class JobOutputs(Struct, kw_only=True):
    """The output folders of the running jobs."""

    sizes: dict[str, int] = field(default_factory=dict)
    """Folder → its size in bytes at the last measurement."""
    saved: dict[str, str] = field(default_factory=dict)
    """Folder → why syncing it failed, or "" if it is safely on disk."""
    _unsaved: set[str] = field(default_factory=set)
    _has_any: asyncio.Event = field(default_factory=asyncio.Event)
    _has_unsaved: asyncio.Event = field(default_factory=asyncio.Event)

    def set_monitored_folders(self, folders: Iterable[str]) -> None:
        """Set the job output folders whose size is monitored, replacing the previous ones."""
        self.sizes = {each: self.sizes.get(each, 0) for each in folders}
        self.saved = {e: why for e, why in self.saved.items() if e in self.sizes}
        self._unsaved &= self.sizes.keys()
        if self.sizes:
            self._has_any.set()
        else:
            self._has_any.clear()

    def discard(self, folder: str, size: int) -> None:
        """Delete an oversized output folder, but keep reporting its size while it is monitored."""
        self.sizes[folder] = size
        run_files.remove_job_folder(folder)

    def queue_flush_to_disk(self, folder: str) -> None:
        """Queue a folder for syncing; it appears in `saved` when that is done."""
        self._unsaved.add(folder)
        self._has_unsaved.set()

    async def save(self) -> None:
        """Flush all queued job output folders to disk."""
        self._has_unsaved.clear()
        for folder in sorted(self._unsaved):
            problem = ""
            try:
                await asyncio.to_thread(run_files.fsync_job_output, folder)
            except StoreError as error:
                problem = str(error)
            if folder in self._unsaved:
                self._unsaved.remove(folder)
                self.saved[folder] = problem

    async def run(self, on_change: Callable[[], None]) -> None:
        """Keep measuring job output folders and flushing finished ones to disk, until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._keep_counting(on_change))
            while await self._has_unsaved.wait():
                await self.save()
                on_change()

    async def _keep_counting(self, on_excess: Callable[[], None]) -> None:
        took = 0.0
        while await self._has_any.wait():
            await asyncio.sleep(max(SIZE_POLL_INTERVAL, SIZE_POLL_BACKOFF_FACTOR * took))
            began = time.thread_time()
            if self.measure():
                on_excess()
            took = time.thread_time() - began

    def measure(self) -> bool:
        """Measure the job output folders; return whether one has newly exceeded the size limit."""
        within = [each for each, size in self.sizes.items() if size <= MAX_JOB_OUTPUT_BYTES]
        self.sizes |= {each: run_files.folder_size(each) for each in within}
        return any(self.sizes[each] > MAX_JOB_OUTPUT_BYTES for each in within)
