"""The folder with a deployment's catalogue, deltas and frozen bases.

A change first adds to the files and returns a draft of the catalogue. Saving the draft commits it.
Whatever the saved catalogue does not refer to is deleted, so a failure or a power cut undoes it.
"""

import errno
import os
import shutil
import sqlite3
import threading
import zlib
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from edge.errors import EdgeError
from edge.util import decoding, files
from edge.util.units import MIB
from node.replication.engine import copy_store, snapshots
from node.replication.engine.copy_store import Growth
from node.replication.engine.jobs import DATA_FOLDER, POINTS_FOLDER
from node.replication.engine.operations import Delete, Operation
from node.replication.engine.points import catalogue, delta_file, trees
from node.replication.engine.points.catalogue import Catalogue, Chain
from node.replication.engine.points.delta_file import DamagedDeltaError, Delta, Record
from node.replication.engine.points.delta_index import DeltaIndex
from node.replication.engine.points.spare import FOLDER_PREFIX, Purpose, Spare
from node.replication.engine.slot_file import SlotFile
from node.replication.model import restore_points

CATALOGUE_FILE = "catalogue"
BOOT_ID_PATH = "/proc/sys/kernel/random/boot_id"
MIN_BUDGET = MIB
"""The least bytes that a volume's deltas may take, however small the volume is."""
MIN_DELETIONS = 4096
BYTES_PER_DELETION = 256
"""A delta is compacted when it has gained `MIN_DELETIONS`, and one for this many of its bytes."""
STORAGE_ERRORS = (OSError, EdgeError, sqlite3.Error)


class PointFolder:
    """One deployment's restore points.

    Methods raise `STORAGE_ERRORS`. Those that change points must be called inside `locked`.
    """

    def __init__(self, store: Path, deployment: str) -> None:
        self.store = store
        self.path = store / POINTS_FOLDER / deployment
        self._file = SlotFile(self.path / CATALOGUE_FILE, MIB)
        self._lock = threading.RLock()
        self._indexes: dict[Delta, DeltaIndex] = {}
        self._failed_merges: set[str] = set()
        self.saved = self._load()
        volumes = (e.name.removeprefix(FOLDER_PREFIX) for e in self.path.glob(f"{FOLDER_PREFIX}*"))
        self._spares = {each: Spare(self.path, each) for each in volumes}

    @contextmanager
    def locked(self, *, can_wait: bool = True) -> Iterator[bool]:
        """Keep other jobs from changing the deployment's points or complete copies.

        Yields whether it has the lock.
        """
        if not self._lock.acquire(blocking=can_wait):
            yield False
            return
        try:
            yield True
        finally:
            try:
                self.remove_unused()
            finally:
                self._lock.release()

    def draft(self) -> Catalogue:
        """Return the saved catalogue with the present time."""
        boot_id = files.read_small_file_or_empty(BOOT_ID_PATH).strip()
        return self.saved.advance_clock(boot_id, snapshots.seconds_since_boot())

    def write_catalogue(self, draft: Catalogue) -> None:
        self._file.write(zlib.compress(msgspec.msgpack.encode(draft), 1))
        self.saved = draft

    def save(self, draft: Catalogue) -> None:
        """Commit a draft if more than its time has changed, and delete what it does not need."""
        if (draft.chains, draft.dropped) != (self.saved.chains, self.saved.dropped):
            self.write_catalogue(draft)
            self.remove_unused()

    def base_of(self, chain: Chain) -> Path:
        return self.path / chain.base if chain.base else self.store / chain.copy / DATA_FOLDER

    def spare(self, volume: str) -> Spare:
        return self._spares.setdefault(volume, Spare(self.path, volume))

    def spares(self) -> list[Spare]:
        return list(self._spares.values())

    def spare_purpose(self, copy: str, volume: str) -> Purpose | None:
        """Return what a volume's spare base must be prepared for, or None if it needs none.

        The result names the folder ``copy``, and the newest restore point that is stored as a
        difference from that copy. If the volume has such points for several copies, only the last
        of those copies gets a spare base.
        """
        saved = self.saved
        attached = [each for each in saved.chains_of({volume}) if not each.base]
        if not attached or attached[-1].copy != copy:
            return None
        newest = attached[-1].layers[-1]
        frozen_base = next((each.base for each in saved.frozen_chains(volume)), "")
        return Purpose(copy, newest.point.id, newest.created_at, frozen_base)

    def preserve(self, chain: Chain, changes: Iterable[Operation], spared: Growth) -> Chain:
        """Return a chain that stays valid when some changes are applied to its base."""
        base = self.base_of(chain)
        delta = self._compact(chain, spared)
        delta = self._extend(delta, lambda index: index.old_values(base, changes), spared)
        return replace(chain, layers=(*chain.layers[:-1], replace(chain.layers[-1], delta=delta)))

    def trim(self, draft: Catalogue, volumes: Collection[str]) -> Catalogue:
        """Return the unsaved catalogue ``draft`` without these volumes' surplus restore points.

        Points are dropped if the retention rules no longer keep them. The least valuable ones are
        also dropped while the deltas take more space than the volumes, but one point always stays.
        """
        points = draft.points(volumes)
        kept = [each.id for each in restore_points.by_priority(points)]
        draft = self.merge_dropped(draft.drop_points({e.id for e in points} - set(kept), volumes))
        while len(kept) > 1 and self._is_over_budget(draft.chains_of(volumes)):
            draft = self.merge_dropped(
                draft.drop_points({kept.pop()}, volumes, catalogue.TOO_LARGE)
            )
        return draft

    def merge_dropped(self, draft: Catalogue) -> Catalogue:
        """Reduce the deltas of dropped points to what the older points need."""
        for chain in draft.chains:
            try:
                draft = draft.replace_chain(chain, self._merge_chain(chain))
            except DamagedDeltaError as error:
                return self.merge_dropped(draft.drop_delta(error.name))
            except STORAGE_ERRORS as error:
                if not copy_store.is_out_of_space(error):  # otherwise it is merged later
                    raise
        return draft

    def remove_unused(self) -> None:
        """Delete everything that only an earlier catalogue or an abandoned draft refers to."""
        self.saved = self._finish_renames(self.saved)
        chains = self.saved.chains
        for delta in self._indexes.keys() - {e.layers[-1].delta for e in chains if not e.base}:
            self._indexes.pop(delta).close()
        self._discard_unused_spares()
        if not (chains or self.saved.dropped):
            _remove(self.path)
            return
        lengths = {each.delta.name: each.delta.length for chain in chains for each in chain.layers}
        with suppress(OSError):  # the next job tries again
            for path in self.path.iterdir():
                if volumes := {each.volume.name for each in chains if each.base == path.name}:
                    for unused in [each for each in path.iterdir() if each.name not in volumes]:
                        _remove(unused)
                elif length := lengths.get(path.name):
                    if path.stat().st_size > length:
                        os.truncate(path, length)
                elif path.name != CATALOGUE_FILE and not path.name.startswith(FOLDER_PREFIX):
                    _remove(path)

    def _discard_unused_spares(self) -> None:
        attached = {each.volume.name for each in self.saved.chains if not each.base}
        for spare in self.spares():
            if spare.volume not in attached:
                spare.discard()

    def _load(self) -> Catalogue:
        try:
            content = zlib.decompress(self._file.read() or b"")
            return self._finish_renames(msgspec.msgpack.decode(content, type=Catalogue))
        except (zlib.error, *decoding.DECODE_ERRORS):
            return Catalogue()
        except OSError as error:
            if error.errno != errno.EIO:  # a bad sector must not stop the syncs
                raise
            return Catalogue()

    def _finish_renames(self, draft: Catalogue) -> Catalogue:
        for chain in draft.chains:
            if chain.next_base and (self.path / chain.next_base).is_dir():
                frozen = replace(chain, base=chain.next_base, next_base="", stamps=())
                draft = draft.replace_chain(chain, frozen)
        return draft

    def _merge_chain(self, chain: Chain) -> Chain:
        layers = [chain.layers[0]]
        for layer in chain.layers[1:]:
            if layer.is_kept:
                layers.append(layer)
            else:
                layers[-1] = replace(layers[-1], delta=self._merge(layers[-1].delta, layer.delta))
        return replace(chain, layers=tuple(layers))

    def _merge(self, older: Delta, newer: Delta) -> Delta:
        if not (older.length and newer.length):
            return newer if newer.length else older
        # A merge frees at least as much as it writes, so it may borrow most of the reserve.
        borrowed = Growth(-copy_store.RESERVED_BYTES * 3 // 4, -copy_store.RESERVED_INODES)
        if newer.name in self._failed_merges:  # trying at each sync would wear out the disk
            copy_store.require_space(self.path, Growth(borrowed.size + newer.length))
        self._failed_merges.add(newer.name)
        records = delta_file.read_records(self.path, newer)
        merged = self._extend(older, lambda index: index.missing_records(records), borrowed)
        self._failed_merges.remove(newer.name)
        return merged

    def _extend(
        self, delta: Delta, select: Callable[[DeltaIndex], Iterator[Record]], spared: Growth
    ) -> Delta:
        cached = self._indexes.pop(delta, None)
        index = cached or DeltaIndex(self.store)
        try:
            if cached is None:
                deque(index.missing_records(delta_file.read_records(self.path, delta)), maxlen=0)
            delta = delta_file.append_records(self.path, delta, select(index), spared)
        except BaseException:
            index.close()
            raise
        self._indexes[delta] = index
        return delta

    def _compact(self, chain: Chain, spared: Growth) -> Delta:
        """Forget the files that have come and gone, which would make a delta grow for ever."""
        delta = chain.layers[-1].delta
        base = self.base_of(chain)
        if delta.deletions < max(MIN_DELETIONS, delta.length // BYTES_PER_DELETION):
            return delta
        if not copy_store.has_space(base, Growth(spared.size + 2 * delta.length, spared.inodes)):
            return delta
        bases = {base}
        if not chain.base:  # the delta must also fit the base that is prepared for a takeover
            spare = self.spare(chain.volume.name)
            if spare.is_preparing:
                return delta
            bases |= {spare.data, *map(self.base_of, self.saved.frozen_chains(spare.volume))}
        needed = (
            record
            for record in delta_file.read_records(self.path, delta)
            if not isinstance(record, Delete) or any(trees.exists(e, record.path) for e in bases)
        )
        return replace(delta_file.append_records(self.path, Delta(), needed, spared), deletions=0)

    def _is_over_budget(self, chains: list[Chain]) -> bool:
        """Return whether the restore points' deltas take more space than the volumes' files."""
        used = sum(min(e.delta.length, e.delta.data_bytes) for c in chains for e in c.layers)
        sizes = {each.volume.name: 0 for each in chains}
        for chain in chains:
            sizes[chain.volume.name] = max(
                sizes[chain.volume.name], *(e.size for e in chain.layers)
            )
        if used <= max(MIN_BUDGET, sum(sizes.values())):
            return False
        for chain in chains:
            name = chain.volume.name
            with suppress(FileNotFoundError):
                sizes[name] = max(sizes[name], trees.volume_size(self.base_of(chain), name))
        return used > sum(sizes.values())


def describe_loss(error: Exception) -> str:
    """Return the reason to report for restore points that were lost because of an error."""
    if copy_store.is_out_of_space(error):
        return catalogue.DISK_FULL
    detail = error.strerror if isinstance(error, OSError) else type(error).__name__
    return f"it could not be stored: {detail}"


def _remove(path: Path) -> None:
    with suppress(OSError):
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
