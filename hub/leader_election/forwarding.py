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
from hub.api.connections import forwarding, proxy_protocol
from hub.api.connections.forwarding import StreamPair
from hub.fleet import rate_limits
from hub.fleet.rate_limits import ConnectionLimits, ResourceQuota
from hub.leader_election.heartbeat import HubHeartbeat

WAIT_FOR_LEADER_TIMEOUT = 30.0
"""Seconds that a client waits for a leader."""
CONNECT_TIMEOUT = 1.0
"""Seconds to wait for a connection to the leader hub before checking again which hub leads."""
RETRY_DELAY = 0.1
CONNECTION_LIMITS = ConnectionLimits()


class LeaderProxy:
    """Forwards connections to the leader; ``address`` is this hub's own address."""

    def __init__(self, heartbeat: HubHeartbeat, address: str, log: Callable[[str], None]) -> None:
        self._log = log
        self._unreachable_leader = ""
        self.is_accepting = True
        """Whether this proxy listens on the hub's port. If so, it must not forward there."""
        self._heartbeat = heartbeat
        self._address = address
        self._host = settings.parse_host_port(address, settings.API_PORT).host
        self._quota = ResourceQuota(
            total_max=CONNECTION_LIMITS.open_max, sender_max=CONNECTION_LIMITS.address_max
        )
        self._open: set[asyncio.StreamWriter] = set()
        self._leader = ""

    async def watch_leader(self) -> None:
        """Close forwarded connections whenever the leader changes, until cancelled."""
        while True:
            await self._heartbeat.wait_for_next_heartbeat()
            before = self._leader
            self._leader = self._heartbeat.leader_address()
            if before != self._leader:
                for stream in tuple(self._open):
                    stream.transport.abort()

    async def forward(self, accepted: socket.socket, address: str) -> None:
        """Forward one client connection until it closes."""
        client_key = rate_limits.rate_limit_key(address)
        with accepted, suppress(OSError), self._quota.reserve(client_key) as reservation:
            if not reservation.try_reserve_more(1):
                return
            source = (address, accepted.getpeername()[1])
            header = proxy_protocol.encode_header(source, accepted.getsockname())
            upstream = await self._wait_for_leader(header)
            with closing(upstream[1]):
                client = await asyncio.open_connection(sock=accepted.dup())
                accepted.close()
                await self._pipe(client, upstream)

    async def _wait_for_leader(self, header: bytes) -> StreamPair:
        """Connect to the leader hub, retrying until a `TimeoutError`, which is logged only once."""
        try:
            async with asyncio.timeout(WAIT_FOR_LEADER_TIMEOUT):
                while (upstream := await self._try_connect(header)) is None:  # noqa: ASYNC110
                    await asyncio.sleep(RETRY_DELAY)
                return upstream
        except TimeoutError:
            if self._leader not in {"", self._unreachable_leader}:
                self._unreachable_leader = self._leader
                problem = f"cannot forward clients from {self._host} to {self._leader}"
                self._log(f"{problem}: check the firewall and the `listen` setting of both hubs")
            raise

    async def _pipe(self, client: StreamPair, upstream: StreamPair) -> None:
        ends = {client[1], upstream[1]}
        self._open |= ends
        try:
            await forwarding.pipe_streams(client, upstream)
        finally:
            self._open -= ends

    async def _try_connect(self, header: bytes) -> StreamPair | None:
        """Return a forwarded connection that the leader accepted, or None to retry."""
        # The leader may be our own previous process, whose database session lingers.
        if not self._leader or (self.is_accepting and self._leader == self._address):
            return None
        leader = settings.parse_host_port(self._leader, settings.API_PORT)
        upstream = None
        with suppress(OSError):
            async with asyncio.timeout(CONNECT_TIMEOUT):
                upstream = await asyncio.open_connection(
                    leader.host, leader.port, local_addr=(self._host, 0)
                )
                upstream[1].write(header)
                if await upstream[0].read(1) == proxy_protocol.ACK:
                    return upstream
        if upstream is not None:
            upstream[1].close()
        return None
