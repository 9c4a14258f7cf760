"""A follower hub forwards its clients' TCP connections to the leader.

Without a leader, clients wait; if this hub is elected, it forwards them to itself.
Forwarded connections are closed when the leader changes, because a leader that lost
power cannot close them.
"""

import asyncio
import socket
from collections.abc import Callable
from contextlib import closing, suppress

from hub import settings
from hub.api.connections import passing, proxy
from hub.api.connections.passing import Line
from hub.fleet import rates
from hub.fleet.rates import Crowd, Shares
from hub.leadership import seats
from hub.leadership.pulse import Pulse

WAIT_MAX = 30.0
"""Seconds that a client waits for a leader."""
TAKEN_WITHIN = 1.0
"""Seconds to wait for the leader to accept before checking again who leads."""
AGAIN_AFTER = 0.1
CROWD = Crowd()


class Handing:
    """Forwards connections to the leader; ``address`` is this hub's own address."""

    def __init__(self, pulse: Pulse, address: str, log: Callable[[str], None]) -> None:
        self._log = log
        self._unreachable_leader = ""
        self.is_at_door = True
        """Whether this proxy owns the hub's port, and so must not forward to itself."""
        self._heartbeat = pulse
        self._address = address
        self._host = settings.place(address, settings.API_PORT).host
        self._quota = Shares(all_max=CROWD.open_max, each_max=CROWD.address_max)
        self._open: set[asyncio.StreamWriter] = set()
        self._leader = ""

    async def watch(self) -> None:
        """Close forwarded connections whenever the leader changes, until cancelled."""
        while True:
            await self._heartbeat.beat()
            leader = seats.leader(self._heartbeat.seats)
            before, self._leader = self._leader, leader.address if leader else ""
            for stream in tuple(self._open) if before != self._leader else ():
                stream.transport.abort()

    async def hand_on(self, accepted: socket.socket, address: str) -> None:
        """Forward one client connection until it closes."""
        with (
            accepted,
            suppress(OSError),
            self._quota.hold(rates.sender(address)) as reservation,
        ):
            if not reservation.grow(1):
                return
            header = proxy.line(accepted.getpeername(), accepted.getsockname())
            upstream = await self._wait_for_leader(header)
            with closing(upstream[1]):
                client = await asyncio.open_connection(sock=accepted.dup())
                accepted.close()
                await self._pipe(client, upstream)

    async def _wait_for_leader(self, header: bytes) -> Line:
        """Connect to the leader; raise `TimeoutError`, logged once per leader."""
        try:
            async with asyncio.timeout(WAIT_MAX):
                while (upstream := await self._try_connect(header)) is None:  # noqa: ASYNC110
                    await asyncio.sleep(AGAIN_AFTER)
                return upstream
        except TimeoutError:
            if self._leader not in {"", self._unreachable_leader}:
                self._unreachable_leader = self._leader
                problem = f"cannot forward clients from {self._host} to {self._leader}"
                self._log(f"{problem}: check the firewall, and `listen` on both hubs")
            raise

    async def _pipe(self, client: Line, upstream: Line) -> None:
        ends = {client[1], upstream[1]}
        self._open |= ends
        try:
            await passing.join(client, upstream)
        finally:
            self._open -= ends

    async def _try_connect(self, header: bytes) -> Line | None:
        """Return a forwarded connection that the leader accepted, or None to retry."""
        # The leader may be our own previous process, whose database session lingers.
        if not self._leader or (self.is_at_door and self._leader == self._address):
            return None
        leader, upstream = settings.place(self._leader, settings.API_PORT), None
        with suppress(OSError):
            async with asyncio.timeout(TAKEN_WITHIN):
                source = (self._host, 0)
                upstream = await asyncio.open_connection(
                    leader.host, leader.port, local_addr=source
                )
                upstream[1].write(header)
                if await upstream[0].read(1) == proxy.TAKEN:
                    return upstream
        if upstream is not None:
            upstream[1].close()
        return None
