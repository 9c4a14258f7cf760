"""Gives each function of this device its ear: a subscription, or ports.

Both put what comes into the function's inbox; `node.runs` has it run.
"""

import asyncio
from http import HTTPStatus

from msgspec import Struct, field

from edge.errors import StoreError
from edge.model import Port, Run, Workload
from edge.names import Slot
from edge.placement import ports
from edge.runs import sources
from edge.services import policy
from node.containers.config import run_files
from node.containers.replica import Replica
from node.desired.agent import Agent
from node.functions import places
from node.functions.listening import Listening
from node.network import permissions
from node.network.table import ADMITTED, EVERY_IPV4, Ear
from node.network.traffic import Traffic
from node.runs.runs import Runs

LOOK_EVERY = 0.05
"""Seconds between looks while a caller waits for the end of a run."""
AGAIN_AFTER = 5.0
"""Seconds until a port that is taken is tried again."""

Cause = tuple[Run | None, tuple[Port, ...], tuple[bool, ...]]
"""Where messages come from; while that stays, a function keeps its ear."""


class Functions(Struct, kw_only=True):
    """All of them."""

    agent: Agent
    runs: Runs
    traffic: Traffic
    changed: asyncio.Event
    """Set after each look at what is to run here."""
    _tasks: dict[Slot, tuple[Cause, asyncio.Task[None]]] = field(default_factory=dict)
    _ears: dict[Slot, Ear] = field(default_factory=dict)

    async def run(self) -> None:
        """Follow which functions there are, until cancelled."""
        async with asyncio.TaskGroup() as group:
            while True:
                self.changed.clear()
                wanted = {
                    each.slot: each
                    for each in self.agent.replicas()
                    if each.workload.run and each.workload.run.is_function
                }
                for slot, (before, task) in list(self._tasks.items()):
                    if slot not in wanted or self._cause(wanted[slot]) != before:
                        task.cancel()
                        if before[1]:  # its ports may be wanted again at once
                            await asyncio.wait([task])
                        del self._tasks[slot]
                        self.runs.troubles.pop(slot, None)
                for slot in wanted.keys() - self._tasks.keys():
                    task = group.create_task(self._hear(wanted[slot]))
                    self._tasks[slot] = (self._cause(wanted[slot]), task)
                await self.changed.wait()

    def _cause(self, function: Replica) -> Cause:
        return *_cause(function.workload), self._broker_permissions(function)

    def _broker_permissions(self, function: Replica) -> tuple[bool, ...]:
        """Return the permissions that an open subscription may depend on.

        When one changes, the subscription is closed and checked again.
        """
        run = function.workload.run
        if not (run and run.topic):
            return ()
        source = sources.read(run.topic)
        reached = policy.reached(
            self.agent.ledger.deployments, function.deployment, function.workload.name
        )
        may_call = any(source.host in {each.name, each.address} for each in reached)
        if may_call or not source.is_address:
            return (may_call,)
        return may_call, permissions.egress_policy(self.agent, function).has_host_access

    async def _hear(self, function: Replica) -> None:
        cause = function.workload.run
        if cause and cause.topic:
            await self._listen(function, cause.topic)
        else:
            await self._open(function)

    async def _listen(self, function: Replica, topic: str) -> None:
        source, ledger = sources.read(topic), self.agent.ledger
        of, workload = function.deployment, function.workload.name
        await Listening(
            client_id=f"{function.slot} on {self.agent.device.name}",
            topic=source.topic,
            inbox=self.runs.inbox(function.slot),
            where=lambda: places.find(
                source,
                policy.reached(ledger.deployments, of, workload),
                self.traffic.view("").table,
            ),
            route=lambda address, port: permissions.egress_policy(
                self.agent, function
            ).route(address, port),
            came=self.runs.woken,
            says=lambda trouble: self._note(function.slot, trouble),
        ).run()

    async def _open(self, function: Replica) -> None:
        """Have its ports open for as long as this task lives.

        Who calls it by name is led to one that the kernel chose; those of the LAN are
        what the manifest says.
        """
        # The server's modules are for devices that have such a function.
        from node.functions.web import Door, Returned  # noqa: PLC0415

        loop = asyncio.get_running_loop()

        def serve(payload: bytes, is_later: bool) -> Returned:
            answer = self._answer(function, payload, is_later=is_later)
            return Returned(*asyncio.run_coroutine_threadsafe(answer, loop).result())

        async def opened(address: str, port: int, mark: int = 0) -> Door:
            while True:
                try:
                    doors.append(Door(port, serve, address=address, mark=mark))
                except OSError as error:
                    which = f"port {port}" if port else "a port"
                    self._note(slot, f"cannot open {which}: {error.strerror}")
                    await asyncio.sleep(AGAIN_AFTER)
                else:
                    return doors[-1]

        slot, workload, doors = function.slot, function.workload, list[Door]()
        try:
            if ports.function_port(workload):
                door = await opened(EVERY_IPV4, 0, ADMITTED)
                own = (function.deployment, workload.name)
                self._ears[slot] = Ear(slot=slot, own=own, port=door.port)
                self._lead()
            for each in ports.of_function(workload):
                await opened(each.address, each.host)
            self._note(slot, "")
            await asyncio.Event().wait()
        finally:
            self._ears.pop(slot, None)
            self._lead()
            for door in doors:
                await asyncio.to_thread(door.close)

    def _lead(self) -> None:
        self.traffic.lead(tuple(self._ears.values()))

    async def _answer(
        self, function: Replica, payload: bytes, *, is_later: bool
    ) -> tuple[int, bytes]:
        """Have a message run; return a status and what the function answers."""
        slot, job = function.slot, f"{function.deployment}/{function.workload.name}"
        try:
            number = self.runs.inbox(slot).put("", payload)
        except StoreError:
            return HTTPStatus.SERVICE_UNAVAILABLE, b""
        self.runs.woken()
        name = f"{job}@m{number}"
        if is_later:
            return HTTPStatus.ACCEPTED, f"{name}\n".encode()
        run = None
        while run is None or run.is_open:
            await asyncio.sleep(LOOK_EVERY)
            run = self.runs.run(slot, name)
        if run.state != "done":
            text = f"{name} {run.state}: {run.reason}\n"
            return HTTPStatus.INTERNAL_SERVER_ERROR, text.encode()
        folder = self.runs.handed
        content = run_files.answer(
            folder, function.deployment, name, function.workload.name
        )
        return HTTPStatus.OK, content

    def _note(self, slot: Slot, trouble: str) -> None:
        """Have people told what is in the way of messages."""
        if self.runs.troubles.get(slot, "") != trouble:
            self.runs.troubles[slot] = trouble
            self.runs.woken()


def _cause(function: Workload) -> tuple[Run | None, tuple[Port, ...]]:
    run = function.run
    if run and run.http:  # callers notice nothing of a new version
        run = Run(http=run.http, http_private=run.http_private)
    return run, ports.of_function(function)
