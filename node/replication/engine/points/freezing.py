"""Gives restore points a base of their own before their copy is promoted or deleted.

A volume has at most one frozen base. If it has one already, that is brought up to date like a copy:
its own points save what the changes overwrite.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from msgspec.structs import replace

from edge import files
from node.replication.engine import copy_store
from node.replication.engine.applier import sync_file_system
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.jobs import DeleteJob, MarkJob
from node.replication.engine.operations import Cut, Operation
from node.replication.engine.points import catalogue, delta_file, store, trees
from node.replication.engine.points import folder as point_folder
from node.replication.engine.points.catalogue import Catalogue, Chain
from node.replication.engine.points.delta_file import DamagedDeltaError, Delta
from node.replication.engine.points.folder import STORAGE_ERRORS, PointFolder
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
                _keep_what_fits(folder, copy, _adopt if isinstance(job, DeleteJob) else freeze)
        yield


def freeze(folder: PointFolder, copy: CopyStore) -> None:
    """Base a copy's points on a duplicate of it."""
    _drop_unusable(folder)
    for volume in [each.volume.name for each in folder.saved.attached_to(copy.folder.name)]:
        if frozen := _frozen_chains(folder.saved, volume):
            base = frozen[0].base
            _update_base(folder, copy, volume)
        else:
            base = delta_file.random_name()
            files.make_folder(folder.path / base)
            TreeWriter(folder.path / base, copy.pending_growth).clone(copy.data, volume)
        sync_file_system(folder.path)
        folder.save(_rebase(folder.draft(), copy, volume, base))


def _adopt(folder: PointFolder, copy: CopyStore) -> None:
    """Make the copy itself the base of its points, by one rename."""
    _drop_unusable(folder)
    draft = folder.draft()
    base = delta_file.random_name()
    for volume in [each.volume.name for each in draft.attached_to(copy.folder.name)]:
        for chain in _frozen_chains(draft, volume):
            changes = trees.differences(folder.base_of(chain), copy.data, volume, folder.store)
            draft = draft.replace_chain(chain, folder.preserve(chain, changes, copy.pending_growth))
        draft = _rebase(draft, copy, volume, base)
    folder.save(draft)
    files.sync_folder(copy.folder)  # a journal that was applied must not come back
    copy.data.rename(folder.path / base)
    files.sync_folder(folder.path)
    folder.remove_unused()


def _keep_what_fits(
    folder: PointFolder, copy: CopyStore, detach: Callable[[PointFolder, CopyStore], None]
) -> None:
    name = copy.folder.name
    volumes = folder.saved.volumes_of(name, copy.snapshot)
    while folder.saved.attached_to(name):
        try:
            detach(folder, copy)
        except STORAGE_ERRORS as error:
            folder.remove_unused()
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


def _drop_unusable(folder: PointFolder) -> None:
    folder.save(store.drop_changed_bases(folder, store.drop_unusable(folder, folder.draft())))


def _frozen_chains(draft: Catalogue, volume: str) -> list[Chain]:
    return [each for each in draft.chains_of({volume}) if each.base]


def _update_base(folder: PointFolder, copy: CopyStore, volume: str) -> None:
    """Make a frozen base equal to the copy. Its points are valid wherever this is interrupted."""
    draft = folder.draft()
    chains = _frozen_chains(draft, volume)
    base = folder.base_of(chains[0])
    spared = copy.pending_growth
    differences = trees.differences(base, copy.data, volume, folder.store)
    spool = delta_file.append_records(folder.path, Delta(), differences, spared)

    def changes() -> Iterator[Operation]:
        return (e for e in delta_file.read_records(folder.path, spool) if not isinstance(e, Cut))

    for chain in chains:
        preserved = folder.preserve(chain, changes(), spared)
        draft = draft.replace_chain(chain, replace(preserved, base_checksum=None))
    folder.write_catalogue(draft)
    TreeWriter(base, spared).apply(changes())


def _rebase(draft: Catalogue, copy: CopyStore, volume: str, base: str) -> Catalogue:
    """Move a volume's chains to a base that equals the copy, as soon as its folder exists."""
    size = trees.volume_size(copy.data, volume)
    checksum = trees.volume_checksum(copy.data, volume)
    for chain in draft.chains_of({volume}):
        if chain.base or chain.is_attached_to(copy.folder.name):
            moved = replace(chain, next_base=base, base_size=size, base_checksum=checksum)
            draft = draft.replace_chain(chain, moved)
    return draft
