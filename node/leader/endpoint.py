"""The Unix sockets on which programs learn their role, one for each workload with ``leader``.

A socket needs no authentication, because its folder is mounted only into that workload's
containers. The folder outlives the daemon, so a running container finds the next daemon's socket at
the same path.
"""

import asyncio
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Protocol

import msgspec

from edge.names import Slot
from edge.util import decoding
from edge.util.async_events import wait_for_event
from node.containers.container_spec import LEADER_SOCKET_NAME
from node.lazy_service import OptionalService
from node.leader.messages import Report, RoleAnswer
from node.telemetry import custom_metrics, endpoint
from node.telemetry.custom_metrics import ErrorResponse

CONNECTIONS_MAX = 8
"""For each workload. Further connections wait, so that a flood cannot use up the descriptors."""
MIN_REQUEST_INTERVAL = 0.01  # seconds; keeps a flood from delaying the lease renewals
UNKNOWN_REQUEST = ErrorResponse("send GET /role or POST /role", "404 Not Found")


class RoleSource(Protocol):
    """The part of `node.failover.leaders.LeaderCoordinator` that the sockets use."""

    on_step: Callable[[], None]

    @property
    def slots(self) -> Iterable[Slot]: ...
    def report(self, slot: Slot, report: Report) -> None: ...
    def answer(self, slot: Slot, *, is_for_report: bool = True) -> RoleAnswer: ...


class LeaderSockets(OptionalService):
    """Serves the leader socket of each replica on this device."""

    def __init__(self, folder: Path, coordinator: RoleSource) -> None:
        self._folder = folder
        self._coordinator = coordinator
        self._listeners: dict[Slot, socket.socket] = {}
        self._new: asyncio.Queue[Slot] = asyncio.Queue()
        self._stepped = asyncio.Event()
        coordinator.on_step = self.wake

    def wake(self) -> None:
        """Open the sockets of new replicas, and wake the long polls to check for a role change."""
        for slot in self._coordinator.slots:
            if slot not in self._listeners:
                folder = self._folder / slot.partition("@")[0]
                with suppress(OSError):  # a full disk; the next step tries again
                    folder.mkdir(parents=True, exist_ok=True)
                    self._listeners[slot] = endpoint.listen(folder, LEADER_SOCKET_NAME)
                    self._new.put_nowait(slot)
        self._stepped.set()
        self._stepped.clear()

    async def run(self) -> None:
        """Accept requests on every replica's socket until cancelled."""
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    group.create_task(self._accept(await self._new.get(), group))
        finally:
            for listener in self._listeners.values():
                listener.close()

    async def _accept(self, slot: Slot, group: asyncio.TaskGroup) -> None:
        loop = asyncio.get_running_loop()
        free = asyncio.Semaphore(CONNECTIONS_MAX)
        while True:
            await free.acquire()
            connection, _ = await loop.sock_accept(self._listeners[slot])
            task = group.create_task(self._serve(slot, connection))
            task.add_done_callback(lambda _: free.release())
            await asyncio.sleep(MIN_REQUEST_INTERVAL)

    async def _serve(self, slot: Slot, connection: socket.socket) -> None:
        with connection, suppress(OSError, TimeoutError):
            async with asyncio.timeout(endpoint.REQUEST_TIMEOUT):
                request = await _read_request(connection)
            if isinstance(request, ErrorResponse):
                response = request.to_http_bytes
            else:
                response = await self._answer(slot, request)
            async with asyncio.timeout(endpoint.REQUEST_TIMEOUT):
                await asyncio.get_running_loop().sock_sendall(connection, response)

    async def _answer(self, slot: Slot, report: Report | None) -> bytes:
        coordinator = self._coordinator
        if report:
            coordinator.report(slot, report)
            loop = asyncio.get_running_loop()
            deadline = loop.time() + report.wait
            while coordinator.answer(slot).version == report.seen and loop.time() < deadline:
                await wait_for_event(self._stepped, deadline - loop.time())
        answer = coordinator.answer(slot, is_for_report=report is not None)
        return custom_metrics.json_response(msgspec.json.encode(answer))


async def _read_request(connection: socket.socket) -> Report | ErrorResponse | None:
    """Read an HTTP request; return the posted report, an error, or None for ``GET``."""
    loop = asyncio.get_running_loop()
    data = b""
    while (body := custom_metrics.parse_body(data)) is None:
        more = await loop.sock_recv(connection, custom_metrics.REQUEST_MAX_BYTES)
        if not more:
            raise ConnectionResetError
        data += more
    if data.startswith(b"GET /role "):
        return None
    if not data.startswith(b"POST /role "):
        return UNKNOWN_REQUEST
    if isinstance(body, ErrorResponse):
        return body
    try:
        return msgspec.json.decode(body, type=Report)
    except decoding.DECODE_ERRORS as error:
        return ErrorResponse(f"invalid report: {error}")
