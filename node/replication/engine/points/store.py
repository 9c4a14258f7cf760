"""The restore points of all deployments on a device: listing, expiry and making room."""

import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from edge.util.units import HOUR
from node.replication.engine import copy_store
from node.replication.engine.applier import sync_file_system
from node.replication.engine.copy_store import CopyStore, Growth, NoSpaceError
from node.replication.engine.jobs import MESSAGE_MAX_BYTES, POINTS_FOLDER, PointInfo
from node.replication.engine.points import catalogue, trees
from node.replication.engine.points.catalogue import Catalogue, Chain
from node.replication.engine.points.folder import STORAGE_ERRORS, PointFolder
from node.replication.engine.points.spare import ROOM_TO_KEEP
from node.replication.model import restore_points

CLOCK_INTERVAL = HOUR
"""Seconds between two writes of an idle catalogue, and between two checks of the frozen bases."""
LISTING_MAX_BYTES = MESSAGE_MAX_BYTES - 4096


class PointStore:
    """All restore points of a device.

    Methods raise `STORAGE_ERRORS`. Listing and making room never wait for a sync or an export.
    """

    def __init__(self, store: Path) -> None:
        self._store = store
        self._folders: dict[str, PointFolder] = {}
        self._checked_at: dict[PointFolder, float] = {}
        self._lock = threading.Lock()

    def folder(self, deployment: str) -> PointFolder:
        with self._lock:
            if deployment not in self._folders:
                self._folders[deployment] = PointFolder(self._store, deployment)
            return self._folders[deployment]

    def folder_of(self, copy: CopyStore) -> PointFolder | None:
        """Return the folder for a copy's points; None if it is incomplete and has none."""
        if copy.folder.parent != self._store:  # a backup or an export
            return None
        if snapshot := copy.read_snapshot():
            return self.folder(snapshot.unit.deployment)
        for folder in self._all_folders():
            if any(each.copy == copy.folder.name for each in folder.saved.chains):
                return folder
        return None

    def drop_if_damaged(self, copy: CopyStore) -> None:
        """Drop a copy's points if `CopyStore.recover` has found it damaged."""
        if copy.snapshot and copy.snapshot.is_damaged and (folder := self.folder_of(copy)):
            with folder.locked(), suppress(*STORAGE_ERRORS):
                folder.save(folder.draft().drop_outdated(copy.folder.name, copy.snapshot))

    def list_points(self) -> tuple[PointInfo, ...]:
        """Drop the points that have expired, are unusable or lack space, and list the others."""
        self.give_up_spares_if_low()
        for folder in self._all_folders():
            with folder.locked(can_wait=False) as is_locked:
                if is_locked:
                    self._maintain(folder)
        if self._store.is_dir() and not copy_store.has_space(self._store, Growth()):
            guards = {point for each in self._all_folders() for point in _guarding_points(each)}
            self.make_room(Growth(), guards)
        return _fit_in_message([each.draft() for each in self._all_folders()])

    def give_up_spares(self) -> bool:
        """Delete the spare bases, which only speed up takeovers; return whether space was freed."""
        spares = [e for folder in self._all_folders() for e in folder.spares() if e.takes_space]
        for spare in spares:
            spare.give_up()
        if spares:
            sync_file_system(self._store)  # Btrfs frees the space only then
        return any(not each.takes_space for each in spares)

    def give_up_spares_if_low(self) -> None:
        if self._store.is_dir() and not copy_store.has_space(self._store, ROOM_TO_KEEP):
            self.give_up_spares()

    def retry_without_spares[ResultT](self, write: Callable[[], ResultT]) -> ResultT:
        """Call ``write``; if it runs out of space, delete the spare bases and call it again."""
        try:
            return write()
        except NoSpaceError:
            if not self.give_up_spares():
                raise
        return write()

    def make_room(self, growth: Growth, spared: Collection[str] = ()) -> None:
        """Drop restore points until the disk has room for a copy to grow by ``growth``.

        The points whose IDs are in ``spared`` are kept. No point is dropped if that could not free
        enough space.
        """
        while not copy_store.has_space(self._store, growth):
            if not (self._can_free(growth, spared) and self.drop_least_valuable(spared=spared)):
                return

    def drop_least_valuable(
        self, own: PointFolder | None = None, spared: Collection[str] = ()
    ) -> bool:
        """Free some disk space; return whether anything was deleted.

        The spare bases go first. If there are none, the least valuable restore point is dropped,
        but never one whose ID is in ``spared``.

        A deployment whose points take no disk space is skipped. The exception is ``own``, the
        deployment that is receiving a sync, because its points are about to grow.
        """
        if self.give_up_spares():
            return True
        candidates = [
            (rank, folder is own, stored, point, folder)
            for folder in self._all_folders()
            if (stored := _stored_bytes(folder)) or folder is own
            for point, rank in folder.saved.ranks().items()
            if point not in spared
        ]
        for *_, point, folder in sorted(candidates, key=lambda each: each[:-1], reverse=True):
            with folder.locked(can_wait=False) as is_locked:
                if is_locked:
                    volumes = {each.volume.name for each in folder.saved.chains}
                    folder.save(folder.draft().drop_points({point}, volumes, catalogue.DISK_FULL))
                    folder.save(folder.merge_dropped(folder.draft()))
                    sync_file_system(self._store)  # Btrfs frees the space only then
                    return True
        return False

    def _all_folders(self) -> list[PointFolder]:
        names = set(self._folders)
        with suppress(FileNotFoundError):
            names |= {e.name for e in (self._store / POINTS_FOLDER).iterdir() if e.is_dir()}
        return [self.folder(name) for name in sorted(names)]

    def _can_free(self, growth: Growth, spared: Collection[str]) -> bool:
        catalogues = [each.saved for each in self._all_folders()]
        stored = sum(e.stored for each in catalogues for e in each.listing() if e.id not in spared)
        has_bases = any(chain.base for each in catalogues for chain in each.chains)
        inodes = -copy_store.RESERVED_INODES if has_bases else growth.inodes  # deltas use few
        return stored > 0 and copy_store.has_space(
            self._store, Growth(growth.size - stored, inodes)
        )

    def _maintain(self, folder: PointFolder) -> None:
        draft = drop_unusable(folder, folder.draft().drop_expired())
        if abs(draft.clock - self._checked_at.get(folder, -CLOCK_INTERVAL)) >= CLOCK_INTERVAL:
            self._checked_at[folder] = draft.clock
            draft = folder.merge_dropped(drop_changed_bases(folder, draft))
        folder.save(draft)
        if (draft.chains or draft.dropped) and draft.clock >= folder.saved.clock + CLOCK_INTERVAL:
            with suppress(*STORAGE_ERRORS):
                folder.write_catalogue(draft)


def drop_unusable(folder: PointFolder, draft: Catalogue) -> Catalogue:
    """Drop the restore points whose base or delta files are missing; read no contents."""
    for name in sorted({each.copy for each in draft.chains if not each.base}):
        copy = CopyStore(folder.store / name)
        if not copy.is_interrupted():
            draft = draft.drop_outdated(name, copy.read_snapshot())
    missing = [each for each in draft.chains if each.base and not folder.base_of(each).is_dir()]
    draft = draft.drop_layers(catalogue.kept_layers(missing), catalogue.BASE_CHANGED)
    for delta in [e.delta for chain in draft.chains for e in chain.layers if e.delta.length]:
        path = folder.path / delta.name
        if not path.is_file() or path.stat().st_size < delta.length:
            draft = draft.drop_delta(delta.name)
    return draft


def drop_changed_bases(folder: PointFolder, draft: Catalogue) -> Catalogue:
    """Drop the points in whose frozen base files were added, removed or written to."""
    changed = [each for each in draft.chains if is_base_changed(folder, each)]
    return draft.drop_layers(catalogue.kept_layers(changed), catalogue.BASE_CHANGED)


def is_base_changed(folder: PointFolder, chain: Chain) -> bool:
    if not chain.base or chain.base_checksum is None or chain.next_base:
        return False
    return chain.base_checksum != trees.volume_checksum(folder.base_of(chain), chain.volume.name)


def _guarding_points(folder: PointFolder) -> Iterator[str]:
    """Yield the IDs of the points that are the last good state of an unverified copy."""
    saved = folder.saved
    for name in {each.copy for each in saved.chains}:
        snapshot = CopyStore(folder.store / name).read_snapshot()
        if snapshot and snapshot.marks.is_unverified:
            points = saved.points(saved.volumes_of(name, snapshot))
            if guard := restore_points.guarding_point(points, snapshot):
                yield guard.id


def _stored_bytes(folder: PointFolder) -> int:
    return sum(each.stored for each in folder.saved.listing())


def _fit_in_message(catalogues: list[Catalogue]) -> tuple[PointInfo, ...]:
    """List the oldest point first. If there are too many, omit the least valuable ones."""
    rows: list[tuple[float, float, PointInfo]] = []
    for listed in catalogues:
        ranks = listed.ranks()
        layers = [*(e.layer for e in listed.dropped), *catalogue.kept_layers(listed.chains)]
        created = {each.point.id: each.created_at - listed.clock for each in layers}
        for info in listed.listing():
            rank = float("inf") if info.dropped else ranks[info.id]
            rows.append((created[info.id], rank, info))
    size = 0
    omitted = set()
    for _, _, info in sorted(rows, key=lambda row: row[1]):
        if (size := size + len(msgspec.msgpack.encode(info))) > LISTING_MAX_BYTES:
            omitted.add((info.deployment, info.id))
    infos = (row[2] for row in sorted(rows, key=lambda row: row[0]))
    return tuple(each for each in infos if (each.deployment, each.id) not in omitted)
