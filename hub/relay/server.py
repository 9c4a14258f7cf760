"""The UDP relay process: forwards datagrams on the ports that the hub configures.

Each line on stdin is the full table as JSON: port → the public keys of both ends. Each
line on stdout lists the ports on which both ends are active, whenever that changes. The
process exits when stdin closes, so it never outlives the hub.
"""

import asyncio
import base64
import socket
import sys
from contextlib import suppress

import msgspec

from hub.relay.routing import PortRouter
from netmesh.udp import open_udp_socket

DATAGRAM_MAX = 65535
DATAGRAMS_PER_READ = 64
"""Datagrams handled on one port before other ports are served."""
MAX_PORT_TABLE_BYTES = 1 << 20
"""The size limit of the port configuration that the hub sends; 1,000 ports need a tenth of it."""
ACTIVITY_CHECK_INTERVAL = 5.0
"""Seconds between checks which ports are active."""
GatewayKeysByPort = dict[int, tuple[str, str]]


class UdpRelay:
    """The relay's open UDP ports and their routing state."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[socket.socket, PortRouter]] = {}

    def set_ports(self, table: GatewayKeysByPort) -> None:
        """Open and close UDP ports to match the port table from the hub."""
        loop = asyncio.get_running_loop()
        keys = {
            port: (base64.urlsafe_b64decode(f"{a}="), base64.urlsafe_b64decode(f"{b}="))
            for port, (a, b) in table.items()
        }
        for port, (sock, router) in list(self._open.items()):
            if keys.get(port) != router.keys:
                loop.remove_reader(sock)
                sock.close()
                del self._open[port]
        for port in keys.keys() - self._open.keys():
            try:
                sock = open_udp_socket(("", port))
            except OSError as error:
                sys.stderr.write(f"cannot relay on UDP port {port}: {error}\n")
                continue
            router = PortRouter(keys=keys[port])
            self._open[port] = sock, router
            loop.add_reader(sock, _forward, sock, router)

    async def report_active_ports(self) -> None:
        """Print the active ports whenever they change, until cancelled."""
        reported: list[int] = []
        while True:
            await asyncio.sleep(ACTIVITY_CHECK_INTERVAL)
            for _, router in self._open.values():
                router.update_is_active()
            active = sorted(port for port, (_, e) in self._open.items() if e.is_active)
            if active != reported:
                sys.stdout.write(f"{msgspec.json.encode(active).decode()}\n")
                sys.stdout.flush()
                reported = active


def _forward(sock: socket.socket, router: PortRouter) -> None:
    for _ in range(DATAGRAMS_PER_READ):
        try:
            datagram, source = sock.recvfrom(DATAGRAM_MAX)
        except OSError:  # no datagram is left, or a peer is unreachable
            return
        for target in router.route(datagram, source[:2]):
            with suppress(OSError):  # UDP tolerates loss
                sock.sendto(datagram, target)


async def main() -> None:
    """Apply the port tables from stdin until it closes."""
    relay = UdpRelay()
    reader = asyncio.StreamReader(limit=MAX_PORT_TABLE_BYTES)
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    async with asyncio.TaskGroup() as group:
        watching = group.create_task(relay.report_active_ports())
        while line := await reader.readline():
            relay.set_ports(msgspec.json.decode(line, type=GatewayKeysByPort))
        watching.cancel()


if __name__ == "__main__":
    asyncio.run(main())
