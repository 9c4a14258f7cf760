"""Compute the nftables sets and maps for load balancing, ingress and network policy.

`build_table` returns the complete contents. `render_nft_update_script` returns one nft transaction
with only the differences. nft cannot overwrite an element, so a changed one is deleted and added
again.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge.model import Port, Serve
from edge.placement.ports import any_conflict
from edge.services.policy import Service, ServiceRecord
from node.containers.network import veth
from node.containers.network.veth import ContainerEndpoint
from node.network import peers, target_ports
from node.network.peers import RemoteReplica
from node.network.target_ports import OuterPort, TargetPorts

TABLE_NAME = "inet tutti"
LOOPBACK = "127.0.0.1"
"""The listen address of the DNS servers, and of functions if there is no overlay network."""
LB_BUCKET_COUNT = 20
"""Connections to a service rotate through the load balancing buckets, which its replicas share."""
LB_BUCKET_PACKET_MARK = 0x5475_0000
"""The base of the buckets' packet marks."""
TEST_CONNECTION_MARK = 0x5476_0000
"""The packet mark of connections made on a container's behalf."""
TEST_CONNECTION_OCTET = 255
"""The last octet of their source address."""
SERVERLESS_PACKET_MARK = 0x5477_0000
"""Packet mark that allows a packet to reach a serverless function."""
WILDCARD_ADDRESSES = frozenset({"", "::"})
ANY_IPV4 = "0.0.0.0"  # noqa: S104 - compared, not bound

NFT_SET_NAMES = (
    *("replicas", "ports", "ports6", "ports_at", "ports6_at", "shared", "shared_to"),
    *("may_call", "itself", "itself6", "held", "held6"),
    *("spread", "asks", "lan_asks", "floating", "floating_source", "elsewhere", "far", "welcome"),
    *("inbound", "outbound", "trying", "may_enter", "devices_may_enter"),
    *("functions", "devices_may_start", "internal"),
    *("replicas_any", "may_call_any", "elsewhere_any", "welcome_any"),
    *("may_enter_any", "devices_may_enter_any"),
)

SetEntry = tuple[str, str, str]
"""One nftables entry: the name of its set or map, its element and its value."""
NftTable = Mapping[str, Mapping[str, str]]
"""The contents of an nftables table: set or map name → element → value ("" in a set)."""
AllowedServices = Mapping[tuple[str, str], Collection[ServiceRecord]]
"""Deployment and workload name → the services that the workload may call."""


class FunctionPort(Struct, frozen=True, kw_only=True):
    """The port on which the daemon accepts requests for a serverless function."""

    slot: str
    workload_key: tuple[str, str]
    """Deployment name and workload name."""
    port: int
    host_ports: tuple[Port, ...] = ()
    """The function's published ports that the daemon has opened."""


class LeaderRoute(Struct, frozen=True, kw_only=True):
    """The replica that gets the traffic to a ``leader`` workload's name and site-wide ports."""

    slot: str = ""
    """The leader's replica ID, or "" while none is known."""
    is_ready: bool = False

    @property
    def backend(self) -> str:
        """Return the ID of the replica that gets new connections, or ""."""
        return self.slot if self.is_ready else ""


class NetworkState(Struct, frozen=True, kw_only=True):
    """A snapshot of all inputs to the nftables table."""

    endpoints: Collection[ContainerEndpoint] = ()
    """The addresses and ports of this device's containers, running or not."""
    published: Collection[ContainerEndpoint] = ()
    """Containers whose ports are published, in order of precedence; a replica's backend wins."""
    upcoming: Collection[ContainerEndpoint] = ()
    """Containers that are being created in order to run. Their DNS servers start meanwhile."""
    healthy: Collection[str] = ()
    """Names of the containers that may get new connections."""
    held: Collection[str] = ()
    """Addresses of the containers whose callers have to wait."""
    allowed: AllowedServices = field(default_factory=dict)
    """The services that each local workload may call."""
    served: Mapping[tuple[str, str], Collection[Serve]] = field(default_factory=dict)
    """The ports that each local workload serves to permitted callers at this site."""
    on_network: Collection[tuple[str, str]] = ()
    """The local workloads that permitted callers may call on every port."""
    helpers: frozenset[str] = frozenset()
    """The names of the containers that run restic. They serve nothing, and are never internal."""
    internal: Collection[tuple[str, str]] = ()
    """The local workloads that may connect only to other workloads."""
    function_ports: Collection[FunctionPort] = ()
    """The daemon's listening ports for the local serverless functions."""
    http_ports: Mapping[tuple[str, str], int] = field(default_factory=dict)
    """The HTTP port of each serverless function. The daemon serves it, not a container."""
    open_to_devices: Collection[tuple[str, str]] = ()
    """Workloads that may also be called from a device's host network."""
    number: int = 0
    """The number of this device's subnet in the site's overlay network, or 0 for none."""
    leaders: Mapping[tuple[str, str], LeaderRoute] = field(default_factory=dict)
    """The site's workloads with ``leader``."""
    remotes: Collection[RemoteReplica] = ()
    """The replicas on other devices."""
    process_ids: Mapping[str, bytes] = field(default_factory=dict)
    """Address of a remote container → an ID that changes each time the container starts."""
    remote_targets: Mapping[str, TargetPorts] = field(default_factory=dict)
    """Address of a remote container → the ports that it listens on."""
    has_all_remotes: bool = True
    """False while a daemon that has just started may not have heard from all other devices."""
    site_ports: Mapping[tuple[str, str], Collection[Port]] = field(default_factory=dict)
    """Site-wide ingress ports by workload, in order of precedence."""
    remote_services: Collection[Service] = ()
    """Services that run at other sites."""
    remote_gateways: Collection[str] = ()
    """Addresses of the devices at other sites that this device has a tunnel to."""
    allowed_inbound: Collection[tuple[str, Service]] = ()
    """Pairs of a remote gateway's address and a local service that it may call."""
    floating_address: str = ""
    lan_dns_port: int = 0
    """Port of the DNS server for the LAN, or 0 for none."""
    dns_ports: Mapping[str, int] = field(default_factory=dict)
    """Container name → port of the dnsmasq process that answers its DNS queries."""
    draining_dns_ports: frozenset[int] = frozenset()
    """Ports of replaced dnsmasq processes, which still answer their existing clients."""


def build_table(state: NetworkState) -> NftTable:
    """Return the desired contents of every set and map in Tutti's nftables table."""
    sets: dict[str, dict[str, str]] = {each: {} for each in NFT_SET_NAMES}
    for name, element, value in _entries(state):
        sets[name].setdefault(element, value)  # the first entry wins
    return sets


def _entries(state: NetworkState) -> Iterator[SetEntry]:
    """Yield the entries of the whole table."""
    remote = {key: _remote_backends(key, state) for key in state.site_ports}
    serving = {each.slot: each.ports for each in state.published if each.name in state.healthy}
    for endpoint in (each for each in state.published if _may_publish(each, state)):
        is_unhealthy = endpoint.name not in state.healthy
        has_others = bool(remote.get(endpoint.workload_key))
        if endpoint.address and not (is_unhealthy and has_others):
            for port in endpoint.ports:
                if not (is_unhealthy and any_conflict([port], serving.get(endpoint.slot, ()))):
                    yield from _published(endpoint, port)
    for endpoint in state.endpoints:
        if endpoint.address:
            yield from _container_entries(endpoint, state)
    for listener in state.function_ports:
        yield "functions", str(listener.port), ""
        if listener.workload_key in state.open_to_devices:
            yield "devices_may_start", str(listener.port), ""
    yield from _device_entries(state)
    yield from _site_entries(state)
    yield from _load_balancing(state, remote)


def _may_publish(endpoint: ContainerEndpoint, state: NetworkState) -> bool:
    """Return whether a replica may publish its ports on this device.

    If a ``leader`` workload has site-wide ports, only its ready leader may.
    """
    key = endpoint.workload_key
    route = state.leaders.get(key)
    return route is None or key not in state.site_ports or route.backend == endpoint.slot


def _load_balancing(
    state: NetworkState, remote: Mapping[tuple[str, str], list[str]]
) -> Iterator[SetEntry]:
    """Yield the backends of services and of site-wide ingress ports."""
    targets = {**state.remote_targets, **local_targets(state)}
    for service in (*_services(state.allowed), *(each for _, each in state.allowed_inbound)):
        workload = (service.deployment, service.workload)
        addresses = _backends(service, state)
        if service.is_spread:
            yield "spread", service.address, ""
        if service.is_on_network:
            yield from _buckets("replicas_any", service.address, addresses)
        for served in service.serves:
            key = _destination(service.address, served)
            outer = OuterPort(
                is_site_wide=False, is_udp=served.protocol == "udp", number=served.port
            )
            backends = [f"{e} . {targets.get(e, {}).get(outer, served.port)}" for e in addresses]
            if (served.port, served.protocol) == (state.http_ports.get(workload), "tcp"):
                backends = _function_backends(service, state)
            yield from _buckets("replicas", key, backends)
    for workload, addresses in remote.items():
        for port in state.site_ports[workload]:
            key = f"{port.protocol} . {port.host}"
            outer = OuterPort(is_site_wide=True, is_udp=port.protocol == "udp", number=port.host)
            chosen = addresses or _offline_backends(_eligible_remotes(workload, state), state)
            backends = [f"{e} . {targets.get(e, {}).get(outer, port.container)}" for e in chosen]
            if (port.container, port.protocol) == (state.http_ports.get(workload), "tcp"):
                backends = _remote_listeners(workload, state)
            if backends:
                yield "shared", key, ""
                yield from _buckets("shared_to", key, backends)


def local_targets(state: NetworkState) -> dict[str, TargetPorts]:
    """Return the target ports of this device's containers, by address."""
    return {
        each.address: target_ports.container_targets(
            each, is_site_wide=each.workload_key in state.site_ports
        )
        for each in state.endpoints
        if each.address
    }


def _device_entries(state: NetworkState) -> Iterator[SetEntry]:
    """Yield the nftables entries for connectivity tests, the floating address and LAN DNS."""
    if state.number:
        prefix = peers.subnet_prefix(state.number)
        yield "trying", peers.device_address(state.number), f"{prefix}{TEST_CONNECTION_OCTET}"
    if state.floating_address:
        yield "floating", state.floating_address, ""
        yield "floating_source", "udp", state.floating_address
    if state.lan_dns_port:
        for protocol in ("tcp", "udp"):
            yield "lan_asks", protocol, str(state.lan_dns_port)


def _site_entries(state: NetworkState) -> Iterator[SetEntry]:
    """Yield the nftables entries for other sites."""
    for service in state.remote_services:
        if (service.deployment, service.workload) in state.leaders:
            continue  # another site's leader has other data
        if service.is_on_network:
            yield "elsewhere_any", service.address, ""
        for served in service.serves:
            yield "elsewhere", _destination(service.address, served), ""
    for gateway in state.remote_gateways:
        for protocol in ("tcp", "udp"):
            yield "far", f"{gateway} . {protocol}", ""
    for gateway, service in state.allowed_inbound:
        if service.is_on_network:
            yield "welcome_any", f"{gateway} . {service.address}", ""
        for served in service.serves:
            yield "welcome", f"{gateway} . {_destination(service.address, served)}", ""


def _destination(address: str, served: Serve) -> str:
    return f"{address} . {served.protocol} . {served.port}"


def _container_entries(endpoint: ContainerEndpoint, state: NetworkState) -> Iterator[SetEntry]:
    """Yield a container's entries for NAT, DNS and network policy."""
    address = endpoint.address
    ipv6 = veth.ipv6_address(endpoint.address)
    yield "itself", f"{address} . {address}", ""
    yield "itself6", f"{ipv6} . {ipv6}", ""
    if address in state.held:
        yield "held", address, ""
        yield "held6", ipv6, ""
    if endpoint.name in state.dns_ports:
        yield "asks", address, f"{LOOPBACK} . {state.dns_ports[endpoint.name]}"
    yield from _outbound_entries(endpoint, state)
    if state.number:
        overlay_address = f"{peers.subnet_prefix(state.number)}{veth.last_ipv4_octet(address)}"
        yield "inbound", overlay_address, address
        yield "outbound", address, overlay_address
        yield from _inbound_entries(endpoint, state)


def _outbound_entries(endpoint: ContainerEndpoint, state: NetworkState) -> Iterator[SetEntry]:
    """Yield what a container may connect to."""
    key = endpoint.workload_key
    address = endpoint.address
    if key in state.internal and endpoint.name not in state.helpers:
        yield "internal", f'"tt{veth.last_ipv4_octet(address)}"', ""
    neighbours = set()
    for name in state.allowed.get(key, ()):
        for served in name.service.serves:
            yield "may_call", f"{address} . {_destination(name.address, served)}", ""
        if name.service.opens_all_ports_to(endpoint.deployment):
            neighbours.add((name.service.deployment, name.service.workload))
            yield "may_call_any", f"{address} . {name.address}", ""
    if not neighbours:
        return
    # Members of a cluster often announce their own IP address to each other.
    for other in state.endpoints:
        if other.address and other.workload_key in neighbours:
            yield "may_call_any", f"{address} . {other.address}", ""


def _inbound_entries(endpoint: ContainerEndpoint, state: NetworkState) -> Iterator[SetEntry]:
    """Yield the ports of a container that other devices may connect to."""
    key = endpoint.workload_key
    if key in state.on_network:
        yield "may_enter_any", endpoint.address, ""
        if key in state.open_to_devices:
            yield "devices_may_enter_any", endpoint.address, ""
    for served in _listening_ports(endpoint, state):
        element = _destination(endpoint.address, served)
        yield "may_enter", element, ""
        if key in state.open_to_devices:
            yield "devices_may_enter", element, ""


def _listening_ports(endpoint: ContainerEndpoint, state: NetworkState) -> Iterator[Serve]:
    """Yield the container's ports behind its workload's service ports and site-wide ports."""
    mapped = {(each.host, each.protocol): each.container for each in endpoint.service_ports}
    for served in state.served.get(endpoint.workload_key, ()):
        target = mapped.get((served.port, served.protocol), served.port)
        yield Serve(port=target, protocol=served.protocol)
    site_wide = {(e.host, e.protocol) for e in state.site_ports.get(endpoint.workload_key, ())}
    for port in endpoint.ports:
        if (port.host, port.protocol) in site_wide:
            yield Serve(port=port.container, protocol=port.protocol)


def _backends(service: Service, state: NetworkState) -> list[str]:
    """Return the addresses to which a service's new connections go."""
    key = (service.deployment, service.workload)
    if key in state.leaders and not service.replica:
        return _leader_backends(key, state)
    own = (each for each in state.endpoints if each.workload_key == key)
    local = [e.address for e in own if e.name in state.healthy and service.replica in {"", e.slot}]
    if local and not service.is_spread:
        return sorted(local)
    remotes = [each for each in _remotes(key, state) if service.replica in {"", each.slot}]
    online = _rotate((*local, *(each.address for each in remotes)), state)
    if service.replica and not online:
        # Members of a cluster need to reach each other before they can become healthy.
        online = _unready_backends(service, remotes, state)[:1]
    if online or any(each.address == service.address for each in state.remote_services):
        return online
    offline = _offline_backends(remotes, state)
    if offline or not service.is_on_network:
        return offline
    return _unready_backends(service, remotes, state)


def _leader_backends(key: tuple[str, str], state: NetworkState) -> list[str]:
    leader = state.leaders[key].backend
    local = [e.address for e in state.endpoints if e.slot == leader and e.name in state.healthy]
    return (
        local
        or _remote_backends(key, state)
        or _offline_backends(_eligible_remotes(key, state), state)
    )


def _unready_backends(
    service: Service, remotes: Iterable[RemoteReplica], state: NetworkState
) -> list[str]:
    """Return the running containers of a service that has no healthy one, local ones first."""
    key = (service.deployment, service.workload)
    own = (each for each in state.published if each.workload_key == key)
    local = sorted({each.address for each in own if service.replica in {"", each.slot}})
    return [*filter(None, (*local, *(each.unready for each in remotes)))]


def _function_backends(service: Service, state: NetworkState) -> list[str]:
    key = (service.deployment, service.workload)
    local = _local_listeners(key, state)
    if local and not service.is_spread:
        return local
    return _rotate((*local, *(e.function_endpoint for e in _remotes(key, state))), state)


def _remotes(key: tuple[str, str], state: NetworkState) -> list[RemoteReplica]:
    return [each for each in state.remotes if (each.deployment, each.workload) == key]


def _offline_backends(replicas: Iterable[RemoteReplica], state: NetworkState) -> list[str]:
    """Return the backends on devices that have just gone silent, and may well still work."""
    return _rotate((each.last_resort for each in replicas), state)


def _remote_backends(key: tuple[str, str], state: NetworkState) -> list[str]:
    return _rotate((each.address for each in _eligible_remotes(key, state)), state)


def _eligible_remotes(key: tuple[str, str], state: NetworkState) -> list[RemoteReplica]:
    """Return a workload's replicas on other devices; with ``leader``, only the ready leader."""
    route = state.leaders.get(key)
    return [each for each in _remotes(key, state) if route is None or each.slot == route.backend]


def _local_listeners(key: tuple[str, str], state: NetworkState) -> list[str]:
    """Return each local address and port that accepts a serverless function's requests."""
    address = device_overlay_address(state)
    return sorted(f"{address} . {e.port}" for e in state.function_ports if e.workload_key == key)


def _remote_listeners(key: tuple[str, str], state: NetworkState) -> list[str]:
    return _rotate((each.function_endpoint for each in _remotes(key, state)), state)


def _rotate(backends: Iterable[str], state: NetworkState) -> list[str]:
    """Rotate the backend list by a different offset on each device.

    That way all backends get traffic, even if there are more backends than load balancing buckets.
    """
    ordered = sorted(filter(None, backends))
    first = state.number * LB_BUCKET_COUNT % len(ordered) if ordered else 0
    return ordered[first:] + ordered[:first]


def device_overlay_address(state: NetworkState) -> str:
    """Return this device's own address on the overlay network, if it has one.

    It is needed because traffic from a tunnel cannot reach loopback addresses.
    """
    return peers.device_address(state.number) if state.number else LOOPBACK


def render_nft_update_script(desired: NftTable, current: NftTable) -> str:
    """Return the nft commands that turn ``current`` into ``desired``, or ""."""
    deletions = _diff("delete", current, desired, has_values=False)
    return "".join([*deletions, *_diff("add", desired, current, has_values=True)])


def firewalled_addresses(table: NftTable) -> tuple[str, ...]:
    """Return the addresses that the table protects from direct connections.

    These are the containers' own addresses and this device's overlay address.
    """
    pairs = (*table.get("itself", ()), *table.get("itself6", ()))
    return (*(each.partition(" ")[0] for each in pairs), *table.get("trying", ()))


def _published(endpoint: ContainerEndpoint, port: Port) -> Iterator[SetEntry]:
    key = f"{port.protocol} . {port.host}"
    ipv4 = f"{endpoint.address} . {port.container}"
    ipv6 = f"{veth.ipv6_address(endpoint.address)} . {port.container}"
    if port.address in WILDCARD_ADDRESSES or port.address == ANY_IPV4:
        yield "ports", key, ipv4
        if port.address != ANY_IPV4:
            yield "ports6", key, ipv6
    elif ":" in port.address:
        yield "ports6_at", f"{port.address} . {key}", ipv6
    else:
        yield "ports_at", f"{port.address} . {key}", ipv4


def _services(allowed: AllowedServices) -> Iterable[Service]:
    """Return the services that local workloads may call, without duplicates.

    A service appears more than once if its callers see it with different ports.
    """
    services = (each.service for names in allowed.values() for each in names)
    return dict.fromkeys(services)


def _buckets(map_name: str, key: str, backends: list[str]) -> Iterator[SetEntry]:
    """Yield nftables map entries that spread load balancing buckets over the backends."""
    if not backends:
        return
    for bucket in range(LB_BUCKET_COUNT):
        mark = LB_BUCKET_PACKET_MARK + bucket
        yield map_name, f"{key} . {mark}", backends[bucket % len(backends)]


def _diff(verb: str, source: NftTable, others: NftTable, *, has_values: bool) -> Iterator[str]:
    for name, elements in source.items():
        other = others.get(name, {})
        differing = [(k, v) for k, v in elements.items() if other.get(k) != v]
        if differing:
            listed = ", ".join(f"{k} : {v}" if v and has_values else k for k, v in differing)
            yield f"{verb} element {TABLE_NAME} {name} {{ {listed} }}\n"
