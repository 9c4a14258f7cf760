"""The operator's commands for copies: list, remove, promote, and back up a volume in use."""

import asyncio
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, suppress
from pathlib import Path

import msgspec

from edge import files
from edge.errors import ConfigError, EdgeError
from edge.remote.bodies import ListedVolume, PromoteVolumeRequest, VolumeRequest
from node.replication.machine import UnitMachine
from node.replication.orders import InspectOrder
from node.replication.service import ReplicationService
from node.replication.triggers import PROMOTE_REPLY_FILE, PROMOTE_REQUEST_FILE

DELETE_TIMEOUT, INSPECT_TIMEOUT, POLL_INTERVAL = 50.0, 25.0, 0.1
SLOW_CHECK_LIFETIME = 600.0
"""Seconds for which another attempt to promote uses a check that outlasted the first attempt."""


class CopyCommands:
    """Implements `node.remote.call.Copies`."""

    def __init__(self, service: ReplicationService) -> None:
        self._service, self._coordinator = service, service.coordinator
        self._slow_check: tuple[UnitMachine | None, float] = (None, 0.0)
        """The unit whose check outlasted the last promotion, and until when that check counts."""

    def list_copies(self) -> Iterator[ListedVolume]:
        """Yield each volume of this device's copies."""
        now = self._coordinator.loop.clock()
        for name, record in sorted(self._coordinator.records.items()):
            machine = self._coordinator.machines.get(name)
            if record.role != "copy" or machine is None or machine.standby.is_deleted:
                continue
            rules = machine.standby
            age = (
                max(0.0, now - rules.taken_at)
                if rules.copy and rules.taken_at is not None
                else None
            )
            for volume in (
                [e.name for e in rules.copy.volumes] if rules.copy else record.unit.volumes
            ):
                yield ListedVolume(
                    deployment=record.unit.deployment,
                    volume=volume,
                    is_copy=True,
                    age=age,
                    is_incomplete=rules.copy is None,
                    is_damaged=rules.copy is not None and rules.copy.is_damaged,
                )

    async def delete_copy(self, volume: VolumeRequest) -> bool:
        """Delete the copy that contains a volume; return False if there is none."""
        if not self._coordinator.delete_copy(volume.deployment, volume.volume):
            return False
        inputs = self._coordinator.find_unit(volume.deployment, volume.volume)
        machine = self._coordinator.machines[inputs.unit.id] if inputs else None
        await _wait_until_idle(machine, DELETE_TIMEOUT)
        if machine and (machine.order or machine.standby.copy):
            raise ConfigError(f"cannot remove {volume.title} yet; see `edgectl volumes`")
        return True

    async def promote(self, request: PromoteVolumeRequest) -> str:
        """Make this device's version the original; return a line for the user."""
        coordinator = self._coordinator
        inputs = coordinator.find_unit(request.deployment, request.volume)
        machine, expires_at = self._slow_check
        is_same = inputs is not None and coordinator.machines[inputs.unit.id] is machine
        if not is_same or coordinator.loop.clock() >= expires_at:
            machine = coordinator.inspect_copy(request.deployment, request.volume)
        await _wait_until_idle(machine, INSPECT_TIMEOUT)
        slow = machine if machine and isinstance(machine.order, InspectOrder) else None
        self._slow_check = (slow, coordinator.loop.clock() + SLOW_CHECK_LIFETIME)
        return coordinator.promote(request)

    def snapshot(self, folder: Path, slots: tuple[str, ...]) -> AbstractAsyncContextManager[Path]:
        return self._service.snapshot(folder, slots)

    def answer_local_promotion(self, run: Path) -> None:
        """Handle the request that `edge-node promote` has left in the run folder."""
        with suppress(EdgeError, msgspec.MsgspecError):
            content = files.read(run / PROMOTE_REQUEST_FILE, at_most=4096) or b""
            files.remove(run / PROMOTE_REQUEST_FILE)
            request = msgspec.json.decode(content, type=PromoteVolumeRequest)
            self._service.spawn(self._promote_and_reply(request, run / PROMOTE_REPLY_FILE))

    async def _promote_and_reply(self, request: PromoteVolumeRequest, reply_file: Path) -> None:
        try:
            reply = (True, await self.promote(request))
        except ConfigError as error:
            reply = (False, str(error))
        files.write(reply_file, msgspec.json.encode(reply))


async def _wait_until_idle(machine: UnitMachine | None, seconds: float) -> None:
    """Wait until a unit has no order in progress, or the time is up."""
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while machine and machine.order is not None:  # noqa: ASYNC110 - it has no event
                await asyncio.sleep(POLL_INTERVAL)
