"""The names, addresses and paths of a lab.

All of them are derived from the lab's name, its /24 subnet and its nodes, so a lab
whose record is damaged can still be found and removed by name.

* The namespaces are ``<lab>-lan`` (the switch) and ``<lab>-<machine>``. Lab names have
  no hyphen, so the namespaces of two labs cannot be confused.
* ``.1`` is the host and the registry, ``.2`` the hub and ``.3`` the broker. Further
  servers start at ``.5``, nodes at ``.11`` and guests (`edge.tools.lab.network.guests`) at
  ``.231``. Clients count down from ``.230``. A MAC address is the IP address with a locally
  administered prefix, so it is the same after every boot.
* No machine gets ``.10``, so that a site can use it as its floating address.
* A machine's disk is ``folder``, which survives a power loss. Its memory is ``run``, a
  tmpfs, which does not. Sockets are in ``run``, because their paths must be short.

This module does no I/O; the environment is passed in.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path

from edge import names
from edge.errors import LabError, LabMissing

DEFAULT_LAB_NAME = "lab"
DEFAULT_SUBNET = "10.90.0.0/24"
SUBNET_POOLS = ("10.90.0.0/16", "172.30.0.0/16", "192.168.0.0/16", "198.18.0.0/15")
"""The IP ranges in which to look for a free subnet for a lab, in order.

The last range is reserved for network benchmarks, so it is free even in companies that route all
the others.
"""
DEFAULT_SITE = "lab"
DEFAULT_NODE_COUNT = 3
HUB_MACHINE_NAME = "hub"
BROKER_MACHINE_NAME = "broker"
DATABASE_MACHINE_NAME = "db"
PROXY_MACHINE_NAME = "proxy"
BOARD_PROFILE = "board"
DISK_PROFILE = "disk"
PROFILES = (BOARD_PROFILE, DISK_PROFILE)
LAN = "lan"
REGISTRY_PORT = 5000
RUN_DIR = Path("/run/tutti")  # fixed, because a Unix socket path has at most 108 bytes

SUBNET_PREFIX_LENGTH = 24
HOST_IP_OCTET = 1
HUB_IP_OCTET = 2
BROKER_IP_OCTET = 3
SWITCH_IP_OCTET = 4  # used only with guests, as the DHCP server's address
OPTIONAL_SERVER_IP_OCTETS = {
    "hub2": 5,
    "hub3": 6,
    DATABASE_MACHINE_NAME: 7,
    "broker2": 8,
    PROXY_MACHINE_NAME: 9,
}
"""Name of each optional lab server → the last octet of its IP address."""
MAX_HUBS = 3
FLOATING_IP_OCTET = 10
FIRST_NODE_IP_OCTET = 11
FIRST_VM_IP_OCTET = 231
LAST_USABLE_IP_OCTET = 254  # .255 is the broadcast address
MAX_NODES = FIRST_VM_IP_OCTET - FIRST_NODE_IP_OCTET
MAX_VMS = LAST_USABLE_IP_OCTET - FIRST_VM_IP_OCTET + 1
# Interface names have at most 15 characters, and the host's is called <lab>-lan.
LAB_NAME_PATTERN = re.compile(r"[a-z][a-z0-9]{0,10}")
RESERVED_LAB_NAMES = frozenset({"netns", "cni"})  # Podman's own namespaces: netns-<uuid>
NETWORK_DELAY_PATTERN = re.compile(r"(?P<least>\d{1,6})(ms)?(-(?P<most>\d{1,6})ms)?")
MAX_NETWORK_DELAY = 60.0  # seconds
MIN_STALL = 0.01  # seconds; the kernel's timer tick
MAX_STALL = 3600.0
MS_PER_SECOND = 1000
NODE_NAME_PATTERN = re.compile(r"n[1-9][0-9]{0,2}")
CLIENT_NAME_PATTERN = re.compile(r"c[1-9][0-9]{0,2}")


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSpec:
    """The name and site of a lab node or client, before it has an address."""

    name: str
    site: str


@dataclass(frozen=True, slots=True, kw_only=True)
class LabMachine:
    """One machine of a lab, with its addresses and paths.

    ``site`` is empty for servers such as the hub. Inside the machine's namespace, its
    network interface is ``eth0``.
    """

    name: str
    site: str
    address: str
    mac: str
    namespace: str
    folder: Path
    run: Path
    is_board: bool = False
    """Whether the machine has the limits of `edge.tools.lab.board`."""
    has_disk_image: bool = False
    """Whether ``folder`` is a file system of its own (`edge.tools.lab.board.disk`)."""

    @property
    def port(self) -> str:
        """The interface name of this machine's port on the lab's bridge (a veth end)."""
        return self.name

    @property
    def has_podman(self) -> bool:
        """Whether the machine runs containers: only nodes do."""
        return bool(NODE_NAME_PATTERN.fullmatch(self.name))

    @property
    def namespace_path(self) -> Path:
        """The path of the machine's network namespace, for ``nsenter --net``."""
        return Path("/run/netns") / self.namespace

    @property
    def state(self) -> Path:
        """The folder on the machine's disk where its program keeps state."""
        return self.folder / "state"

    @property
    def podman_config_dir(self) -> Path:
        """Podman's configuration folder, which is also its home directory."""
        return self.folder / "etc"

    @property
    def runtime(self) -> Path:
        """The path of this machine's wrapper script for the OCI runtime (runc or crun)."""
        return self.podman_config_dir / "runtime"

    @property
    def podman_storage_dir(self) -> Path:
        """The folder where Podman stores this machine's images and containers (``--root``)."""
        return self.folder / "containers"

    @property
    def podman_networks_dir(self) -> Path:
        """The folder with the machine's Podman network definitions."""
        return self.folder / "networks"

    @property
    def podman_runroot(self) -> Path:
        """The folder for Podman's temporary container state (``--runroot``)."""
        return self.run / "run"

    @property
    def podman_tmpdir(self) -> Path:
        """Podman's temporary folder (``--tmpdir``). conmon's exit files are in its ``exits``."""
        return self.run / "tmp"

    @property
    def socket(self) -> Path:
        """The socket of Podman's API."""
        return self.run / "podman.sock"


@dataclass(frozen=True, slots=True, kw_only=True)
class LabLayout:
    """The names, addresses and paths of a lab. Create it with `build_lab_layout`."""

    name: str
    subnet: IPv4Network
    node_specs: tuple[NodeSpec, ...]
    home: Path
    servers: tuple[str, ...] = ()
    """Names of this lab's optional server machines, such as ``hub2`` or ``db``."""
    client_specs: tuple[NodeSpec, ...] = ()
    profile: str | None = None
    proxied_site: str | None = None
    """The site whose only way out is the HTTP proxy on the machine ``proxy``."""
    is_encrypted: bool = False
    """Whether the join tokens that the lab creates ask for encryption."""

    @property
    def folder(self) -> Path:
        """The lab's persistent folder: ``lab.json``, machine disks, registry and logs."""
        return self.home / self.name

    @property
    def run(self) -> Path:
        """The lab's runtime folder below /run, with sockets and each machine's tmpfs."""
        return RUN_DIR / self.name

    @property
    def definition_file(self) -> Path:
        """The file that stores the lab's definition."""
        return self.folder / "lab.json"

    @property
    def pid_records_dir(self) -> Path:
        """The folder with one PID record for each process that the lab started."""
        return self.folder / "processes"

    @property
    def logs(self) -> Path:
        """The folder with the output of the lab's processes."""
        return self.folder / "logs"

    @property
    def registry_folder(self) -> Path:
        """The folder with the configuration and images of the lab's container registry."""
        return self.folder / "registry"

    @property
    def switch_namespace(self) -> str:
        """The name of the lab bridge's network namespace. The host's veth has the same name."""
        return f"{self.name}-{LAN}"

    @property
    def host_address(self) -> str:
        """The host's address in the lab, which is every machine's default gateway."""
        return str(self.subnet[HOST_IP_OCTET])

    @property
    def floating_address(self) -> str:
        """A free address for `edgectl site address`."""
        return str(self.subnet[FLOATING_IP_OCTET])

    @property
    def host_mac(self) -> str:
        """The MAC of the host's interface into the lab."""
        return mac_address(self.subnet[HOST_IP_OCTET])

    @property
    def registry(self) -> str:
        """The registry as written in image references, such as ``10.90.0.1:5000``."""
        return f"{self.host_address}:{REGISTRY_PORT}"

    @property
    def hub(self) -> LabMachine:
        """The machine that runs ``edge-hub``."""
        return self._machine(HUB_MACHINE_NAME, HUB_IP_OCTET)

    @property
    def broker(self) -> LabMachine:
        """The machine that runs a separate MQTT broker."""
        return self._machine(BROKER_MACHINE_NAME, BROKER_IP_OCTET)

    @property
    def nodes(self) -> tuple[LabMachine, ...]:
        """The machines that run containers, in the order of their numbers."""
        return tuple(
            self._machine(node.name, FIRST_NODE_IP_OCTET + int(node.name[1:]) - 1, node.site)
            for node in self.node_specs
        )

    @property
    def clients(self) -> tuple[LabMachine, ...]:
        """The machines on the LAN that are not part of the fleet, like a till or a sensor."""
        return tuple(
            self._machine(client.name, FIRST_VM_IP_OCTET - int(client.name[1:]), client.site)
            for client in self.client_specs
        )

    @property
    def machines(self) -> tuple[LabMachine, ...]:
        """All machines: hub, broker, further servers, nodes, clients."""
        servers = (self._machine(name, OPTIONAL_SERVER_IP_OCTETS[name]) for name in self.servers)
        return (self.hub, self.broker, *servers, *self.nodes, *self.clients)

    def machines_of_kind(self, kind: str) -> tuple[LabMachine, ...]:
        """Return the lab's machines of one kind: hubs, brokers or database."""
        return tuple(each for each in self.machines if each.name.startswith(kind))

    def hub_or_broker_host(self, kind: str) -> str:
        """Return the hub's or broker's IP address; with several of them, their shared host name."""
        first, *others = self.machines_of_kind(kind)
        return f"{kind}.{self.name}.tutti.test" if others else first.address

    def machine(self, name: str) -> LabMachine:
        """Return the machine called ``name``; raise `LabMissing` if there is none."""
        for machine in self.machines:
            if machine.name == name:
                return machine
        known = ", ".join(machine.name for machine in self.machines)
        raise LabMissing(f"cannot find {name} in lab {self.name}: its machines are {known}")

    def _machine(self, name: str, octet: int, site: str = "") -> LabMachine:
        address = self.subnet[octet]
        is_node = bool(NODE_NAME_PATTERN.fullmatch(name))
        return LabMachine(
            name=name,
            site=site,
            address=str(address),
            mac=mac_address(address),
            namespace=f"{self.name}-{name}",
            folder=self.folder / "machines" / name,
            run=self.run / name,
            is_board=self.profile == BOARD_PROFILE and is_node,
            has_disk_image=self.profile in PROFILES and is_node,
        )


def mac_address(address: IPv4Address) -> str:
    """Derive a stable MAC address from an IP address.

    02 marks a locally administered unicast address; the second byte stands for Tutti.
    """
    return ":".join(f"{byte:02x}" for byte in (0x02, 0x54, *address.packed))


def build_lab_layout(
    name: str, subnet: str, nodes: tuple[NodeSpec, ...], home: Path, servers: tuple[str, ...] = ()
) -> LabLayout:
    """Validate a lab's definition and return its layout, or raise `LabError`."""
    check_lab_name(name)
    if not nodes:
        raise LabError(f"cannot create lab {name} without nodes: ask for at least one node")
    network = _network(subnet)
    return LabLayout(name=name, subnet=network, node_specs=nodes, home=home, servers=servers)


def put_behind_proxy(lab: LabLayout, site: str) -> LabLayout:
    """Return the layout with an HTTP proxy in front of one of its sites."""
    sites = sorted({node.site for node in lab.node_specs})
    if site not in sites:
        raise LabError(f"cannot put site {site} behind a proxy: choose one of {', '.join(sites)}")
    others = (server for server in lab.servers if server != PROXY_MACHINE_NAME)
    return replace(lab, servers=(*others, PROXY_MACHINE_NAME), proxied_site=site)


def add_machine(lab: LabLayout, site: str | None, *, is_client: bool) -> tuple[LabLayout, str]:
    """Return the layout with one more node or client, and the name of that machine."""
    sites = sorted({node.site for node in lab.node_specs})
    if site is None:
        if len(sites) > 1:
            raise LabError(f"cannot choose a site: the lab has {', '.join(sites)}; add --site")
        site = sites[0]
    if not names.is_name(site):
        raise LabError(f"cannot use {site!r} as a site: use lower-case letters, digits and hyphens")
    if len(lab.node_specs) + len(lab.client_specs) >= MAX_NODES:
        raise LabError(f"cannot add a machine: a lab has at most {MAX_NODES} nodes and clients")
    if not is_client:
        node = NodeSpec(name=f"n{len(lab.node_specs) + 1}", site=site)
        return replace(lab, node_specs=(*lab.node_specs, node)), node.name
    if site not in sites:
        raise LabError(f"cannot add a client to site {site}: choose one of {', '.join(sites)}")
    client = NodeSpec(name=f"c{len(lab.client_specs) + 1}", site=site)
    return replace(lab, client_specs=(*lab.client_specs, client)), client.name


def check_lab_name(name: str) -> None:
    """Raise `LabError` unless ``name`` is a valid lab name."""
    if not LAB_NAME_PATTERN.fullmatch(name) or name in RESERVED_LAB_NAMES:
        rule = "use a letter, then at most 10 letters or digits, all lower-case"
        raise LabError(f"cannot name a lab {name!r}: {rule}")


def find_free_subnet(taken: Collection[IPv4Network]) -> str:
    """Return the first unused subnet, preferring the default one."""
    for pool in SUBNET_POOLS:
        for subnet in IPv4Network(pool).subnets(new_prefix=SUBNET_PREFIX_LENGTH):
            if not any(subnet.overlaps(other) for other in taken):
                return str(subnet)
    raise LabError("cannot find a free subnet for the lab: this host uses all private ranges")


def labs_dir(environ: Mapping[str, str]) -> Path:
    """Return the folder that holds the labs of this host, one subfolder each.

    That is ``EDGE_LAB_HOME`` if set, else ``tutti/labs`` below ``XDG_STATE_HOME`` or ``/var/lib``.
    """
    if chosen := environ.get("EDGE_LAB_HOME"):
        home = Path(chosen)
    else:
        home = Path(environ.get("XDG_STATE_HOME") or "/var/lib") / "tutti" / "labs"
    if not home.is_absolute():
        raise LabError(f"cannot keep labs in {home}: EDGE_LAB_HOME must be absolute")
    return home


def parse_nodes(count: int | None, sites: str | None) -> tuple[NodeSpec, ...]:
    """Parse ``--nodes`` and ``--site a:3,b:2``. If both are given, they must agree.

    Nodes are numbered across all sites: ``n1`` … ``n5``.
    """
    default_size = DEFAULT_NODE_COUNT if count is None else count
    sizes = _site_sizes(sites) if sites else {DEFAULT_SITE: default_size}
    total = sum(sizes.values())
    if count is not None and count != total:
        problem = f"cannot create {count} nodes: --site {sites} adds up to {total}"
        raise LabError(f"{problem}; pass only --nodes or only --site")
    if not 1 <= total <= MAX_NODES:
        raise LabError(f"cannot create {total} nodes: a lab has 1 to {MAX_NODES} nodes")
    node_sites = [site for site, size in sizes.items() for _ in range(size)]
    return tuple(NodeSpec(name=f"n{i}", site=site) for i, site in enumerate(node_sites, start=1))


def parse_server_options(hubs: int, database: str | None, broker: str | None) -> tuple[str, ...]:
    """Return the extra servers for ``--hubs``, ``--database`` and ``--broker``."""
    if not 1 <= hubs <= MAX_HUBS:
        raise LabError(f"cannot create {hubs} hubs: a lab has 1 to {MAX_HUBS} hubs")
    if hubs > 1 and database == "sqlite":
        raise LabError("cannot share SQLite among hubs: use --database postgresql")
    return (
        *(f"{HUB_MACHINE_NAME}{number}" for number in range(2, hubs + 1)),
        *([DATABASE_MACHINE_NAME] if hubs > 1 or database == "postgresql" else ()),
        *([f"{BROKER_MACHINE_NAME}2"] if broker == "cluster" else ()),
    )


def parse_percent(text: str) -> float:
    """Parse ``20%`` or ``20`` into a percentage from 0 to 100."""
    try:
        percent = float(text.removesuffix("%"))
    except ValueError:
        percent = -1.0
    if not 0 <= percent <= 100:  # noqa: PLR2004 - per cent
        raise LabError(f"cannot use {text!r} as packet loss: use 0% to 100%")
    return percent


def parse_delay(text: str) -> tuple[float, float]:
    """Parse ``50ms-250ms`` or ``100ms`` into minimum and maximum seconds."""
    parts = NETWORK_DELAY_PATTERN.fullmatch(text)
    if parts is None:
        raise LabError(f"cannot delay by {text!r}: use 100ms, 50ms-250ms, or 0")
    least = float(parts["least"]) / MS_PER_SECOND
    most = float(parts["most"] or parts["least"]) / MS_PER_SECOND
    if most < least or most > MAX_NETWORK_DELAY:
        span = f"at most {MAX_NETWORK_DELAY:g} s, with the smaller value first"
        raise LabError(f"cannot delay by {text!r}: use {span}")
    return least, most


def parse_stall(text: str) -> float:
    """Parse ``2.5`` or ``2.5s`` into seconds."""
    try:
        seconds = float(text.removesuffix("s"))
    except ValueError:
        seconds = 0.0
    if not MIN_STALL <= seconds <= MAX_STALL:
        raise LabError(f"cannot stall for {text!r}: use {MIN_STALL:g} to {MAX_STALL:g} seconds")
    return seconds


def parse_partition_groups(args: Sequence[str]) -> tuple[tuple[str, ...], ...]:
    """Parse ``n1,n2 n3`` or ``n1,n2 | n3`` into groups of machine names."""
    groups = " ".join(args).replace("|", " ").split()
    return tuple(tuple(filter(None, group.split(","))) for group in groups)


def _site_sizes(sites: str) -> dict[str, int]:
    sizes: dict[str, int] = {}
    for part in sites.split(","):
        site, _, size = part.strip().partition(":")
        if not names.is_name(site) or not re.fullmatch(r"[1-9][0-9]{0,2}", size):
            example = "write it as name:count, such as a:3,b:2"
            raise LabError(f"cannot read site {part.strip()!r}: {example}")
        if site in sizes:
            raise LabError(f"cannot use site {site!r} twice in --site {sites}")
        sizes[site] = int(size)
    return sizes


def _network(subnet: str) -> IPv4Network:
    try:
        network = IPv4Network(subnet)
    except ValueError as error:
        raise LabError(f"cannot use subnet {subnet!r}: {error}") from error
    if network.prefixlen != SUBNET_PREFIX_LENGTH or not network.is_private:
        problem = f"cannot use subnet {subnet}: a lab needs a private /24"
        raise LabError(f"{problem}, such as {DEFAULT_SUBNET}")
    return network
