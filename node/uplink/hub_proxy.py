"""A TCP proxy to the hub and broker, for neighbours that cannot reach them.

The mesh's port number forwards to the hub, and the next port to the broker; no other
destination is possible. TLS is end to end, so the proxy sees no content, and the client
still verifies the hub's certificate.

A connection to the mesh's port that does not begin with TLS is for image sharing, replication or
unlocking.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from urllib.parse import urlsplit

from msgspec import Struct

from edge.documents import HubSite
from edge.encryption import labels
from edge.errors import Unreachable
from edge.mqtt import dial
from edge.trust import shared_port
from netmesh import addresses, netlink
from node.desired.agent import Agent
from node.uplink import https, hub_connection
lazy from edge.encryption import unlockers

MAX_CONNECTIONS = 128
"""The most proxied connections: two per neighbour, if only this device has an uplink."""
CONNECT_TIMEOUT = 5.0  # seconds
LISTEN_RETRY_DELAY = 10.0  # seconds
CHUNK_BYTES = 64 * 1024  # bytes
FIRST_BYTES_TIMEOUT = 10.0  # seconds
TLS_FIRST_BYTE = b"\x16"
type UpstreamResolver = Callable[[HubSite], tuple[str, int]]


class HubProxy(Struct, kw_only=True):
    """Forwards neighbours' TCP connections to the hub and the broker."""

    agent: Agent
    port: int
    accept_non_tls: Callable[[bytes, asyncio.StreamReader, int], Awaitable[None]]
    """Takes over a connection, given its first byte and its descriptor, which is then closed."""
    is_listening: bool = False
    _connections: int = 0

    async def run(self) -> None:
        """Serve until cancelled; while a port is in use, report that and keep trying."""
        has_failed = False
        while True:
            try:
                # `async with` would wait for the neighbours' connections, which never end.
                with (
                    closing(await self._listen(_hub, self.port)),
                    closing(await self._listen(hub_connection.broker_address, self.port + 1)),
                ):
                    self.is_listening = True
                    if has_failed:
                        self.agent.problems.resolve("hub-proxy")
                    await asyncio.Event().wait()
            except OSError as error:
                if not has_failed:
                    self._report_problem(error)
                has_failed = True
            await asyncio.sleep(LISTEN_RETRY_DELAY)

    def _report_problem(self, error: OSError) -> None:
        summary = f"cannot start the hub proxy, share images or receive volume copies: {error}"
        advice = f"on {self.agent.device.name}: free TCP ports {self.port} and {self.port + 1}"
        self.agent.emit_event("weak", "network", summary)
        self.agent.problems.report("hub-proxy", summary, advice)

    async def _listen(self, target: UpstreamResolver, port: int) -> asyncio.Server:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._connections += 1
            try:
                with suppress(OSError, EOFError, Unreachable):  # TimeoutError is an OSError
                    if self._connections <= MAX_CONNECTIONS:
                        await self._dispatch(reader, writer, target)
            finally:
                self._connections -= 1
                writer.close()

        return await asyncio.start_server(serve, port=port)

    async def _dispatch(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, target: UpstreamResolver
    ) -> None:
        async with asyncio.timeout(FIRST_BYTES_TIMEOUT):
            first = await reader.readexactly(1)
            if target is _hub and first != TLS_FIRST_BYTE:
                await self.accept_non_tls(first, reader, writer.get_extra_info("socket").fileno())
                return
        trust = self.agent.ledger.trust
        if trust is not None and trust.hubs and self._may_use_site_address(writer):
            proxy = self.agent.device.proxy
            routes = shared_port.routes(trust.hubs, has_proxy=proxy is not None)
            if target is not _hub:  # an older neighbour's MQTT cannot use the shared port
                routes = tuple(sorted(routes, key=shared_port.is_shared))
            targets = [dial.DialTarget(*target(each), proxy=proxy) for each in routes]
            await _forward(reader, writer, targets, first)

    def _may_use_site_address(self, client: asyncio.StreamWriter) -> bool:
        """Return False for a client outside the site, if the site has an encrypted device.

        The hub unlocks a device that connects from its site's address, which a proxy lends out.
        """
        ledger = self.agent.ledger
        site_labels = (ledger.labels_of(each.device) for each in ledger.plan_members)
        if not (self.agent.device.is_encrypted or any(map(labels.is_encrypted, site_labels))):
            return True
        local = client.get_extra_info("sockname")[0]
        remote = client.get_extra_info("peername")[0]
        network = netlink.read_network_state()
        is_routed = ":" not in remote and unlockers.is_private(remote)  # another VLAN of the site
        is_tunnelled = local in addresses.vpn_addresses(network)
        return addresses.is_on_same_lan(network, local, remote) or (is_routed and not is_tunnelled)


async def _forward(
    reader: asyncio.StreamReader,
    writer: asyncio.StreamWriter,
    targets: Sequence[dial.DialTarget],
    first: bytes,
) -> None:
    """Connect to the hub and pass bytes both ways, from ``first`` on, until either side ends."""
    sock = await dial.open_first(
        "", targets, tls=None, check_certificate=None, within=CONNECT_TIMEOUT
    )
    hub_reader, hub_writer = await asyncio.open_connection(sock=sock)
    try:
        for each in (writer, hub_writer):
            each.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        hub_writer.write(first)
        async with asyncio.TaskGroup() as both:
            both.create_task(_copy(reader, hub_writer))
            both.create_task(_copy(hub_reader, writer))
    except* OSError, EOFError:
        pass
    finally:
        hub_writer.close()


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    while chunk := await reader.read(CHUNK_BYTES):
        writer.write(chunk)
        await writer.drain()
    raise EOFError("the neighbour or the hub closed the proxied connection")


def _hub(site: HubSite) -> tuple[str, int]:
    parts = urlsplit(site.url)
    return parts.hostname or "", parts.port or https.DEFAULT_PORT
