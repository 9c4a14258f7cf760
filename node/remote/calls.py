"""Receives remote calls (exec, logs…), and imports their handlers on the first one."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

from node.containers.container_spec import HostSettings
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.network.manager import NetworkManager
from node.reconcile.loop import Reconciler
from node.runs.scheduler import JobScheduler

if TYPE_CHECKING:
    from node.remote.call import Copies
    from node.remote.dispatcher import CallDispatcher
    from node.remote.handlers import Handler


class HubUplink(Protocol):
    """The connection to the hub."""

    async def publish_session_frame(self, frame: bytes) -> bool:
        """Publish a remote call's frame over MQTT; return whether the broker accepted it."""


@dataclass(slots=True, kw_only=True)
class RemoteCallServer:
    """Receives operators' remote calls and starts the dispatcher on demand."""

    agent: Agent
    runtime: Runtime
    host: HostSettings
    podman: str
    status: Callable[[], Mapping[str, object]]
    """Returns what `edge-node status` shows."""
    traffic: NetworkManager
    runs: Callable[[], JobScheduler]
    reconciler: Callable[[], Reconciler] | None = None
    on_volumes_changed: Callable[[], None] = lambda: None
    reboot: "Handler | None" = None
    copies: "Callable[[], Copies] | None" = None
    has_copies: Callable[[], bool] = lambda: False
    failure_log: Path | None = None
    pause_folder: Path | None = None
    clock: Callable[[], float]
    """Returns seconds since boot, so that a wall clock change cannot time out a call."""
    _tasks: asyncio.TaskGroup | None = None
    _dispatcher: "CallDispatcher | None" = None
    _publish: Callable[[bytes], Awaitable[bool]] | None = None

    async def run(self, uplink: HubUplink) -> None:
        """Serve operators' remote calls (exec, logs…) until cancelled."""
        self._publish = uplink.publish_session_frame
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            await asyncio.Event().wait()

    def handle_incoming_frame(self, payload: bytes) -> None:
        """Handle a frame of a remote call (exec, logs…) that the hub forwarded."""
        if self._tasks is None or self._publish is None:
            return
        if self._dispatcher is None:
            self._dispatcher = self._create_dispatcher(self._tasks, self._publish)
        self._dispatcher.receive(payload)

    def _create_dispatcher(
        self, tasks: asyncio.TaskGroup, publish: Callable[[bytes], Awaitable[bool]]
    ) -> "CallDispatcher":
        from node.remote.call import HandlerContext
        from node.remote.dispatcher import CallDispatcher

        context = HandlerContext(
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            podman=self.podman,
            status=self.status,
            traffic=self.traffic,
            runs=self.runs,
            reconciler=self.reconciler,
            on_volumes_changed=self.on_volumes_changed,
            reboot=self.reboot,
            copies=self.copies,
            has_copies=self.has_copies,
            failure_log=self.failure_log,
            pause_folder=self.pause_folder,
        )
        return CallDispatcher(context=context, tasks=tasks, publish=publish, clock=self.clock)
