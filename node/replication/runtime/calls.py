"""The operator's commands for copies: list, remove, promote, and back up a volume in use."""

from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path

import msgspec
from msgspec.structs import asdict, replace

from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import (
    ListedPoint,
    ListedVolume,
    MatchedFiles,
    PromoteVolumeRequest,
    VolumeRequest,
    VolumeVersion,
)
from edge.util import decoding, files
from node.replication.engine.jobs import (
    BACKUPS_FOLDER,
    DATA_FOLDER,
    STORE_FOLDER,
    InspectJob,
    RemoveFilesJob,
    RestoreXattrsJob,
)
from node.replication.model.inputs import UnitInput
from node.replication.model.orders import InspectOrder
from node.replication.model.records import UnitRecord
from node.replication.rules import startup
from node.replication.rules.machine import UnitMachine
from node.replication.rules.standby import StandbyRules
from node.replication.runtime import podman_volumes, versions
from node.replication.runtime.coordinator import has_volume
from node.replication.runtime.service import ReplicationService
from node.replication.runtime.versions import Confirm, VersionPromoter
from node.replication.triggers import PROMOTE_REPLY_FILE, PROMOTE_REQUEST_FILE

DELETE_TIMEOUT = 50.0
INSPECT_TIMEOUT = 25.0
SLOW_CHECK_LIFETIME = 600.0
"""Seconds for which a repeated `promote` reuses a check that the first attempt timed out on."""


class CopyCommands:
    """Implements `node.remote.call.Copies`."""

    def __init__(self, service: ReplicationService) -> None:
        self._service = service
        self._coordinator = service.coordinator
        self._slow_check: tuple[UnitMachine | None, float] = (None, 0.0)
        """The unit whose check outlasted the last `promote`, and until when that check is valid."""

    def list_copies(self) -> Iterator[ListedVolume]:
        """Yield each volume of this device's copies."""
        now = self._coordinator.loop.clock()
        for name, record in sorted(self._coordinator.records.items()):
            machine = self._coordinator.machines.get(name)
            rules = machine.state if machine else None
            if record.role != "copy" or not isinstance(rules, StandbyRules) or rules.is_deleted:
                continue
            stored = [each.name for each in rules.copy.volumes] if rules.copy else []
            # A copy from before its volumes were created has none, but can take over too.
            for volume in stored or record.unit.volumes:
                yield ListedVolume(
                    deployment=record.unit.deployment,
                    volume=volume,
                    is_copy=True,
                    age=rules.age(now),
                    is_incomplete=rules.copy is None,
                    is_damaged=rules.copy is not None and rules.copy.is_damaged,
                    group=record.unit.key,
                )

    async def copy_folder(self, group: str, volume: str) -> Path:
        return await self._service.volumes.store_folder() / group / DATA_FOLDER / volume

    async def list_points(self) -> tuple[ListedPoint, ...]:
        points = await self._service.points.list_points()
        return tuple(ListedPoint(**asdict(each)) for each in points)

    def export(
        self,
        volume: VolumeRequest,
        version: VolumeVersion,
        steps: tuple[str, ...] = (),
        *,
        is_listing: bool = False,
    ) -> AbstractAsyncContextManager[Path]:
        job = versions.export_job(volume.deployment, (volume.volume,), version)
        return self._service.export(replace(job, steps=steps, is_listing=is_listing))

    async def delete_copy(self, volume: VolumeRequest) -> bool:
        """Delete the copy that contains a volume; return False if there is none."""
        if (machine := self._coordinator.delete_copy(volume.deployment, volume.volume)) is None:
            return False
        await _wait_until_idle(machine, DELETE_TIMEOUT)
        if machine.order or machine.copy:
            raise ConfigError(f"cannot remove {volume.title} yet; see `edgectl volumes`")
        return True

    def is_handing_over_volume(self, volume: VolumeRequest) -> bool:
        units = self._coordinator.units_in_handover()
        return any(has_volume(each, volume.deployment, volume.volume) for each in units)

    def is_handing_over_replica(self, slot: str) -> bool:
        return any(slot in each.slots for each in self._coordinator.units_in_handover())

    async def remove_files(
        self, folder: Path, pattern: str, *, is_dry_run: bool = False
    ) -> MatchedFiles:
        job = RemoveFilesJob(folder=str(folder), pattern=pattern, is_dry_run=is_dry_run)
        result = await self._service.require(BACKUPS_FOLDER, job, folder.parents[1] / STORE_FOLDER)
        return MatchedFiles(first=result.matches, count=result.match_count)

    async def restore_xattrs(self, staged: Path, folder: Path, *, has_top_folder: bool) -> None:
        job = RestoreXattrsJob(
            staged=str(staged), volume=str(folder), has_top_folder=has_top_folder
        )
        await self._service.require(BACKUPS_FOLDER, job, folder.parents[1] / STORE_FOLDER)

    async def promote(self, request: PromoteVolumeRequest, confirm: Confirm | None = None) -> str:
        """Make a version on this device the original; return a line for the user."""
        if request.source:
            await versions.wait_until(lambda: self._coordinator.is_started, INSPECT_TIMEOUT)
            return await VersionPromoter(self._service, request, request.source, confirm).run()
        coordinator = self._coordinator
        inputs = coordinator.find_unit(request.deployment, request.volume)
        machine, expires_at = self._slow_check
        is_same = inputs is not None and coordinator.machines[inputs.unit.id] is machine
        if not is_same or coordinator.loop.clock() >= expires_at:
            machine = coordinator.inspect_copy(request.deployment, request.volume)
        await _wait_until_idle(machine, INSPECT_TIMEOUT)
        slow = machine if machine and isinstance(machine.order, InspectOrder) else None
        self._slow_check = (slow, coordinator.loop.clock() + SLOW_CHECK_LIFETIME)
        if inputs and inputs.record and await self._has_files_again(inputs.record):
            request = replace(request, allow_empty=True)
        if inputs and not request.allow_empty and (source := await self._find_fallback(inputs)):
            return await self.promote(replace(request, source=source))
        return coordinator.promote(request)

    async def _find_fallback(self, inputs: UnitInput) -> VolumeVersion | None:
        """Return the local copy to promote if a unit without standbys has lost files, or None."""
        if not (inputs.keeps_points and inputs.record and inputs.record.history.vanished):
            return None
        if {*inputs.record.history.vanished} <= {*inputs.backup.exclude}:
            return None
        name = (await self._service.local_copy_folder(inputs.record.unit)).name
        copy = (await self._service.require(name, InspectJob())).snapshot
        return VolumeVersion(kind="copy", id=name) if copy and not copy.is_damaged else None

    async def _has_files_again(self, record: UnitRecord) -> bool:
        """Return whether vanished volumes were restored, or their disk was mounted late."""
        if not (vanished := record.history.vanished):
            return False
        local = podman_volumes.unit_volumes(await self._service.volumes.listing(), record.unit)
        if any(e not in local or podman_volumes.is_empty(local[e].folder) for e in vanished):
            return False
        order = startup.check_order(record, is_boot=True)
        return not (await self._service.check(record.unit, order)).emptied

    async def back_up(self, volume: VolumeRequest) -> str:
        """Back up a volume's unit to its repository now, and return the snapshot's ID."""
        return await self._coordinator.backups.back_up(await self._require_backed_up(volume))

    async def check_repository(self, volume: VolumeRequest) -> str:
        """Return why the backup repository of a volume's unit cannot be used, or ""."""
        inputs = await self._require_backed_up(volume)
        return await self._coordinator.backups.check_repository(inputs)

    async def _require_backed_up(self, volume: VolumeRequest) -> UnitInput:
        await versions.wait_until(lambda: self._coordinator.is_started, INSPECT_TIMEOUT)
        inputs = self._coordinator.find_unit(volume.deployment, volume.volume)
        if inputs is None:
            raise ConfigError(f"no workload on this device uses {volume.title}; see `edgectl ps`")
        if not inputs.backup.is_enabled:
            raise ConfigError(f"no `backup` table covers {volume.title} on this device")
        return inputs

    def snapshot(self, folder: Path, slots: tuple[str, ...]) -> AbstractAsyncContextManager[Path]:
        return self._service.snapshot(folder, slots)

    def answer_local_promotion(self, run: Path) -> None:
        """Handle the request that `edge-node promote` has left in the run folder."""
        with suppress(EdgeError, *decoding.DECODE_ERRORS):
            content = files.read(run / PROMOTE_REQUEST_FILE, at_most=4096) or b""
            files.remove(run / PROMOTE_REQUEST_FILE)
            request = msgspec.json.decode(content, type=PromoteVolumeRequest)
            self._service.spawn(self._promote_and_reply(request, run / PROMOTE_REPLY_FILE))

    async def _promote_and_reply(self, request: PromoteVolumeRequest, reply_file: Path) -> None:
        try:
            reply = (True, await self.promote(request))
        except EdgeError as error:
            reply = (False, str(error))
        files.write(reply_file, msgspec.json.encode(reply))


async def _wait_until_idle(machine: UnitMachine | None, seconds: float) -> None:
    """Wait until a unit has no order in progress, or the time is up."""
    await versions.wait_until(lambda: machine is None or machine.order is None, seconds)
