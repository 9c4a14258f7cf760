"""Moves a copy, or some of its volumes, to the folder of another unit.

Neither folder is a complete copy between the renames. So both snapshots are first saved in a plan,
from which the job continues when it is repeated after a power cut.
"""

import shutil
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from edge.errors import StoreError
from edge.util import files
from node.device.state_files import StateFile, StateFolder
from node.replication.engine.copy_store import CopyStore
from node.replication.engine.jobs import RegroupJob
from node.replication.engine.points.folder import PointFolder
from node.replication.model.models import Snapshot, Unit, VolumeSpec

DAMAGED_CHECKSUM = -1
"""No tree has this checksum, so a damaged copy stays damaged."""


class PlannedCopy(Struct, frozen=True):
    """What a folder contains after the renames."""

    snapshot: Snapshot
    tree_checksum: int


class RegroupPlan(Struct, frozen=True):
    """The new copy, and what remains of the source."""

    moved: PlannedCopy
    rest: PlannedCopy | None


def regroup(job: RegroupJob, source: CopyStore, target: CopyStore, points: PointFolder) -> None:
    """Perform or finish a job; raise `StoreError` rather than overwrite a complete copy."""
    source.recover()
    target.recover()
    if source.folder == target.folder:
        if target.snapshot is not None:
            _complete(target, _plan_copy(target, job.unit, target.snapshot.volumes))
        return
    path = source.regroup_plans / target.folder.name
    plans = StateFolder(path.parent)
    # If the plan is damaged, both copies count as incomplete.
    plan_file = StateFile(path.name, RegroupPlan, on_damage="ignore")
    if plan := _make_plan(job, source, target):
        target.delete()
        plans.save(plan_file, plan)
        source.set_snapshot(None)
    plan = plan or plans.load(plan_file)
    if source.snapshot is None and target.snapshot is None:
        _move_volumes(job, plan, source, target)
    if plan and target.snapshot is None:
        _complete(target, plan.moved)
    _move_points(job, points, target.folder.name, has_moved_copy=plan is not None)
    if job.rest is None:
        source.delete()
    elif plan and plan.rest and source.snapshot is None:
        _complete(source, plan.rest)
    elif source.snapshot and source.snapshot.unit != job.rest and target.snapshot is None:
        _complete(source, _plan_copy(source, job.rest, source.snapshot.volumes))
    files.remove(path)
    with suppress(OSError):
        path.parent.rmdir()


def _move_points(
    job: RegroupJob, points: PointFolder, target: str, *, has_moved_copy: bool
) -> None:
    draft = points.draft()
    for chain in draft.chains:
        if (
            chain.copy == job.source
            and _is_moved(job, chain.volume)
            and (chain.base or has_moved_copy)
        ):
            draft = draft.replace_chain(chain, replace(chain, copy=target))
    points.save(draft)


def _is_moved(job: RegroupJob, volume: VolumeSpec) -> bool:
    """Return whether a job takes a volume out of its source."""
    return job.rest is None or volume.name in job.unit.all_volumes or volume.slot in job.unit.slots


def _make_plan(job: RegroupJob, source: CopyStore, target: CopyStore) -> RegroupPlan | None:
    if source.snapshot is None:
        return None
    moved = tuple(each for each in source.snapshot.volumes if _is_moved(job, each))
    rest = tuple(each for each in source.snapshot.volumes if each not in moved)
    if job.rest and not moved:
        return None
    if target.snapshot is not None:
        raise StoreError(f"cannot move a copy to {job.unit.id}: it has a copy already")
    return RegroupPlan(
        _plan_copy(source, job.unit, moved),
        _plan_copy(source, job.rest, rest) if job.rest else None,
    )


def _plan_copy(source: CopyStore, unit: Unit, volumes: tuple[VolumeSpec, ...]) -> PlannedCopy:
    assert source.snapshot is not None  # noqa: S101 - for the type checker
    snapshot = replace(source.snapshot, unit=unit, volumes=volumes)
    if snapshot.is_damaged:
        return PlannedCopy(snapshot, DAMAGED_CHECKSUM)
    return PlannedCopy(snapshot, source.tree_checksum({each.name.encode() for each in volumes}))


def _move_volumes(
    job: RegroupJob, plan: RegroupPlan | None, source: CopyStore, target: CopyStore
) -> None:
    if not source.data.is_dir():
        return
    present = (VolumeSpec(name=each.name) for each in source.data.iterdir())
    volumes = plan.moved.snapshot.volumes if plan else [e for e in present if _is_moved(job, e)]
    files.make_folder(target.data)
    for volume in volumes:
        if (source.data / volume.name).exists():
            shutil.rmtree(target.data / volume.name, ignore_errors=True)
            (source.data / volume.name).rename(target.data / volume.name)
    files.sync_folder(target.data)
    files.sync_folder(source.data)


def _complete(copy: CopyStore, planned: PlannedCopy) -> None:
    copy.set_snapshot(planned.snapshot, planned.tree_checksum)
    copy.recover()
