"""Address allocation for the veth pair that connects each container to its device.

Podman creates the container without a network. At every start, before the first
process, an OCI hook (`cable.sh`) creates the veth pair. There is no bridge, on which
containers could bypass the network policy, and none of Podman's firewall rules. The
policy is in `node.network.nft_table`.
"""

import ipaddress
from collections.abc import Iterable

from msgspec import Struct, field

from edge.errors import ConfigError
from edge.install import oci_hook
from edge.model import Port
from edge.names import DeploymentName, Slot, WorkloadName
from edge.placement.ports import container_ports, mapped_service_ports
from node.containers.replica import Replica

ADDRESS_LABEL = oci_hook.CONTAINER_IP_ANNOTATION
"""The label with a container's IP address. As an annotation, it triggers the veth OCI hook."""
PORTS_LABEL = "tutti.ports"
SERVICE_PORTS_LABEL = "tutti.serves"
NAME_LABEL = "tutti.hostname"
SUBNET, SUBNET_6 = "240.0.0.", "fd54:7574:7469::"
"""Prefixes of container addresses. LANs, VPNs and mobile networks do not use 240.0.0.0/4."""
GATEWAY_ADDRESS = SUBNET + "1"
FIRST_HOST_OCTET = 2
LAST_HOST_OCTET = 253
SELFTEST_IP_LAST_OCTET = 254
"""The last octet of the IP address of the test container that `edge-node install` runs."""


class ContainerEndpoint(Struct, frozen=True, kw_only=True):
    """The network identity of a container, running or not: address, names, ports."""

    name: str
    address: str
    """The container's address; "" if it uses the host network."""
    slot: Slot
    deployment: DeploymentName
    workload: WorkloadName
    host_name: str = ""
    ports: tuple[Port, ...] = ()
    service_ports: tuple[Port, ...] = ()
    """See `Container.service_ports`."""

    @property
    def workload_key(self) -> tuple[str, str]:
        return self.deployment, self.workload


class AddressAllocator(Struct):
    """Allocates container addresses round-robin, to avoid reusing a recent one.

    Otherwise a client that still uses a removed container's address could reach a new container.
    """

    taken: dict[str, ContainerEndpoint] = field(default_factory=dict)
    """Container name → its allocated address and ports."""
    _seen: frozenset[str] = frozenset()
    _last: int = 0

    def sync_with_containers(self, endpoints: Iterable[ContainerEndpoint]) -> frozenset[str]:
        """Record the existing containers; return the names of those that are gone."""
        current = {each.name: each for each in endpoints}
        gone = self._seen - current.keys()
        self._seen = frozenset(current)
        self.taken = {k: v for k, v in self.taken.items() if k not in gone} | current
        if not self._last:
            self._last = max((last_ipv4_octet(e.address) for e in current.values()), default=0)
        return gone

    def allocate(self, replica: Replica, name: str, host_name: str) -> ContainerEndpoint:
        """Allocate a new container's address; raise `ConfigError` if none is left."""
        address = "" if replica.workload.network == "host" else self._next_address(replica, name)
        # It may replace a container of the same name, whose removal must not free it.
        self._seen -= {name}
        self.taken[name] = endpoint = ContainerEndpoint(
            name=name,
            address=address,
            slot=replica.slot,
            deployment=replica.deployment,
            workload=WorkloadName(replica.workload.name),
            host_name=host_name,
            ports=container_ports(replica.workload),
            service_ports=mapped_service_ports(replica.workload),
        )
        return endpoint

    def _next_address(self, replica: Replica, name: str) -> str:
        used = {last_ipv4_octet(e.address) for e in self.taken.values() if e.name != name}
        hosts = range(FIRST_HOST_OCTET, LAST_HOST_OCTET + 1)
        later = range(max(self._last + 1, FIRST_HOST_OCTET), LAST_HOST_OCTET + 1)
        number = next((each for each in (*later, *hosts) if each not in used), 0)
        if not number:
            problem = f"cannot give {replica.slot} an address: all {len(hosts)} container"
            raise ConfigError(f"{problem} addresses of this device are in use")
        self._last = number
        return f"{SUBNET}{number}"


def last_ipv4_octet(address: str) -> int:
    """Return the last octet of an IPv4 address, or 0 for ""."""
    return int(address.rpartition(".")[2] or 0)


def ipv6_address(address: str) -> str:
    """Return the IPv6 address of the container with this IPv4 address."""
    return str(ipaddress.IPv6Address(f"{SUBNET_6}{last_ipv4_octet(address)}"))


def encode_ports_label(ports: Iterable[Port]) -> str:
    """Encode published ports as a container label, as Podman does not list ports on a veth."""
    return " ".join(f"{p.address}|{p.host}|{p.container}|{p.protocol}" for p in ports)


def decode_ports_label(label: str) -> tuple[Port, ...]:
    """Decode the published ports stored in a container's label."""
    entries = (word.split("|") for word in label.split())
    return tuple(
        Port(
            address=address,
            host=int(host),
            container=int(container),
            protocol="udp" if protocol == "udp" else "tcp",
        )
        for address, host, container, protocol in entries
    )
