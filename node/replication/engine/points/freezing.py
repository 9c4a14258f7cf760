"""Gives restore points their own base files before their copy is promoted or deleted.

Until then, the points are stored as differences from the standby's copy. A base of their own is
called *frozen*, and a volume has at most one. If it has one already, that base is updated to match
the copy, and its older points first save what the update overwrites. Usually `preparing` has done
the slow part in advance.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from msgspec.structs import replace

from edge.util import files
from node.replication.engine import copy_store
from node.replication.engine.applier import sync_file_system
from node.replication.engine.copy_store import CopyStore, Growth
from node.replication.engine.jobs import DeleteJob, MarkJob
from node.replication.engine.operations import Cut, Operation
from node.replication.engine.points import catalogue, delta_file, store, trees
from node.replication.engine.points import folder as point_folder
from node.replication.engine.points.catalogue import Catalogue
from node.replication.engine.points.delta_file import DamagedDeltaError, Delta
from node.replication.engine.points.folder import STORAGE_ERRORS, PointFolder
from node.replication.engine.points.spare import ROOM_TO_KEEP, PreparedBase, Purpose, Spare
from node.replication.engine.points.trees import TreeWriter


@contextmanager
def releasing(
    points: store.PointStore, copy: CopyStore, job: MarkJob | DeleteJob
) -> Iterator[None]:
    """Make the points independent of a copy, and keep exports out while the job changes it."""
    if (folder := points.folder_of(copy)) is None:
        yield
        return
    name = copy.folder.name
    with folder.locked():
        if isinstance(job, DeleteJob) and job.with_points:
            volumes = folder.saved.volumes_of(name, copy.read_snapshot())
            draft = folder.draft().drop(lambda chain, _: chain.volume.name in volumes)
            others = (e for e in draft.dropped if e.layer.point.volumes[0].name not in volumes)
            folder.save(replace(draft, dropped=tuple(others)))
        elif folder.saved.attached_to(name):
            with suppress(*STORAGE_ERRORS):  # then the next listing reports that the base is gone
                copy.recover()
                folder.save(folder.draft().drop_outdated(name, copy.snapshot))
                detach = _adopt if isinstance(job, DeleteJob) else freeze
                _keep_what_fits(points, folder, copy, detach)
        yield


def freeze(folder: PointFolder, copy: CopyStore) -> None:
    """Give a copy's restore points their own base files, so that they outlast the copy."""
    drop_invalid_points(folder)
    for volume in [each.volume.name for each in folder.saved.attached_to(copy.folder.name)]:
        spare = folder.spare(volume)
        with spare.lock, suppress(*STORAGE_ERRORS):  # waits for a preparation that is under way
            apply_pending(folder, copy, spare)
            _use_prepared_base(folder, copy, spare)
        folder.remove_unused()
        if not any(e.is_attached_to(copy.folder.name) for e in folder.saved.chains_of({volume})):
            continue
        spare.discard()
        if frozen := folder.saved.frozen_chains(volume):
            base = frozen[0].base
            _update_base(folder, copy, volume)
        else:
            base = delta_file.random_name()
            files.make_folder(folder.path / base)
            TreeWriter(folder.path / base, copy.pending_growth).clone(copy.data, volume)
        sync_file_system(folder.path)
        folder.save(_rebase(folder.draft(), copy, volume, base))


def describe_base(purpose: Purpose, base: Path, volume: str) -> PreparedBase:
    size = trees.volume_size(base, volume)
    return PreparedBase(purpose, size, trees.volume_checksum(base, volume))


def apply_pending(folder: PointFolder, copy: CopyStore, spare: Spare) -> None:
    """Bring the separate base of a volume's older restore points up to date with the copy.

    The changes were collected in the background, and are in ``spare.pending``. They are discarded
    if the base or the points have changed since. The caller must hold the locks of both ``folder``
    and ``spare``.
    """
    if (pending := spare.pending) is None:
        return
    spare.pending = None
    volume = spare.volume
    base = folder.path / pending.purpose.frozen_base
    is_current = pending.purpose == folder.spare_purpose(copy.folder.name, volume)
    if not is_current or pending.checksum != trees.volume_checksum(base, volume):
        spare.discard()
        return
    _change_base(folder, volume, spare.path, pending.spool, ROOM_TO_KEEP)
    (spare.path / pending.spool.name).unlink(missing_ok=True)
    sync_file_system(base)
    prepared = describe_base(pending.purpose, base, volume)
    draft = folder.draft()
    for chain in draft.frozen_chains(volume):
        updated = replace(chain, base_size=prepared.size, base_checksum=prepared.checksum)
        draft = draft.replace_chain(chain, updated)
    folder.write_catalogue(draft)
    spare.save(prepared)


def _use_prepared_base(folder: PointFolder, copy: CopyStore, spare: Spare) -> None:
    """Make a volume's restore points use the base that was prepared in advance, if it is intact.

    This is quick, because it checks only the files' metadata and copies nothing.
    """
    purpose = folder.spare_purpose(copy.folder.name, spare.volume)
    if purpose is None or (prepared := spare.load(purpose)) is None:
        return
    source = folder.path / purpose.frozen_base if purpose.frozen_base else spare.data
    if prepared.checksum != trees.volume_checksum(source, spare.volume):
        return
    base = purpose.frozen_base or delta_file.random_name()
    folder.write_catalogue(_rebase(folder.draft(), copy, spare.volume, base, prepared))
    if not purpose.frozen_base:
        source.rename(folder.path / base)
        files.sync_folder(folder.path)


def _adopt(folder: PointFolder, copy: CopyStore) -> None:
    """Make the copy itself the base of its points, by one rename."""
    drop_invalid_points(folder)
    draft = folder.draft()
    base = delta_file.random_name()
    for volume in [each.volume.name for each in draft.attached_to(copy.folder.name)]:
        for chain in draft.frozen_chains(volume):
            changes = trees.differences(folder.base_of(chain), copy.data, volume, folder.store)
            draft = draft.replace_chain(chain, folder.preserve(chain, changes, copy.pending_growth))
        draft = _rebase(draft, copy, volume, base)
    folder.save(draft)
    files.sync_folder(copy.folder)  # a journal that was applied must not come back
    copy.data.rename(folder.path / base)
    files.sync_folder(folder.path)
    folder.remove_unused()


def _keep_what_fits(
    points: store.PointStore,
    folder: PointFolder,
    copy: CopyStore,
    detach: Callable[[PointFolder, CopyStore], None],
) -> None:
    name = copy.folder.name
    volumes = folder.saved.volumes_of(name, copy.snapshot)
    while folder.saved.attached_to(name):
        try:
            detach(folder, copy)
        except STORAGE_ERRORS as error:
            folder.remove_unused()
            if copy_store.is_out_of_space(error) and points.give_up_spares():
                continue
            draft = folder.draft()
            if isinstance(error, DamagedDeltaError):
                draft = draft.drop_delta(error.name)
            elif copy_store.is_out_of_space(error):
                ids = [each.id for each in draft.points(volumes)]
                worst = sorted(ids, key=draft.ranks().__getitem__)[-1:]
                draft = draft.drop_points(worst, volumes, catalogue.DISK_FULL)
            if draft.chains == folder.saved.chains:
                lost = catalogue.kept_layers(draft.attached_to(name))
                draft = draft.drop_layers(lost, point_folder.describe_loss(error))
            folder.save(folder.merge_dropped(draft))
    folder.save(folder.trim(folder.draft(), volumes))


def drop_invalid_points(folder: PointFolder) -> None:
    folder.save(store.drop_changed_bases(folder, store.drop_unusable(folder, folder.draft())))


def _update_base(folder: PointFolder, copy: CopyStore, volume: str) -> None:
    """Make the separate base files of a volume's older restore points equal to the copy."""
    base = folder.base_of(folder.saved.frozen_chains(volume)[0])
    differences = trees.differences(base, copy.data, volume, folder.store)
    spool = delta_file.append_records(folder.path, Delta(), differences, copy.pending_growth)
    _change_base(folder, volume, folder.path, spool, copy.pending_growth)


def _change_base(
    folder: PointFolder, volume: str, spool_folder: Path, spool: Delta, spared: Growth
) -> None:
    """Apply a file of changes to the separate base of a volume's restore points.

    ``spool`` is that file, in ``spool_folder``. The points first save the data that is overwritten,
    so they stay valid even after a power cut. ``spared`` is the disk space that must remain free.
    """
    draft = folder.draft()
    chains = draft.frozen_chains(volume)

    def changes() -> Iterator[Operation]:
        return (e for e in delta_file.read_records(spool_folder, spool) if not isinstance(e, Cut))

    for chain in chains:
        preserved = folder.preserve(chain, changes(), spared)
        draft = draft.replace_chain(chain, replace(preserved, base_checksum=None))
    folder.write_catalogue(draft)
    TreeWriter(folder.base_of(chains[0]), spared).apply(changes())


def _rebase(
    draft: Catalogue, copy: CopyStore, volume: str, base: str, prepared: PreparedBase | None = None
) -> Catalogue:
    """Return the catalogue ``draft`` with a volume's restore points switched to a new base.

    ``base`` names the new base's folder, and the switch takes effect once that folder exists. Its
    size and checksum come from ``prepared``. If that is None, they are measured on ``copy``, so the
    new base must have the same files as the copy.
    """
    size = prepared.size if prepared else trees.volume_size(copy.data, volume)
    checksum = prepared.checksum if prepared else trees.volume_checksum(copy.data, volume)
    for chain in draft.chains_of({volume}):
        if chain.base or chain.is_attached_to(copy.folder.name):
            moved = replace(chain, next_base=base, base_size=size, base_checksum=checksum)
            draft = draft.replace_chain(chain, moved)
    return draft
