"""A device with two containers and a LAN neighbour as namespaces, with real conntrack."""

import os
import socket
import subprocess
from contextlib import ExitStack

import pytest

from edge.model import Port
from node.containers.network.veth import ContainerEndpoint
from node.network import nft_table, stale_connections
from node.network.conntrack import ConnectionCleaner
from node.network.firewall import Firewall
from tests.support import namespaces
from tests.support.lan import ip

PORTS = (Port(host=80, container=81), Port(host=5514, container=514, protocol="udp"))
CALLER, SERVER = (
    ContainerEndpoint(
        name=name,
        address=f"240.0.0.{octet}",
        slot=f"shop/{name}.1",
        deployment="shop",
        workload=name,
        ports=ports,
    )
    for name, octet, ports in (("web", 2, ()), ("db", 3, PORTS))
)
DEVICE, DEVICE_6 = "192.0.2.1", "2001:db8::1"


class Device:
    """A device with the containers web and db, and a machine on its LAN."""

    def __init__(self, stack):
        self.stack = stack
        self.firewall, self.cleaner = Firewall(), ConnectionCleaner()

    def name(self, machine):
        return f"conntrack-{os.getpid()}-{machine}"

    def ip(self, machine, *commands):
        command = ["ip", "-n", self.name(machine), "-batch", "-"]
        subprocess.run(command, input="\n".join(commands), text=True, check=True)

    def entered(self):
        return namespaces.entered(f"/run/netns/{self.name('device')}")

    def socket(self, machine, kind=socket.SOCK_STREAM, family=socket.AF_INET):
        path = f"/run/netns/{self.name(machine)}"
        return self.stack.enter_context(namespaces.open_socket(path, kind, family))

    def apply(self, state):
        table = nft_table.build_table(state)
        backends = stale_connections.current_backends(state, self.cleaner.backends)
        with self.entered():
            write = self.firewall.apply_table_changes
            (write if self.firewall.applied else self.firewall.replace_table)(table)
            self.cleaner.close_stale_connections(table, backends)

    def restart_daemon(self):
        self.firewall, self.cleaner = Firewall(), ConnectionCleaner()

    def connect(self, machine, address, mark=0):
        """Return the caller's and the server's end of a new connection to db."""
        listener = self.socket("db")
        listener.bind(("", 81))
        listener.listen()
        caller = self.socket(machine)
        caller.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        caller.connect(address)
        return caller, self.stack.enter_context(listener.accept()[0])


@pytest.fixture
def device():
    with ExitStack() as stack:
        made = Device(stack)
        for machine in ("device", "web", "db", "lan"):
            ip("netns", "add", made.name(machine))
            stack.callback(ip, "netns", "delete", made.name(machine))
        inner = "fd54:7574:7469:"
        for machine, link, own, gateway, own_6, gateway_6 in (
            ("web", "tt2", "240.0.0.2", "240.0.0.1", f"{inner}:2", f"{inner}:1"),
            ("db", "tt3", "240.0.0.3", "240.0.0.1", f"{inner}:3", f"{inner}:1"),
            ("lan", "eth0", "192.0.2.9", DEVICE, "2001:db8::9", DEVICE_6),
        ):
            made.ip(
                "device",
                f"link add {link} up type veth peer name eth0 netns {made.name(machine)}",
                f"address add {gateway} peer {own} dev {link}",
                f"address add {gateway_6} peer {own_6} dev {link} nodad",
            )
            made.ip(
                machine,
                "link set eth0 up",
                f"address add {own} peer {gateway} dev eth0",
                f"address add {own_6} peer {gateway_6} dev eth0 nodad",
                f"route add default via {gateway}",
            )
        made.ip("device", "link set lo up", "route add default via 192.0.2.9")
        with made.entered():
            forward = ["net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1"]
            subprocess.run(["sysctl", "-q", *forward], check=True)
        yield made
