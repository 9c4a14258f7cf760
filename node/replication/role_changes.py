"""Turns a copy into volumes and back, by renaming folders. Only `discard` deletes data.

Each function can be repeated from its start after a power cut: a folder that is no longer at its
source has been moved.
"""

from collections.abc import Awaitable, Callable
from pathlib import Path

from msgspec import Struct

from node.replication import podman_volumes
from node.replication.engine.jobs import DATA_FOLDER, DeleteJob, Job, MarkJob, RenameJob
from node.replication.models import Snapshot, Unit
from node.replication.podman_volumes import LocalVolume, PodmanVolumes


class RoleChanger(Struct, frozen=True, kw_only=True):
    """Changes the role of one unit's data. Methods return notes for the user, or raise."""

    unit: Unit
    volumes: PodmanVolumes
    store: Path
    run: Callable[[Job], Awaitable[object]]
    """Runs a job for the unit in the replication process, and raises if it fails."""

    async def promote(self, snapshot: Snapshot) -> list[str]:
        """Turn the copy into volumes. Volumes that are in the way are kept as diverged."""
        await self.run(MarkJob(None))
        staged = [each for each in snapshot.volumes if self._copy_of(each.name).exists()]
        done = {each.name for each in snapshot.volumes} - {each.name for each in staged}
        names = tuple(sorted({*self.unit.volumes, *(each.name for each in staged)} - done))
        listing = await self.volumes.listing()
        existing = podman_volumes.unit_volumes(
            listing, Unit(id="", slots=self.unit.slots, volumes=names)
        )
        notes = []
        for name, volume in existing.items():
            if name not in done:
                notes += await self._keep_as_diverged(volume)
        for spec in staged:
            folder = await self.volumes.create(self.unit.deployment, spec)
            await self.run(RenameJob(str(self._copy_of(spec.name)), folder))
        await self.run(DeleteJob())
        return notes

    async def demote(self, snapshot: Snapshot | None) -> list[str]:
        """Turn the volumes into a copy of ``snapshot``, or with None into diverged volumes."""
        existing = podman_volumes.unit_volumes(await self.volumes.listing(), self.unit)
        if snapshot is None:
            notes = [
                e for volume in existing.values() for e in await self._keep_as_diverged(volume)
            ]
            await self.run(DeleteJob())
            return notes
        moving = [existing[each.name] for each in snapshot.volumes if each.name in existing]
        await self.run(MarkJob(None))
        for volume in moving:
            await self.volumes.remove_users(volume)
            if not self._copy_of(volume.spec.name).exists() or not podman_volumes.is_empty(
                volume.folder
            ):
                await self.run(RenameJob(volume.folder, str(self._copy_of(volume.spec.name))))
            await self.volumes.remove(self.unit.deployment, volume)
        is_whole = all(self._copy_of(each.name).exists() for each in snapshot.volumes)
        await self.run(MarkJob(snapshot if is_whole else None))
        return []

    async def discard(self, snapshot: Snapshot) -> list[str]:
        """Delete the data that a move has left here, whether or not it has become a copy."""
        await self.run(DeleteJob())
        existing = podman_volumes.unit_volumes(await self.volumes.listing(), self.unit)
        for volume in (existing[each.name] for each in snapshot.volumes if each.name in existing):
            await self.volumes.remove_users(volume)
            await self.volumes.remove(self.unit.deployment, volume)
        return []

    async def diverge(self, snapshot: Snapshot) -> list[str]:
        """Turn the copy into diverged volumes."""
        await self.run(MarkJob(None))
        folders = {each.name: str(self._copy_of(each.name)) for each in snapshot.volumes}
        notes = [e for name, folder in folders.items() for e in await self._set_aside(name, folder)]
        await self.run(DeleteJob())
        return notes

    def _copy_of(self, volume: str) -> Path:
        return self.store / self.unit.key / DATA_FOLDER / volume

    async def _keep_as_diverged(self, volume: LocalVolume) -> list[str]:
        await self.volumes.remove_users(volume)
        notes = await self._set_aside(volume.spec.name, volume.folder)
        await self.volumes.remove(self.unit.deployment, volume)
        return notes

    async def _set_aside(self, volume: str, folder: str) -> list[str]:
        if podman_volumes.is_empty(folder):
            return []
        name, target = await self.volumes.create_diverged(self.unit.deployment, volume)
        await self.run(RenameJob(folder, target))
        return [f"the data that volume {volume} had here is kept in {self.unit.deployment}/{name}"]
