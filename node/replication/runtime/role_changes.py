"""Turns a copy into volumes and back, by renaming folders.

Each method can be repeated from its start after a power cut: a folder that is no longer at its
source has been moved.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from pathlib import Path
from typing import assert_never

from msgspec import Struct
from msgspec.structs import replace

from node.containers.set_aside import SetAside
from node.replication.engine import jobs
from node.replication.engine.jobs import DeleteJob, Job, MarkJob, RenameJob
from node.replication.model import orders
from node.replication.model.models import Snapshot, Unit, VolumeSpec
from node.replication.model.records import Cause, Replacement
from node.replication.runtime import podman_volumes
from node.replication.runtime.podman_volumes import LocalVolume, PodmanVolumes


def staging_folder(unit: Unit) -> str:
    """Return the store's folder for a version that is about to be promoted."""
    return f"{jobs.STAGED_FOLDER}/{unit.key}"


class RoleChanger(Struct, frozen=True, kw_only=True):
    """Changes the role of one unit's data. Methods return notes for the user, or raise."""

    unit: Unit
    volumes: PodmanVolumes
    store: Path
    run_job: Callable[[str, Job], Awaitable[object]]
    """Runs a job for one of the store's folders in the replication process; raises if it fails."""
    skipped: frozenset[int] = frozenset()
    """The numbers that new diverged volumes must not get."""

    async def perform(self, order: orders.RoleOrder) -> list[str]:
        match order:
            case orders.GatherOrder(replacement, cause):
                return await self._gather(replacement, cause)
            case orders.PromoteOrder(snapshot, cause, is_staged):
                source = staging_folder(self.unit) if is_staged else self.unit.key
                return await self._promote(snapshot, cause, source)
            case orders.DivergeOrder(snapshot, cause):
                return await self._diverge(snapshot, cause)
            case orders.DiscardOrder(snapshot):
                return await self._discard(snapshot)
            case orders.DemoteOrder():
                return await self._demote(order.snapshot, order.cause)
            case _:
                assert_never(order)

    async def _gather(self, replacement: Replacement, cause: Cause) -> list[str]:
        notes = []
        if replacement.copy:
            reason = "a copy from before an operator promoted another version"
            copy_cause = Cause(f"{cause.group}-copy", reason, is_replaced=True)
            notes = await self._diverge(replacement.copy, copy_cause)
        await self._run(DeleteJob())
        staging = staging_folder(self.unit)
        await self.run_job(staging, MarkJob(None))
        listing = await self.volumes.listing()
        for name, source in replacement.sources.items():
            if volume := podman_volumes.find_volume(listing, self.unit.deployment, source):
                await self._move_out(volume, self._folder(staging, name))
        return notes

    async def _promote(self, snapshot: Snapshot, cause: Cause, source: str) -> list[str]:
        """Turn a folder of the store into volumes. Volumes in the way are kept as diverged."""
        await self.run_job(source, MarkJob(None))
        staged = [each for each in snapshot.volumes if self._folder(source, each.name).exists()]
        done = {each.name for each in snapshot.volumes} - {each.name for each in staged}
        names = tuple(sorted({*self.unit.volumes, *(each.name for each in staged)} - done))
        existing = await self._existing(replace(self.unit, volumes=names, unmounted=()))
        in_the_way = [volume for name, volume in existing.items() if name not in done]
        notes = await self._keep_as_diverged(in_the_way, cause)
        for spec in staged:
            folder = await self.volumes.create(self.unit.deployment, spec)
            await self._run(RenameJob(str(self._folder(source, spec.name)), folder))
        await self.run_job(source, DeleteJob())
        return notes

    async def _demote(self, snapshot: Snapshot | None, cause: Cause) -> list[str]:
        """Turn the volumes into a copy of ``snapshot``, or with None into diverged volumes."""
        existing = await self._existing(self.unit)
        key = self.unit.key
        if snapshot is None:
            notes = await self._keep_as_diverged(existing.values(), cause)
            await self._run(DeleteJob())
            return notes
        await self._run(MarkJob(None))
        for name in (each.name for each in snapshot.volumes if each.name in existing):
            await self._move_out(existing[name], self._folder(key, name))
        is_whole = all(self._folder(key, each.name).exists() for each in snapshot.volumes)
        await self._run(MarkJob(replace(snapshot, taken_at=0.0) if is_whole else None))
        return []

    async def _discard(self, snapshot: Snapshot) -> list[str]:
        """Delete the data that a move has left here, whether or not it has become a copy."""
        await self._run(DeleteJob())
        existing = await self._existing(self.unit)
        for volume in (existing[each.name] for each in snapshot.volumes if each.name in existing):
            await self.volumes.remove_users(volume)
            await self.volumes.remove(self.unit.deployment, volume)
        return []

    async def _diverge(self, snapshot: Snapshot, cause: Cause) -> list[str]:
        """Turn the copy into diverged volumes."""
        await self._run(MarkJob(None))
        folders = {each: str(self._folder(self.unit.key, each.name)) for each in snapshot.volumes}
        notes = await self._set_aside(folders, cause)
        await self._run(DeleteJob())
        return notes

    async def _run(self, job: Job) -> None:
        await self.run_job(self.unit.key, job)

    async def _existing(self, unit: Unit) -> dict[str, LocalVolume]:
        return podman_volumes.unit_volumes(await self.volumes.listing(), unit)

    def _folder(self, name: str, volume: str) -> Path:
        return self.store / name / jobs.DATA_FOLDER / volume

    async def _move_out(self, volume: LocalVolume, target: Path) -> None:
        await self.volumes.remove_users(volume)
        if not target.exists() or not podman_volumes.is_empty(volume.folder):  # noqa: ASYNC240
            await self._run(RenameJob(volume.folder, str(target)))
        await self.volumes.remove(self.unit.deployment, volume)

    async def _keep_as_diverged(self, volumes: Collection[LocalVolume], cause: Cause) -> list[str]:
        for volume in volumes:
            await self.volumes.remove_users(volume)
        notes = await self._set_aside({each.spec: each.folder for each in volumes}, cause)
        for volume in volumes:
            await self.volumes.remove(self.unit.deployment, volume)
        return notes

    async def _set_aside(self, folders: Mapping[VolumeSpec, str], cause: Cause) -> list[str]:
        deployment = self.unit.deployment
        notes = []
        filled = {k: v for k, v in folders.items() if not podman_volumes.is_empty(v)}
        empty = tuple(sorted({*self.unit.volumes} & {e.name for e in folders if e not in filled}))
        for spec, folder in filled.items():
            origin = SetAside(
                volume=spec.name,
                group=cause.group,
                reason=cause.reason,
                empty=empty,
                is_partial=cause.is_partial,
                seed=spec.seed,
                slot=spec.slot,
                path=spec.path,
                revision=spec.revision,
                tail=cause.tail,
                is_replaced=cause.is_replaced,
            )
            name, target = await self.volumes.create_diverged(deployment, origin, self.skipped)
            await self._run(RenameJob(folder, target))
            notes.append(
                f"the data that volume {spec.name} had here is kept in {deployment}/{name}"
            )
        return notes
