"""Always there for calls, and small: the rest is imported when the first one comes."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from node.containers.container_spec import Host
from node.containers.runtime import Runtime
from node.desired.agent import Agent
from node.network.traffic import Traffic
from node.runs.runs import Runs

if TYPE_CHECKING:
    from node.remote.switchboard import Switchboard


class Uplink(Protocol):
    """The way to the hub."""

    async def answer(self, frame: bytes) -> bool:
        """Publish a frame of a call; return whether the broker has it."""


@dataclass(slots=True, kw_only=True)
class Calls:
    """The door for operators' commands."""

    agent: Agent
    runtime: Runtime
    host: Host
    podman: str
    status: Callable[[], Mapping[str, object]]
    """Returns what `edge-node status` shows."""
    traffic: Traffic
    runs: Callable[[], Runs]
    on_volumes_changed: Callable[[], None] = lambda: None
    clock: Callable[[], float]
    """Seconds since boot: a wrong date ends no call."""
    _tasks: asyncio.TaskGroup | None = None
    _switchboard: "Switchboard | None" = None
    _answer: Callable[[bytes], Awaitable[bool]] | None = None

    async def run(self, uplink: Uplink) -> None:
        """Serve calls until cancelled."""
        self._answer = uplink.answer
        async with asyncio.TaskGroup() as tasks:
            self._tasks = tasks
            await asyncio.Event().wait()

    def receive(self, payload: bytes) -> None:
        """Take in a frame that the hub passed on."""
        if self._tasks is None or self._answer is None:
            return
        if self._switchboard is None:
            self._switchboard = self._open(self._tasks, self._answer)
        self._switchboard.receive(payload)

    def _open(
        self, tasks: asyncio.TaskGroup, answer: Callable[[bytes], Awaitable[bool]]
    ) -> "Switchboard":
        from node.remote.call import Place
        from node.remote.switchboard import Switchboard

        place = Place(
            agent=self.agent,
            runtime=self.runtime,
            host=self.host,
            podman=self.podman,
            status=self.status,
            traffic=self.traffic,
            runs=self.runs,
            on_volumes_changed=self.on_volumes_changed,
        )
        return Switchboard(place=place, tasks=tasks, publish=answer, clock=self.clock)
