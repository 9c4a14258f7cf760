"""Decides which conntrack entries no longer match the replicas and the network policy.

The nftables rules see only the first packet of a connection. All later packets follow the
connection's conntrack entry, so an outdated entry has to be deleted explicitly.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping

from msgspec import Struct, field

from edge.services import addresses
from node.containers.network import veth
from node.network import nft_table
from node.network.nft_table import LB_BUCKET_COUNT, LB_BUCKET_PACKET_MARK, NetworkState, NftTable

CONTAINER_PREFIX = "240."
SERVICE_PREFIX = "241."
DNS_PORT = 53
UDP_MAPS = ("replicas", "ports", "ports6", "ports_at", "ports6_at", "shared_to", "lan_asks")
_TUPLE = r"src=(\S+) dst=(\S+) sport=(\d+) dport=(\d+)"
_CONNTRACK_LINE = re.compile(rf"^(tcp|udp) .*?{_TUPLE} .*?{_TUPLE}", re.MULTILINE)


class Connection(Struct, frozen=True, kw_only=True, gc=False):
    """A conntrack entry: a caller, the address that it called, and the backend that replies."""

    protocol: str
    caller: str
    caller_port: int
    destination: str
    port: int
    backend: str
    backend_port: int


class Backends(Struct, frozen=True, kw_only=True):
    """The addresses to which existing connections may continue."""

    live: Mapping[str, bytes] = field(default_factory=dict)
    """Address → ID of the container's process, or b"" if that is not known."""
    offline: frozenset[str] = frozenset()
    """The live addresses on devices that do not respond at the moment."""
    last_resorts: frozenset[str] = frozenset()
    """The offline addresses that may still get new connections."""
    superseded: frozenset[str] = frozenset()
    """The live addresses whose replica is served by another container. UDP flows leave them."""
    standbys: Mapping[str, frozenset[str | int]] = field(default_factory=dict)
    """Address of a leader's standby → the service address and site-wide ports that it has lost."""
    is_complete: bool = False
    """False after the daemon starts, until the other devices have announced their replicas."""
    draining_dns_ports: frozenset[int] = frozenset()
    """Ports of replaced DNS servers. Their flows are deleted when they stop."""


def parse_conntrack(listing: str) -> Iterator[Connection]:
    """Parse the output of ``conntrack --dump``."""
    for match in _CONNTRACK_LINE.finditer(listing):
        protocol, caller, destination, caller_port, port, backend, _, backend_port, _ = (
            match.groups()
        )
        yield Connection(
            protocol=protocol,
            caller=caller,
            caller_port=int(caller_port),
            destination=destination,
            port=int(port),
            backend=backend,
            backend_port=int(backend_port),
        )


def current_backends(state: NetworkState, before: Backends) -> Backends:
    """Return the addresses of all existing containers, local and remote."""
    local = [each.address for each in state.published if each.address]
    own = (veth.GATEWAY_ADDRESS, nft_table.device_overlay_address(state))
    live = dict.fromkeys((*own, *local, *map(veth.ipv6_address, local)), b"")
    for address in (each for replica in state.remotes for each in replica.addresses):
        live[address] = state.process_ids.get(address) or before.live.get(address, b"")
    offline = (
        each for replica in state.remotes if replica.is_offline for each in replica.addresses
    )
    return Backends(
        live=live,
        offline=frozenset(offline),
        last_resorts=frozenset(each.last_resort for each in state.remotes if each.last_resort),
        superseded=frozenset(_superseded_addresses(state)),
        standbys=dict(_standbys(state)),
        is_complete=state.has_all_remotes,
        draining_dns_ports=state.draining_dns_ports,
    )


def _superseded_addresses(state: NetworkState) -> Iterator[str]:
    served = {each.slot for each in state.published if each.name in state.healthy}
    for endpoint in state.published:
        if endpoint.address and endpoint.slot in served and endpoint.name not in state.healthy:
            yield endpoint.address
            yield veth.ipv6_address(endpoint.address)
    for replica in state.remotes:
        if replica.address and not replica.function_endpoint:
            yield from replica.draining


def _standbys(state: NetworkState) -> Iterator[tuple[str, frozenset[str | int]]]:
    """Yield each standby replica's address, with the service address and ports of its leader.

    Connections that were made to the leader but end at a standby are stale. Nothing is yielded for
    a workload whose leader is unknown, so a daemon that has just started closes no connections.
    """
    for key, route in state.leaders.items():
        if not route.slot:
            continue
        ports = (each.host for each in state.site_ports.get(key, ()))
        entrances = frozenset[str | int]((addresses.service_address(*key), *ports))
        for local in state.published:
            if local.workload_key == key and local.slot != route.slot and local.address:
                yield local.address, entrances
                yield veth.ipv6_address(local.address), entrances
        for remote in state.remotes:
            if (remote.deployment, remote.workload) == key and remote.slot != route.slot:
                yield from ((each, entrances) for each in remote.addresses)


def misses_leader(connection: Connection, backends: Backends) -> bool:
    """Return whether a connection that was made to a workload's leader now ends at a standby."""
    entrances = backends.standbys.get(connection.backend, ())
    is_published = not connection.destination.startswith((CONTAINER_PREFIX, SERVICE_PREFIX))
    return (connection.port if is_published else connection.destination) in entrances


def restarted_addresses(before: Backends, now: Backends) -> frozenset[str]:
    """Return the addresses at which a new process has replaced the old one.

    A container keeps its address when its device reboots, but has lost its connections.
    """
    return frozenset(a for a, old in before.live.items() if old and now.live.get(a, old) != old)


def abandoned_addresses(before: Backends, now: Backends) -> frozenset[str]:
    """Return the addresses to which a caller's repeated SYN should no longer go."""
    deposed = (each for each in now.standbys.keys() - before.standbys.keys() if ":" not in each)
    return (now.offline - before.offline).union(before.last_resorts - now.last_resorts, deposed)


def has_lost_backend(connection: Connection, backends: Backends) -> bool:
    """Return whether a connection leads to a container that is known not to exist."""
    address = connection.backend
    is_known = backends.is_complete or address.startswith(veth.SUBNET)
    return is_known and address.startswith(CONTAINER_PREFIX) and address not in backends.live


def is_revoked(connection: Connection, table: NftTable) -> bool:
    """Return whether a local container calls a service that the policy no longer allows."""
    caller = connection.caller
    service = connection.destination
    is_container = caller.startswith(veth.SUBNET) and caller != veth.GATEWAY_ADDRESS
    element = f"{caller} . {service} . {connection.protocol} . {connection.port}"
    is_direct = service.startswith(veth.SUBNET) and service != veth.GATEWAY_ADDRESS
    is_allowed = element in table["may_call"] or f"{caller} . {service}" in table["may_call_any"]
    return is_container and (is_direct or service.startswith(SERVICE_PREFIX)) and not is_allowed


def has_new_udp_targets(table: NftTable, before: NftTable) -> bool:
    """Return whether a UDP port was added to the table, or leads somewhere else now."""
    if table["replicas_any"].items() - before.get("replicas_any", {}).items():
        return True
    dns = table["asks"]
    return any(dns.get(k, v) != v for k, v in before.get("asks", {}).items()) or any(
        "udp" in key and before.get(name, {}).get(key) != value
        for name in UDP_MAPS
        for key, value in table[name].items()
    )


def is_misdirected(
    flow: Connection, table: NftTable, backends: Backends, is_local: Callable[[str], bool]
) -> bool:
    """Return whether a UDP flow misses the receiver that the table has for it.

    Each datagram renews the flow's entry, so a steady sender would never reach that receiver.
    ``is_local`` returns whether an address belongs to this device.
    """
    if flow.port == DNS_PORT and flow.backend_port in backends.draining_dns_ports:
        return False
    is_forwarded = flow.backend != flow.destination
    is_running = flow.backend in backends.live and flow.backend not in backends.offline
    is_unknown = not backends.is_complete and not flow.backend.startswith(veth.SUBNET)
    if is_forwarded and flow.backend.startswith(CONTAINER_PREFIX) and is_unknown:
        is_running = flow.backend not in backends.offline
    is_serving = is_running and flow.backend not in backends.superseded
    if is_forwarded and is_serving and flow.backend != nft_table.LOOPBACK:
        return False
    targets = set(filter(None, _udp_targets(flow, table)))
    if not targets or f"{flow.backend} . {flow.backend_port}" in targets:
        return False
    return flow.destination.startswith(SERVICE_PREFIX) or is_local(flow.destination)


def conntrack_filters(connections: Iterable[Connection]) -> list[tuple[str, ...]]:
    """Return conntrack arguments that match these connections, one per destination and backend."""
    filters = {
        (
            *("--family", "ipv6" if ":" in each.destination else "ipv4", "--proto", each.protocol),
            *("--orig-dst", each.destination, "--orig-port-dst", str(each.port)),
            *("--reply-src", each.backend, "--reply-port-src", str(each.backend_port)),
            # Callers on the LAN can be many, and all of them are treated alike.
            *(("--orig-src", each.caller) if each.caller.startswith(veth.SUBNET) else ()),
        )
        for each in connections
    }
    return sorted(filters)


def _udp_targets(flow: Connection, table: NftTable) -> Iterator[str | None]:
    """Yield each address and port to which the table could send a new flow like this one."""
    port = f"udp . {flow.port}"
    marks = range(LB_BUCKET_PACKET_MARK, LB_BUCKET_PACKET_MARK + LB_BUCKET_COUNT)
    if flow.destination.startswith(SERVICE_PREFIX):
        yield from (table["replicas"].get(f"{flow.destination} . {port} . {e}") for e in marks)
        backends = (table["replicas_any"].get(f"{flow.destination} . {e}") for e in marks)
        yield from (f"{each} . {flow.port}" for each in backends if each)
    elif ":" in flow.destination:
        yield table["ports6_at"].get(f"{flow.destination} . {port}") or table["ports6"].get(port)
    else:
        yield table["ports_at"].get(f"{flow.destination} . {port}") or table["ports"].get(port)
        yield from (table["shared_to"].get(f"{port} . {each}") for each in marks)
        if flow.port == DNS_PORT and flow.destination == veth.GATEWAY_ADDRESS:
            yield table["asks"].get(flow.caller)
        elif flow.port == DNS_PORT and (lan_port := table["lan_asks"].get("udp")):
            yield f"{flow.destination} . {lan_port}"
