"""Deletes the files of the blob store that have been unused for a day."""

import asyncio
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.blobs.image_index import is_digest
from edge.errors import StoreError
from edge.util import decoding, files
from hub.blobs import retention
from hub.blobs.retention import FileAge, ImageReference
from hub.blobs.store import USAGE_FILE, BlobStore
from hub.store.state import HubState

COLLECTION_INTERVAL = 60.0
SAVE_INTERVAL = 3600.0
"""Seconds between writes that change only ages. A restart forgets at most this much of an age."""


class _Usage(msgspec.Struct, frozen=True):
    references: frozenset[ImageReference] = frozenset()
    ages: dict[str, FileAge] = {}


class GarbageCollector:
    """Tracks what a store must keep. The record is in the store, so it outlives the database."""

    def __init__(self, store: BlobStore) -> None:
        """Load the record. Without one, every unused file gets another day."""
        self._store = store
        self._path = Path(store.folder, USAGE_FILE)
        self._saved = _Usage()
        with suppress(OSError, *decoding.DECODE_ERRORS):
            self._saved = msgspec.json.decode(self._path.read_bytes(), type=_Usage)
        self.references = self._saved.references
        self._ages = self._saved.ages
        self.collected_at = self._saved_at = time.monotonic()

    async def collect(self, state: HubState, log: Callable[[str], None]) -> None:
        """Update the references, and delete expired files."""
        self.references = retention.needed_references(state, self.references)
        before = self.collected_at
        self.collected_at = time.monotonic()
        if state.can_sign:
            try:
                await asyncio.to_thread(self.sweep, self.collected_at - before)
            except OSError as error:
                log(f"cannot delete unused images: {error}")

    def sweep(self, elapsed: float) -> None:
        """Add ``elapsed`` seconds to the age of each unused file, and delete the expired ones."""
        store = self._store
        folder = Path(store.folder)
        if not folder.exists():
            return
        with store.lock():
            images = {each.image_id for each in self.references}
            self._ages = retention.age_files(self._ages, self._unused_files(images), elapsed)
            expired = {k for k, e in self._ages.items() if e.seconds >= retention.UNUSED_LIFETIME}
            for name in sorted(expired):  # images come before their layers
                path = folder / name
                path.unlink(missing_ok=True)
                if name.startswith("images/"):
                    path.with_suffix(".index").unlink(missing_ok=True)
                elif name.startswith("layers/") and is_digest(digest := f"sha256:{path.stem}"):
                    store.remove_blob(digest)
        usage = _Usage(self.references, self._ages)
        is_due = self.collected_at - self._saved_at >= SAVE_INTERVAL
        if usage.references != self._saved.references or (is_due and usage != self._saved):
            with suppress(StoreError):  # a full disk has its own alert; the next sweep retries
                files.write(self._path, msgspec.json.encode(usage))
                self._saved = usage
                self._saved_at = self.collected_at

    def _unused_files(self, images: Collection[str]) -> dict[str, int]:
        """Return the modification times of unused records, uploads and leftovers of crashes."""
        store = self._store
        folder = Path(store.folder)
        records = filter(None, map(store.read_image_record, images))
        used = {*images, *(layer.digest for each in records for layer in each.layers)}
        unused = {}
        for path in (*folder.glob("images/*"), *folder.glob("layers/*"), *folder.glob("uploads/*")):
            has_record = path.suffix != ".json" and path.with_suffix(".json").exists()
            if not has_record and f"sha256:{path.stem}" not in used:
                with suppress(FileNotFoundError):  # an upload has finished
                    unused[str(path.relative_to(folder))] = path.stat().st_mtime_ns
        return unused
