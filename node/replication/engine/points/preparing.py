"""Duplicates a standby's copy in the background, as a spare base for its restore points.

A takeover turns the copy into live volumes, so the points then need a base of their own. Preparing
it in advance keeps the takeover quick.

The copy can be read while syncs change it. The newest delta has the old value of everything that
changed since its point, so it restores that point from any mixture of the copy's later states. For
the same reason, the spare base needs no update until the next point is taken.
"""

import shutil

from edge.errors import TemporaryError
from edge.util import files
from node.replication.engine import copy_store, snapshots
from node.replication.engine.applier import sync_file_system
from node.replication.engine.copy_store import CopyStore, Growth
from node.replication.engine.points import delta_file, freezing, trees
from node.replication.engine.points.delta_file import Delta
from node.replication.engine.points.folder import STORAGE_ERRORS, PointFolder
from node.replication.engine.points.spare import (
    ROOM_TO_CREATE,
    ROOM_TO_KEEP,
    SPOOL_FILE,
    PendingChanges,
    Purpose,
    Spare,
)
from node.replication.engine.points.trees import TreeWriter


class OutdatedError(TemporaryError):
    """Cancels the preparation of a spare base that its restore points no longer need."""


def prepare(folder: PointFolder, copy: CopyStore) -> None:
    """Prepare the missing or outdated bases of a copy's restore points, if disk space allows."""
    for chain in folder.saved.attached_to(copy.folder.name):
        spare = folder.spare(chain.volume.name)
        attempted: Purpose | None = None
        while (purpose := folder.spare_purpose(copy.folder.name, spare.volume)) != attempted:
            attempted = purpose  # another point may be taken meanwhile
            if purpose is not None and not spare.load(purpose):
                _prepare_volume(folder, copy, spare, purpose)


def clone_size(folder: PointFolder, copy: CopyStore) -> int:
    """Return the bytes needed to duplicate a copy for its restore points when it is promoted.

    Return 0 if every volume already has such a duplicate (a spare base), or is getting one.
    Otherwise return the size of all the volumes. Making room for the missing duplicate may delete
    the existing ones, and those must then be made again.
    """
    volumes = [each.volume.name for each in folder.saved.attached_to(copy.folder.name)]
    for spare in map(folder.spare, volumes):
        purpose = folder.spare_purpose(copy.folder.name, spare.volume)
        is_under_way = spare.is_preparing and spare.path.exists()
        if not (purpose and (is_under_way or spare.load(purpose))):
            return sum(trees.volume_size(copy.data, each) for each in volumes)
    return 0


def _prepare_volume(folder: PointFolder, copy: CopyStore, spare: Spare, purpose: Purpose) -> None:
    spare.is_preparing = True
    try:
        with spare.lock:
            if _can_begin(copy, spare, purpose):
                _read_copy(folder, copy, spare, purpose)
        if spare.pending:
            with folder.locked():
                freezing.drop_invalid_points(folder)
                with spare.lock:
                    freezing.apply_pending(folder, copy, spare)
    except OutdatedError:
        return
    except STORAGE_ERRORS as error:
        if _is_wanted(folder, copy, spare, purpose):
            spare.give_up()
            if not copy_store.is_out_of_space(error):
                raise
    finally:
        spare.is_preparing = False


def _can_begin(copy: CopyStore, spare: Spare, purpose: Purpose) -> bool:
    if snapshots.seconds_since_boot() < spare.retry_at:
        return False
    if purpose.frozen_base or spare.data.exists():
        return copy_store.has_space(copy.data, ROOM_TO_KEEP)
    needed = ROOM_TO_CREATE
    if not copy_store.has_space(copy.data, needed):
        return False
    for entry in trees.entries(copy.data, spare.volume):
        needed = Growth(needed.size + entry.size, needed.inodes + 1)
    return copy_store.has_space(copy.data, needed)


def _is_wanted(folder: PointFolder, copy: CopyStore, spare: Spare, purpose: Purpose) -> bool:
    is_current = folder.spare_purpose(copy.folder.name, spare.volume) == purpose
    return is_current and not spare.is_cancelled and (copy.data / spare.volume).is_dir()


def _read_copy(folder: PointFolder, copy: CopyStore, spare: Spare, purpose: Purpose) -> None:
    """Build one volume's spare base from the standby's copy. This is slow, but blocks no sync.

    If the volume's older restore points already have a separate base, only the differences from it
    are collected, in ``spare.pending``. Nothing outside the spare's folder is changed. Raise
    `OutdatedError` if the spare base is no longer wanted for ``purpose``.
    """

    def check() -> None:
        if not _is_wanted(folder, copy, spare, purpose):
            raise OutdatedError("cancelled")

    check()
    volume = spare.volume
    spare.save(None)
    files.make_folder(spare.path)
    if purpose.frozen_base:
        shutil.rmtree(spare.data, ignore_errors=True)
        base = folder.path / purpose.frozen_base
        checksum = trees.volume_checksum(base, volume)
        changes = trees.differences(base, copy.data, volume, folder.store, check)
        spool = delta_file.append_records(spare.path, Delta(SPOOL_FILE), changes, ROOM_TO_KEEP)
        check()
        spare.pending = PendingChanges(purpose, checksum, spool)
        return
    (spare.path / SPOOL_FILE).unlink(missing_ok=True)
    writer = TreeWriter(spare.data, ROOM_TO_KEEP, check)
    if spare.data.exists():
        writer.apply(trees.differences(spare.data, copy.data, volume, folder.store, check))
    else:
        files.make_folder(spare.data)
        writer.clone(copy.data, volume)
    check()
    sync_file_system(spare.data)
    spare.save(freezing.describe_base(purpose, spare.data, volume))
