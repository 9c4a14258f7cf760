"""Writes a restore point or a copy into a folder of its own, for a backup or to become volumes."""

from collections.abc import Callable
from contextlib import suppress

from edge.errors import StoreError, TemporaryError
from edge.util import files
from node.replication.engine import hard_links
from node.replication.engine.applier import sync_file_system
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.jobs import BACKUPS_FOLDER, STAGED_FOLDER, ExportJob, JobResult
from node.replication.engine.points import catalogue, delta_file, store, trees
from node.replication.engine.points.catalogue import Chain, Layer
from node.replication.engine.points.delta_file import DamagedDeltaError
from node.replication.engine.points.folder import STORAGE_ERRORS, PointFolder
from node.replication.engine.points.trees import Selection, TreeWriter
from node.replication.model.models import VolumeSpec


def export(
    job: ExportJob, folder: PointFolder, target: CopyStore, check: Callable[[], None]
) -> JobResult:
    """Write the files of a restore point, or of a copy, into the folder of ``target``.

    ``job`` says which one. Syncs wait to commit until that is done. ``check`` is called regularly,
    and cancels the export by raising.
    """
    if target.folder.parent not in {folder.store / BACKUPS_FOLDER, folder.store / STAGED_FOLDER}:
        raise StoreError(f"cannot export to {target.folder}: it may be a copy")
    try:
        target.delete()
        files.make_folder(target.data)
        selection = Selection(tuple(map(str.encode, job.steps)), job.is_listing)
        writer = TreeWriter(target.data, check=check, selection=selection)
        with folder.locked():
            volumes = (_export_point if job.point else _export_copy)(job, folder, writer)
        for volume in volumes:
            hard_links.restore_links(target.data / volume.name)
        sync_file_system(target.data)
    except STORAGE_ERRORS:
        with suppress(*STORAGE_ERRORS):
            target.delete()
        raise
    return JobResult(volumes=tuple(sorted(volumes, key=lambda each: each.name)))


def _export_copy(job: ExportJob, folder: PointFolder, writer: TreeWriter) -> list[VolumeSpec]:
    copy = CopyStore(folder.store / job.copy)
    _require_finished(copy)
    snapshot = copy.read_snapshot()
    if snapshot is None or snapshot.unit.deployment != job.deployment:
        raise StoreError(f"this device has no complete copy of these volumes of {job.deployment}")
    volumes = [each for each in snapshot.volumes if _is_wanted(job, each)]
    for volume in volumes:
        writer.clone(copy.data, volume.name)
    return volumes


def _export_point(job: ExportJob, folder: PointFolder, writer: TreeWriter) -> list[VolumeSpec]:
    folder.save(store.drop_unusable(folder, folder.draft()))
    _require_not_dropped(job, folder)
    volumes: list[VolumeSpec] = []
    for chain in folder.saved.chains:
        for layer in catalogue.kept_layers([chain]):
            if layer.point.id == job.point and _is_wanted(job, layer.point.volumes[0]):
                _restore(folder, chain, layer, writer)
                volumes += layer.point.volumes
    if not volumes:
        raise StoreError(f"this device has no restore point {job.point} of these volumes")
    return volumes


def _restore(folder: PointFolder, chain: Chain, layer: Layer, writer: TreeWriter) -> None:
    """Rebuild one volume of a restore point (``layer``) from its base and deltas, using ``writer``.

    If a delta is damaged or the result has the wrong digest, drop the point and raise.
    """
    if not chain.base:
        _require_finished(CopyStore(folder.store / chain.copy))
    writer.clone(folder.base_of(chain), chain.volume.name)
    try:
        for newer in reversed(chain.layers[chain.layers.index(layer) :]):
            writer.apply(delta_file.undo_operations(folder.path, newer.delta))
    except DamagedDeltaError as error:
        folder.save(folder.draft().drop_delta(error.name))
        raise
    if writer.selection != trees.EVERYTHING:
        _require_unchanged_base(folder, chain)
    elif trees.volume_digest(writer.folder, chain.volume.name) != layer.digest:
        folder.save(folder.draft().drop_layers([layer], catalogue.BASE_CHANGED))
        raise StoreError(f"restore point {layer.point.id} was dropped: {catalogue.BASE_CHANGED}")


def _require_unchanged_base(folder: PointFolder, chain: Chain) -> None:
    """Check a base by its files' sizes and times, because a digest needs the whole volume."""
    if store.is_base_changed(folder, chain) or (
        not chain.base and CopyStore(folder.store / chain.copy).has_changed_files()
    ):
        raise StoreError(f"cannot read the restore point: {catalogue.BASE_CHANGED}")


def _require_not_dropped(job: ExportJob, folder: PointFolder) -> None:
    for dropped in folder.saved.dropped:
        point = dropped.layer.point
        if point.id == job.point and _is_wanted(job, point.volumes[0]):
            raise StoreError(f"restore point {point.id} was dropped: {dropped.reason}")


def _require_finished(copy: CopyStore) -> None:
    if copy.is_interrupted():
        raise TemporaryError(
            "an update of the copy was interrupted; try again when it has finished"
        )


def _is_wanted(job: ExportJob, volume: VolumeSpec) -> bool:
    return volume.name in job.volumes or volume.slot in job.slots
