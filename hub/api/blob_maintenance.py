"""The leader's background work on its blob store, and what it knows of the followers' copies."""

import asyncio
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from http import HTTPStatus

from edge.api.blobs import UPGRADE_USER, BlobQuery, FollowerReport, ImageStore
from edge.errors import RequestError
from edge.util.async_events import wait_for_event
from hub.blobs import downloads, inventory, retention
from hub.blobs.collector import COLLECTION_INTERVAL, GarbageCollector
from hub.blobs.jobs import VerifyFile
from hub.blobs.scrub import ScrubSchedule
from hub.blobs.supervisor import BlobWorker
from hub.intake.work_queue import ChangeNotifier
from hub.intake.writer import StateWriter

FOLLOWER_WAIT = 20.0
"""Seconds that a follower's report waits for a new image."""


class StoreMaintenance:
    """Collects garbage, finds damaged files, and keeps `StateWriter.image_store` current."""

    def __init__(self, writer: StateWriter, worker: BlobWorker) -> None:
        """Set up without starting anything."""
        self._writer = writer
        self._worker = worker
        self._store = writer.blobs
        self._reports: dict[str, FollowerReport] = {}
        self.collector = GarbageCollector(self._store)
        self.scrubs = ScrubSchedule(self._store)
        self.uploads = ChangeNotifier()
        self.is_due = asyncio.Event()
        self._is_stopped = False

    @property
    def followers(self) -> list[FollowerReport]:
        """Return the latest reports of the connected followers."""
        addresses = (each.address for each in self._writer.hubs if each.role == "follower")
        return [self._reports[each] for each in addresses if each in self._reports]

    async def answer_follower(self, report: FollowerReport) -> dict[str, frozenset[str]]:
        """Record a follower's images, and return this hub's when the follower lacks any."""
        if self._is_stopped:
            raise RequestError(HTTPStatus.SERVICE_UNAVAILABLE, "busy", "it is shutting down")
        self._reports[report.address] = report
        uploaded = self.uploads.next_change_event()
        images = await asyncio.to_thread(inventory.complete_images, self._store)
        is_copied = all(e <= report.images.get(key, frozenset()) for key, e in images.items())
        if is_copied and not report.failing:
            await wait_for_event(uploaded, FOLLOWER_WAIT)
            images = await asyncio.to_thread(inventory.complete_images, self._store)
        return images

    async def describe(self, scope: str = "") -> ImageStore:
        """Return the images that a scope may see, and how full the store is."""
        state = self._writer.state
        copies = [each.images for each in self.followers]
        references = retention.needed_references(state, self.collector.references)
        current = {name: each.version for name, each in state.ledger.deployments.items()}
        if (upgrade := state.ledger.upgrade) and upgrade.action != "abort":
            current[UPGRADE_USER] = upgrade.target
        return await asyncio.to_thread(
            inventory.describe_store, self._store, references, current, copies, scope
        )

    async def verify(self, digests: Iterable[str]) -> None:
        """Verify layers and image indexes, and delete the damaged ones."""
        for digest in dict.fromkeys(digests):
            if not (await self._worker.run(VerifyFile(digest=digest))).stored:
                text = f"deleted {digest} from the image store: it was damaged on the hub's disk"
                self._writer.emit_event("damaged", "hub", text)
                self.is_due.set()

    def list_files(self, query: BlobQuery, scope: str) -> list[str]:
        """Return the digests of a scope's layers and indexes that a query covers; this blocks."""
        images = [each for each in query.images if self._store.find_image(each, scope)]
        layers = (e for each in images for e in downloads.layer_digests(self._store, each))
        return [*images, *layers, *(e for e in query.blobs if self._store.find_blob(e, scope))]

    async def run(self, log: Callable[[str], None]) -> None:
        """Run until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._collect_periodically(log))
                group.create_task(self._scrub_periodically(log))
        finally:
            self._is_stopped = True
            self.uploads.notify()  # ends the followers' long polls

    async def _collect_periodically(self, log: Callable[[str], None]) -> None:
        while True:
            self.is_due.clear()
            await self.collector.collect(self._writer.state, log)
            with suppress(OSError):
                self._writer.image_store = await self.describe()
            await wait_for_event(self.is_due, COLLECTION_INTERVAL)

    async def _scrub_periodically(self, log: Callable[[str], None]) -> None:
        while True:
            await asyncio.sleep(COLLECTION_INTERVAL)
            try:
                await self.verify(await asyncio.to_thread(self.scrubs.take_due, time.monotonic()))
            except (RequestError, OSError) as error:
                log(f"cannot verify the stored images: {error}")
