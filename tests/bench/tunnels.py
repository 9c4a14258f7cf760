"""WireGuard tunnels between a lab's devices, to give a baseline the network path of a container."""

import itertools
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager

from edge.tools.lab import programs
from edge.tools.lab.controller import LabController
from edge.tools.lab.layout import LabLayout
from node.network.wireguard import MTU
from tests.bench import measure
from tests.support import labs

UDP_PORT = "51999"
ROUTING_TABLE = "99"
USERSPACE_PROGRAM = "wireguard-go"


class Tunnels:
    """A full mesh. Like Tutti, it uses the kernel's WireGuard if there is one."""

    def __init__(self, layout: LabLayout) -> None:
        self.implementation = "the kernel's WireGuard"
        self._controller = LabController(layout)
        self._addresses = {node.name: node.address for node in layout.nodes}

    @contextmanager
    def carry(self, port: int) -> Iterator[None]:
        """Route a TCP port's traffic between the devices through tunnels, even if connected."""
        with ExitStack() as cleanup:
            keys = {device: self._create(device, cleanup.callback) for device in self._addresses}
            pairs = list(itertools.permutations(self._addresses, 2))
            for device, peer in pairs:
                address = self._addresses[peer]
                options = f"peer {keys[peer]} allowed-ips {address} endpoint {address}:{UDP_PORT}"
                self._run(device, f"wg set {self._interface(device)} {options}")
            for device, peer in pairs:
                route = f"{self._addresses[peer]} dev {self._interface(device)}"
                self._run(device, f"ip route add {route} table {ROUTING_TABLE}")
            for device, end in itertools.product(self._addresses, ("sport", "dport")):
                rule = f"ipproto tcp {end} {port} table {ROUTING_TABLE}"
                self._run(device, f"ip rule add {rule}")
                cleanup.callback(self._run, device, f"ip rule delete {rule}")
            yield

    def fewest_packets(self) -> int:
        """Return the lowest number of packets that any device has sent through its tunnels."""

        def count_packets(device: str) -> int:
            lines = self._run(device, "cat /proc/net/dev").splitlines()
            (line,) = (each for each in lines if f"{self._interface(device)}:" in each)
            return int(line.partition(":")[2].split()[9])

        return min(map(count_packets, self._addresses))

    def _create(self, device: str, defer: Callable[..., object]) -> str:
        """Create a device's interface, and return its public key."""
        name = self._interface(device)
        if self._succeeds(device, f"ip link add {name} type wireguard"):
            defer(self._run, device, f"ip link delete {name}")
        else:
            self.implementation = USERSPACE_PROGRAM
            command = (programs.find_program(USERSPACE_PROGRAM), "--foreground", name)
            self._controller.start(device, USERSPACE_PROGRAM, command, {"LOG_LEVEL": "error"})
            defer(self._controller.stop_process, device, USERSPACE_PROGRAM)
            labs.wait(lambda: self._succeeds(device, f"wg show {name}"), f"{name} exists")
        key = measure.run(("wg", "genkey"))
        self._run(device, f"wg set {name} listen-port {UDP_PORT} private-key /dev/stdin", input=key)
        self._run(device, f"ip link set {name} mtu {MTU} up")
        return measure.run(("wg", "pubkey"), input=key).strip()

    def _interface(self, device: str) -> str:
        """Return a name that no other lab uses, because all share the folder of control sockets."""
        return "wgb" + "-".join(self._addresses[device].split(".")[1:])

    def _run(self, device: str, command: str, **options: str) -> str:
        prefix = self._controller.machine_exec_prefix(device)
        return measure.run((*prefix, *command.split()), **options)

    def _succeeds(self, device: str, command: str) -> bool:
        words = (*self._controller.machine_exec_prefix(device), *command.split())
        return not subprocess.run(words, capture_output=True, check=False).returncode
