"""Performs `promote --from`: stages the chosen version, and waits until it is the original."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from msgspec.structs import replace

from edge.errors import ConfigError, EdgeError
from edge.placement import data_moves
from edge.remote.bodies import PromoteVolumeRequest, VolumeVersion
from node.containers import set_aside, stored_volumes
from node.replication.engine.jobs import DeleteJob, ExportJob
from node.replication.model.inputs import UnitInput
from node.replication.model.models import Unit, VolumeSpec
from node.replication.rules import promotion, restoring
from node.replication.runtime import podman_volumes, role_changes
from node.replication.runtime.service import ReplicationService

IDLE_TIMEOUT = 25.0
SWAP_TIMEOUT = 600.0
POLL_INTERVAL = 0.1
type Confirm = Callable[[], Awaitable[None]]


async def wait_until(is_done: Callable[[], object], seconds: float) -> bool:
    """Poll a condition; return False if the time is up first."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while not is_done():  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(POLL_INTERVAL)
    return bool(is_done())


def export_job(deployment: str, volumes: tuple[str, ...], version: VolumeVersion) -> ExportJob:
    """Return the job that writes out volumes of a restore point or a copy."""
    if not version.id.isalnum() or version.kind not in {"point", "copy"}:
        raise ConfigError(f"cannot find version {version.id!r}; see `edgectl volumes`")
    if version.kind == "point":
        return ExportJob(deployment, volumes, point=version.id)
    return ExportJob(deployment, volumes, copy=version.id)


class VersionPromoter:
    """Promotes one version. Methods raise `EdgeError`, and change nothing before the swap."""

    def __init__(
        self,
        service: ReplicationService,
        request: PromoteVolumeRequest,
        source: VolumeVersion,
        confirm: Confirm | None = None,
    ) -> None:
        self._service = service
        self._coordinator = service.coordinator
        self._request = request
        self._source = source
        self._confirm = confirm
        self._problem = f"cannot promote {request.reference}"

    async def run(self) -> str:
        """Make the version the original; return a line for the user."""
        coordinator = self._coordinator
        inputs = coordinator.require_unit(self._request)
        unit = inputs.unit
        record = inputs.record
        promotion.require_replaceable(inputs)
        if unit.id in coordinator.reserved or (record and record.is_in_transit):
            raise ConfigError(f"{self._problem}: {promotion.BUSY}")
        coordinator.reserved.add(unit.id)
        try:
            coordinator.loop.wakeup.set()  # the next step cancels any upload or restore
            if not await wait_until(lambda: not coordinator.backups.activities(unit), IDLE_TIMEOUT):
                raise ConfigError(f"{self._problem}: {promotion.BUSY}")
            is_own_copy = self._source.kind == "copy" and self._source.id == unit.key
            text = await (self._promote_copy(unit) if is_own_copy else self._promote_other(unit))
        finally:
            coordinator.reserved.discard(unit.id)
        previous = inputs.primary.notice.generation if inputs.primary and inputs.settings else 0
        if not await wait_until(lambda: self._is_swapped(unit, previous), SWAP_TIMEOUT):
            advice = "it continues by itself; see `edgectl ps`"
            raise ConfigError(f"the promotion of {self._request.reference} is unfinished: {advice}")
        return text

    async def _promote_copy(self, unit: Unit) -> str:
        if self._confirm:
            await self._confirm()
        await self._wait_until_idle(unit)
        self._coordinator.inspect_copy(self._request.deployment, self._request.volume)
        await self._wait_until_idle(unit)
        return self._coordinator.promote(self._request)

    async def _promote_other(self, unit: Unit) -> str:
        request = self._request
        staging = role_changes.staging_folder(unit)
        await self._service.require(staging, DeleteJob())
        try:
            if self._source.kind == "volumes":
                specs, empty = await self._describe_volumes(unit)
                is_whole = {*unit.volumes} <= {*empty, *(each.name for each in specs)}
                request = replace(request, allow_empty=request.allow_empty or is_whole)
            elif self._source.kind == "backup":
                specs = await self._restore_backup()
            else:
                job = export_job(unit.deployment, unit.all_volumes, self._source)
                result = await self._service.require(staging, replace(job, slots=unit.slots))
                specs = result.volumes
            if self._confirm:
                await self._confirm()
            await self._wait_until_idle(unit)
            inputs = self._coordinator.require_unit(request)
            if inputs.unit.id != unit.id:
                raise ConfigError(f"{self._problem}: the deployment has changed; try again")
            if self._source.kind != "volumes":
                specs = restoring.with_excluded_volumes(inputs, specs)
            return self._coordinator.promote(request, specs)
        except EdgeError, asyncio.CancelledError:
            self._service.discard_folder(staging)
            raise

    async def _restore_backup(self) -> tuple[VolumeSpec, ...]:
        inputs = self._coordinator.require_unit(self._request)
        if not inputs.backup.is_enabled:
            raise ConfigError(f"{self._problem}: its workload has no `backup` table")
        if not self._source.id.isalnum():
            raise ConfigError(f"cannot find backup {self._source.id!r}; see `edgectl volumes`")
        backup = await self._coordinator.backups.stage(inputs, self._source.id)
        return restoring.usable_volumes(inputs.unit, backup)

    async def _describe_volumes(self, unit: Unit) -> tuple[tuple[VolumeSpec, ...], set[str]]:
        """Return the chosen volumes under their new names, and those that the version had empty."""
        listing = await self._service.volumes.listing()
        sources = self._source.volumes
        present = podman_volumes.unit_volumes(listing, unit)
        specs = []
        empty = set[str]()
        for name, source in sources.items():
            volume = podman_volumes.find_volume(listing, unit.deployment, source)
            if volume is None and source == name:  # declared, but not created yet
                continue
            anonymous = listing.find(unit.deployment, source)
            is_earlier = anonymous is not None and anonymous.slot in unit.slots
            is_unused = source not in {*unit.all_volumes, *present}
            is_spare = is_unused and (is_earlier or data_moves.is_diverged_volume(source))
            if volume is None or not (source == name or is_spare):
                problem = f"the device has no unused volume {source}"
                raise ConfigError(f"{self._problem}: {problem}; see `edgectl volumes`")
            spec = present[name].spec if name in present else VolumeSpec(name=name)
            if origin := set_aside.read_label(listing.podman[volume.podman_name].labels):
                empty.update(origin.empty)
                spec = replace(spec, seed=origin.seed or spec.seed)
                if origin.slot:
                    spec = replace(
                        spec, slot=origin.slot, path=origin.path, revision=origin.revision
                    )
            if not (name in unit.all_volumes or stored_volumes.is_image_volume_name(name)):
                continue  # it belongs to another unit by now
            specs.append(spec)
        return tuple(specs), empty

    async def _wait_until_idle(self, unit: Unit) -> None:
        def is_idle() -> bool:
            machine = self._coordinator.machines.get(unit.id)
            return machine is None or machine.is_idle

        if not await wait_until(is_idle, IDLE_TIMEOUT):
            self._service.cancel(unit)
            await wait_until(is_idle, IDLE_TIMEOUT)

    def _is_swapped(self, unit: Unit, previous: int) -> bool:
        """Return whether the version is in place, and the previous generation is out of use."""
        record = self._coordinator.records.get(unit.id)
        inputs: UnitInput | None = self._coordinator.inputs.get(unit.id)
        if record and record.role == "promoting":
            return False
        rival = inputs.primary if inputs else None
        return rival is None or rival.notice.generation > previous
