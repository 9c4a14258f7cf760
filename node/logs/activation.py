"""Loads the log forwarder only on a device that runs a collector, to save memory."""

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from msgspec import Struct, field

from edge.model import ReplicaStatus
from node.containers.log_config import LogLocations
from node.desired.agent import Agent

if TYPE_CHECKING:
    from node.logs.forwarding.service import LogForwarder


class LogForwardingActivator(Struct):
    """Starts the log forwarder when a collector is assigned to this device."""

    agent: Agent
    folders: LogLocations
    clock: Callable[[], float]
    on_status_change: Callable[[], None]
    _forwarder: "LogForwarder | None" = None
    _due: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self) -> None:
        """Start forwarding, or refresh its permissions, if the device has a collector."""
        if any(each.workload.logs_from for each in self.agent.replicas()):
            self._load().refresh()
            self._due.set()

    def annotate(self, statuses: tuple[ReplicaStatus, ...]) -> tuple[ReplicaStatus, ...]:
        """Add each collector's current problem to the reasons of its replicas."""
        return self._forwarder.annotate(statuses) if self._forwarder else statuses

    async def run(self, *, has_copies: bool) -> None:
        """Forward logs on demand; ``has_copies`` starts at once, to resume or to clean up."""
        if has_copies:
            self._due.set()
        while True:
            await self._due.wait()
            self._due.clear()
            await self._load().run()

    def _load(self) -> "LogForwarder":
        from node.logs.forwarding.service import LogForwarder  # noqa: PLC0415 - saves memory

        self._forwarder = self._forwarder or LogForwarder(
            self.agent, self.folders, self.clock, self.on_status_change
        )
        return self._forwarder
