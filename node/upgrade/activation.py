"""Starts the upgrade service when it is first needed, so that an idle daemon does not import it."""

import asyncio
from typing import TYPE_CHECKING

from msgspec import Struct, field

from edge.documents.upgrades import UpgradeStatus
from node.upgrade import boot_counter
from node.upgrade.context import UpgradeContext

if TYPE_CHECKING:
    from node.upgrade.service import UpgradeService

STARTUP_CHECKS, STARTUP_CHECK_INTERVAL = 20, 3.0
"""The updater starts with the daemon, so its record may appear or change in the first minute."""


class UpgradeActivator(Struct):
    """Stands in for the upgrade service until the device has an updater and an upgrade."""

    context: UpgradeContext
    started_at: float
    boot_features: tuple[str, ...] = field(default_factory=boot_counter.detect_features)
    _service: "UpgradeService | None" = None
    _status: UpgradeStatus | None = None
    _started: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        """Wait until the service is needed, then run it until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._run_service())
            for _ in range(STARTUP_CHECKS):
                await asyncio.sleep(STARTUP_CHECK_INTERVAL)
                self.wake()

    async def _run_service(self) -> None:
        await self._started.wait()
        if self._service is not None:
            await self._service.run()

    def wake(self) -> None:
        """Handle a change of status. At startup, call it before any document can arrive."""
        if self._service is not None:
            self._service.wakeup.set()
        elif record := self.context.exchange.read_record():
            before = self._status
            self._status = UpgradeStatus(
                system=record.system, architecture=record.architecture, capacity=record.capacity
            )
            if self.context.agent.ledger.upgrade or record.running or record.phase != "idle":
                from node.upgrade.service import UpgradeService

                self._service = UpgradeService(self.context, record, self.started_at)
                self._started.set()
            if self.status != before:
                self.context.on_status_change()

    def allows_network_fallback(self) -> bool:
        """Return whether a new container may use Podman's network."""
        return self._service is None or self._service.allows_network_fallback()

    def is_updater_busy(self) -> bool:
        """Return whether the updater works on a request of the upgrade service."""
        return self._service is not None and self._service.is_updater_busy

    @property
    def status(self) -> UpgradeStatus | None:
        """Return the status to report; None if the device has no updater."""
        return self._service.status if self._service else self._status
