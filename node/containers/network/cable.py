"""An address of its own for each container, and the cable that joins it to its device.

Podman makes the container without a network; its runtime then calls `cable.sh`, before
the first process and at every start, and that joins both by a pair of interfaces: no
bridge, on which containers would reach each other past all rules, and none of Podman's
own rules. Which traffic passes is in `node.network.table`.
"""

import ipaddress
from collections.abc import Iterable

from msgspec import Struct, field

from edge.errors import ConfigError
from edge.install import hook
from edge.model import Port
from edge.names import DeploymentName, Slot, WorkloadName
from edge.placement.ports import of_containers
from node.containers.replica import Replica

ADDRESS_LABEL = hook.ADDRESS
"""The same word is the annotation by which Podman knows whom to call the hook for."""
PORTS_LABEL, NAME_LABEL = "tutti.ports", "tutti.hostname"
SUBNET, SUBNET_6 = "240.0.0.", "fd54:7574:7469::"
"""Nobody else's: LANs, VPNs and phone networks do not use 240 to 255."""
GATE = SUBNET + "1"
FIRST, LAST = 2, 253
TRIAL = 254
"""The place that `edge-node install` tries the cable with."""


class Plug(Struct, frozen=True, kw_only=True):
    """A container of ours whose names we write, running or not."""

    name: str
    address: str
    """Its own; "" on the device's network."""
    slot: Slot
    deployment: DeploymentName
    workload: WorkloadName
    host_name: str = ""
    """What it calls itself."""
    ports: tuple[Port, ...] = ()


class Places(Struct):
    """Which addresses are taken here; the next one is not one that was free just now.

    Whoever still talks to a container that is gone must not reach another one.
    """

    taken: dict[str, Plug] = field(default_factory=dict)
    """By the container's name."""
    _seen: frozenset[str] = frozenset()
    _last: int = 0

    def look(self, seen: Iterable[Plug]) -> frozenset[str]:
        """Take in which containers there are; return the names of those that went."""
        now = {each.name: each for each in seen}
        gone = self._seen - now.keys()
        self._seen = frozenset(now)
        self.taken = {k: v for k, v in self.taken.items() if k not in gone} | now
        if not self._last:
            self._last = max((place(each.address) for each in now.values()), default=0)
        return gone

    def allot(self, replica: Replica, name: str, host_name: str) -> Plug:
        """Return a new container's address; raise `ConfigError` without any left."""
        if replica.workload.network == "host":
            return self._keep(replica, name, host_name, "")
        used = {place(e.address) for e in self.taken.values() if e.name != name}
        count = LAST - FIRST + 1
        later = range(max(self._last + 1, FIRST), LAST + 1)
        free = (each for each in (*later, *range(FIRST, LAST + 1)) if each not in used)
        number = next(free, 0)
        if not number:
            problem = f"cannot give {replica.slot} an address: {count} containers"
            raise ConfigError(f"{problem} of this device have one, which is the most")
        self._last = number
        return self._keep(replica, name, host_name, f"{SUBNET}{number}")

    def _keep(self, replica: Replica, name: str, host_name: str, address: str) -> Plug:
        # It may replace a container of the same name, whose absence is then no news.
        self._seen -= {name}
        self.taken[name] = plug = Plug(
            name=name,
            address=address,
            slot=replica.slot,
            deployment=replica.deployment,
            workload=WorkloadName(replica.workload.name),
            host_name=host_name,
            ports=of_containers(replica.workload),
        )
        return plug


def place(address: str) -> int:
    """Return the last number of an address, 0 for none."""
    return int(address.rpartition(".")[2] or 0)


def sixth(address: str) -> str:
    """Return the IPv6 address of the container that has this one."""
    return str(ipaddress.IPv6Address(f"{SUBNET_6}{place(address)}"))


def spelled(ports: Iterable[Port]) -> str:
    """Return ports as a label has them: Podman shows none without its own network."""
    return " ".join(
        f"{each.address}|{each.host}|{each.container}|{each.protocol}" for each in ports
    )


def read(label: str) -> tuple[Port, ...]:
    """Return what `spelled` wrote."""
    found = (word.split("|") for word in label.split())
    return tuple(
        Port(
            address=address,
            host=int(host),
            container=int(container),
            protocol="udp" if protocol == "udp" else "tcp",
        )
        for address, host, container, protocol in found
    )
