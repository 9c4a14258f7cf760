"""Compute the nftables sets and maps for load balancing, ingress and network policy.

`build_table` returns the complete contents. `diff_script` returns one nft transaction
with only the differences. nft cannot overwrite an element, so a changed one is deleted
and added again.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge.model import Port, Serve
from edge.services.policy import Name, Service
from node.containers.network import cable
from node.containers.network.cable import Plug
from node.network import abroad
from node.network.abroad import LanNames, Remote

TABLE = "inet tutti"
ASKED_AT = "127.0.0.1"
"""Listen address of the DNS servers, and of functions while the device has no subnet.
"""
PLACES, MARK = 20, 0x5475_0000
"""Connections to a service rotate through buckets, which its replicas share."""
TRIED, TRIES = 0x5476_0000, 255
"""Packet mark of the daemon's test connections for a container, and the last octet of
the source address that peers see for them."""
ADMITTED = 0x5477_0000
"""Packet mark that allows a packet to reach a function."""
EVERYWHERE = frozenset({"", "::"})
EVERY_IPV4 = "0.0.0.0"  # noqa: S104 - compared, not bound

SETS = (
    *("replicas", "ports", "ports6", "ports_at", "ports6_at", "shared", "shared_to"),
    *("asks", "lan_asks", "elsewhere", "far", "welcome"),
    *("may_call", "itself", "itself6"),
    *("inbound", "outbound", "trying", "may_enter", "devices_may_enter"),
    *("functions", "devices_may_start"),
)

Table = Mapping[str, Mapping[str, str]]
"""Set or map name → element → value ("" in a set)."""
Reached = Mapping[tuple[str, str], Collection[Name]]
"""Deployment and workload name → the services that the workload may call."""


class Ear(Struct, frozen=True, kw_only=True):
    """The port on which the daemon accepts calls to a function."""

    slot: str
    own: tuple[str, str]
    """Deployment name and workload name."""
    port: int


class Wires(Struct, frozen=True, kw_only=True):
    """A snapshot of all inputs to the nftables table."""

    plugs: Collection[Plug] = ()
    """Local containers, running or not."""
    published: Collection[Plug] = ()
    """Containers whose ports are published, in order of precedence."""
    healthy: Collection[str] = ()
    """Names of the containers that may get new connections."""
    reached: Reached = field(default_factory=dict)
    """The services that each local workload may call."""
    served: Mapping[tuple[str, str], Collection[Serve]] = field(default_factory=dict)
    """The ports that each local workload serves to permitted callers at this site."""
    ears: Collection[Ear] = ()
    """Listeners of the local functions."""
    http: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """Local or remote function → the port that leads to the daemon, not a container."""
    by_devices: Collection[tuple[str, str]] = ()
    """Workloads that may also be called from a device's host network."""
    number: int = 0
    """This device's subnet number at its site, or 0 for none."""
    remotes: Collection[Remote] = ()
    """Healthy containers on other devices."""
    shared: Mapping[tuple[str, str], Collection[Port]] = field(default_factory=dict)
    """Site-wide ingress ports by workload, in order of precedence."""
    elsewhere: Collection[Service] = ()
    """Services that run at other sites."""
    far: Collection[str] = ()
    """Addresses of the devices at other sites that this device has a tunnel to."""
    welcome: Collection[tuple[str, Service]] = ()
    """Pairs of a remote gateway's address and a local service that it may call."""
    lan_names: LanNames = field(default_factory=dict)
    """DNS records for the LAN."""
    lan_resolver: int = 0
    """Port of the DNS server for the LAN, or 0 for none."""
    resolvers: Mapping[str, int] = field(default_factory=dict)
    """Container name → port of the DNS server that serves its names."""


def wanted(state: Wires) -> Table:
    """Return the desired contents of every set and map."""
    sets: dict[str, dict[str, str]] = {each: {} for each in SETS}
    for name, element, value in _entries(state):
        sets[name].setdefault(element, value)  # the first entry wins
    return sets


def _entries(state: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield (set name, element, value) for the whole table."""
    remote = {key: _remote_backends(key, state) for key in state.shared}
    for endpoint in state.published:
        is_unhealthy = endpoint.name not in state.healthy
        has_others = bool(remote.get((endpoint.deployment, endpoint.workload)))
        if endpoint.address and not (is_unhealthy and has_others):
            for port in endpoint.ports:
                yield from _published(endpoint, port)
    for endpoint in state.plugs:
        if endpoint.address:
            yield from _container_entries(endpoint, state)
    for listener in state.ears:
        yield "functions", str(listener.port), ""
        if listener.own in state.by_devices:
            yield "devices_may_start", str(listener.port), ""
    yield from _site_entries(state)
    yield from _load_balancing(state, remote)


def _load_balancing(
    state: Wires, remote: Mapping[tuple[str, str], list[str]]
) -> Iterator[tuple[str, str, str]]:
    """Yield the backends of services and of site-wide ingress ports."""
    for service in (*_services(state.reached), *(each for _, each in state.welcome)):
        workload = (service.deployment, service.workload)
        addresses = _backends(service, state)
        for served in service.serves:
            key = f"{service.address} . {served.protocol} . {served.port}"
            backends = [f"{each} . {served.port}" for each in addresses]
            if (served.port, served.protocol) == (state.http.get(workload), "tcp"):
                backends = _local_listeners(workload, state) or _remote_listeners(
                    workload, state
                )
            yield from _buckets("replicas", key, backends)
    for workload, addresses in remote.items():
        for port in state.shared[workload]:
            key = f"{port.protocol} . {port.host}"
            backends = [f"{each} . {port.container}" for each in addresses]
            if (port.container, port.protocol) == (state.http.get(workload), "tcp"):
                backends = _remote_listeners(workload, state)
            if backends:
                yield "shared", key, ""
                yield from _buckets("shared_to", key, backends)


def _site_entries(state: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield the entries for other sites, test connections and LAN DNS."""
    if state.number:
        prefix = abroad.subnet(state.number)
        yield "trying", f"{prefix}1", f"{prefix}{TRIES}"
    if state.lan_resolver:
        yield "lan_asks", "udp", str(state.lan_resolver)
    for service in state.elsewhere:
        for each in service.serves:
            element = f"{service.address} . {each.protocol} . {each.port}"
            yield "elsewhere", element, ""
    for gateway in state.far:
        for protocol in ("tcp", "udp"):
            yield "far", f"{gateway} . {protocol}", ""
    for gateway, service in state.welcome:
        for each in service.serves:
            element = f"{gateway} . {service.address} . {each.protocol} . {each.port}"
            yield "welcome", element, ""


def _container_entries(endpoint: Plug, state: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield a container's entries for NAT, DNS and network policy."""
    address, ipv6 = endpoint.address, cable.sixth(endpoint.address)
    yield "itself", f"{address} . {address}", ""
    yield "itself6", f"{ipv6} . {ipv6}", ""
    if endpoint.name in state.resolvers:
        yield "asks", address, f"{ASKED_AT} . {state.resolvers[endpoint.name]}"
    for name in state.reached.get((endpoint.deployment, endpoint.workload), ()):
        for served in name.service.serves:
            target = f"{name.address} . {served.protocol} . {served.port}"
            yield "may_call", f"{address} . {target}", ""
    if state.number:
        overlay_address = f"{abroad.subnet(state.number)}{cable.place(address)}"
        yield "inbound", overlay_address, address
        yield "outbound", address, overlay_address
        yield from _inbound_entries(endpoint, state)


def _inbound_entries(endpoint: Plug, state: Wires) -> Iterator[tuple[str, str, str]]:
    """Yield the ports of a container that other devices may connect to."""
    key = (endpoint.deployment, endpoint.workload)
    for served in state.served.get(key, ()):
        element = f"{endpoint.address} . {served.protocol} . {served.port}"
        yield "may_enter", element, ""
        if key in state.by_devices:
            yield "devices_may_enter", element, ""


def _backends(service: Service, state: Wires) -> list[str]:
    """Return a service's local backend addresses, or else the remote ones."""
    key = (service.deployment, service.workload)
    local = (each for each in state.plugs if (each.deployment, each.workload) == key)
    healthy = [each.address for each in local if each.name in state.healthy]
    return sorted(healthy) or _remote_backends(key, state)


def _remote_backends(key: tuple[str, str], state: Wires) -> list[str]:
    replicas = (e for e in state.remotes if (e.deployment, e.workload) == key)
    return _rotate((each.address for each in replicas), state)


def _local_listeners(key: tuple[str, str], state: Wires) -> list[str]:
    """Return the address and port of each local listener of a function."""
    return sorted(f"{home(state)} . {e.port}" for e in state.ears if e.own == key)


def _remote_listeners(key: tuple[str, str], state: Wires) -> list[str]:
    replicas = (e for e in state.remotes if (e.deployment, e.workload) == key)
    return _rotate((each.function for each in replicas), state)


def _rotate(backends: Iterable[str], state: Wires) -> list[str]:
    """Rotate the backends per device, so all are used if they outnumber the buckets."""
    ordered = sorted(filter(None, backends))
    first = state.number * PLACES % len(ordered) if ordered else 0
    return ordered[first:] + ordered[:first]


def home(state: Wires) -> str:
    """Return this device's overlay address, if any: tunnels cannot reach loopback."""
    return f"{abroad.subnet(state.number)}1" if state.number else ASKED_AT


def changes(desired: Table, current: Table) -> str:
    """Return the nft commands that turn ``current`` into ``desired``, or ""."""
    deletions = _diff_commands("delete", current, desired, has_values=False)
    return "".join(
        [*deletions, *_diff_commands("add", desired, current, has_values=True)]
    )


def targets(table: Table) -> frozenset[str]:
    """Return the addresses of all containers that connections are forwarded to."""
    maps = ("replicas", "ports", "ports_at", "shared_to")
    values = (value for name in maps for value in table.get(name, {}).values())
    return frozenset(value.partition(" ")[0] for value in values)


def hidden(table: Table) -> tuple[str, ...]:
    """Return the addresses that the table protects from direct connections.

    These are the containers' own addresses and this device's overlay address.
    """
    pairs = (*table.get("itself", ()), *table.get("itself6", ()))
    return (*(each.partition(" ")[0] for each in pairs), *table.get("trying", ()))


def forbidden(desired: Table, current: Table) -> Iterator[tuple[str, ...]]:
    """Yield conntrack filters for the connections that are no longer allowed.

    They must be deleted explicitly, because the rules check only new connections.
    """
    revoked = current.get("may_call", {}).keys() - desired.get("may_call", {}).keys()
    for call in sorted(revoked):
        source, target, protocol, port = call.split(" . ")
        port_filter = ("--proto", protocol, "--orig-port-dst", port)
        yield ("--orig-src", source, "--orig-dst", target, *port_filter)


def _published(endpoint: Plug, port: Port) -> Iterator[tuple[str, str, str]]:
    key = f"{port.protocol} . {port.host}"
    ipv4 = f"{endpoint.address} . {port.container}"
    ipv6 = f"{cable.sixth(endpoint.address)} . {port.container}"
    if port.address in EVERYWHERE or port.address == EVERY_IPV4:
        yield "ports", key, ipv4
        if port.address != EVERY_IPV4:
            yield "ports6", key, ipv6
    elif ":" in port.address:
        yield "ports6_at", f"{port.address} . {key}", ipv6
    else:
        yield "ports_at", f"{port.address} . {key}", ipv4


def _services(allowed: Reached) -> Iterable[Service]:
    """Return each service that some local workload may call."""
    services = (each.service for names in allowed.values() for each in names)
    return {(each.deployment, each.workload): each for each in services}.values()


def _buckets(
    map_name: str, key: str, backends: list[str]
) -> Iterator[tuple[str, str, str]]:
    """Yield map entries that assign the buckets of ``key`` to backends in turn."""
    for bucket in range(PLACES if backends else 0):
        yield map_name, f"{key} . {MARK + bucket}", backends[bucket % len(backends)]


def _diff_commands(
    verb: str, source: Table, others: Table, *, has_values: bool
) -> Iterator[str]:
    for name, elements in source.items():
        other = others.get(name, {})
        differing = [(k, v) for k, v in elements.items() if other.get(k) != v]
        if differing:
            listed = ", ".join(
                f"{k} : {v}" if v and has_values else k for k, v in differing
            )
            yield f"{verb} element {TABLE} {name} {{ {listed} }}\n"
