"""How the daemon recognises an updater and an upgrade, before it has loaded the rest."""

import asyncio
from collections.abc import Callable

from msgspec import Struct

from edge.documents.upgrades import UpgradeStatus
from node.desired.agent import Agent
from node.upgrade.exchange import Exchange
from node.upgrade.messages import Record

STARTUP_CHECKS = 20
STARTUP_CHECK_INTERVAL = 3.0


class UpdaterWatcher(Struct):
    """Reads the updater's record until the upgrade service takes over."""

    agent: Agent
    exchange: Exchange
    on_status_change: Callable[[], None]
    record: Record | None = None
    idle_status: UpgradeStatus | None = None
    """The status to report while there is no upgrade; None if the device has no updater."""

    def check_for_upgrade(self) -> bool:
        """Read the record again, and return whether the upgrade service is needed."""
        self.record = record = self.exchange.read_record()
        if record is None:
            return False
        status = UpgradeStatus(
            system=record.system, architecture=record.architecture, capacity=record.capacity
        )
        is_needed = bool(self.agent.ledger.upgrade or record.running or record.phase != "idle")
        if is_needed or status != self.idle_status:
            self.idle_status = status
            self.on_status_change()
        return is_needed


async def poll_after_startup(wake: Callable[[], None]) -> None:
    """Poll for a minute: the updater starts with the daemon, so its record may still change."""
    for _ in range(STARTUP_CHECKS):
        await asyncio.sleep(STARTUP_CHECK_INTERVAL)
        wake()
