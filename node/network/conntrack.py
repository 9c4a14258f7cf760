"""Deletes stale conntrack entries, and resets the callers of the TCP connections among them.

Deleting an entry sends nothing, so a caller that only reads would wait forever. A valid reset
needs the connection's sequence number, which only the caller knows. So the caller is sent a SYN
on its open connection. It replies with a challenge ACK (RFC 5961), and nftables rejects that
ACK with a reset. Unlike a raw socket, this needs no capability besides CAP_NET_ADMIN.
"""

import socket
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from functools import cache

from edge.errors import RuntimeFailure
from node.containers.network import veth
from node.network import commands, stale_connections
from node.network.nft_table import TABLE_NAME, NftTable
from node.network.stale_connections import Backends, Connection

RESET_PACKET_MARK = 0x5478_0000
"""Base of the packet marks of the SYNs. The low 16 bits are the source port to send from."""
ESTABLISHED_TCP = ("--family", "ipv4", "--proto", "tcp", "--state", "ESTABLISHED")
"""IPv6 leads only to local containers, whose sockets the kernel closes when they exit."""
ESTABLISHED_TCP_IPV6 = ("--family", "ipv6", "--proto", "tcp", "--state", "ESTABLISHED")
UDP_IPV4, UDP_IPV6 = (("--family", each, "--proto", "udp") for each in ("ipv4", "ipv6"))


class ConnectionCleaner:
    """Ends the connections that a change has made stale. The closing methods block."""

    def __init__(self) -> None:
        self.backends = Backends()
        """The backends at the last cleanup."""
        self._table: NftTable = {}

    def is_up_to_date(self, table: NftTable, backends: Backends) -> bool:
        return table == self._table and backends == self.backends

    def forget_table(self) -> None:
        """Check all connections next time, because the nftables table was missing."""
        self._table = {}

    def close_connections_to(self, addresses: Collection[str], backends: Backends) -> None:
        """End all connections to these containers."""
        stale = [e for e in _list(ESTABLISHED_TCP) if e.backend in addresses]
        for address in sorted(addresses):
            delete("--reply-src", address)
        _reset_callers(stale, backends)

    def end_address_flows(self, address: str, *, was_holder: bool) -> None:
        """End the flows to a floating address that has moved away from or to this device.

        The previous holder resets every caller, because its successor knows only the gossiped
        ones. A challenge ACK that goes to the successor matches no socket, and gets a reset too.
        A new holder's old flows are those without NAT, and it resets only its containers.
        """
        filters = ("--orig-dst", address, *(() if was_holder else ("--reply-src", address)))
        established = _list((*ESTABLISHED_TCP, *filters))
        stale = [each for each in established if was_holder or each.caller in self.backends.live]
        delete(*filters)
        self.reset_callers(stale)

    def reset_callers(self, connections: Collection[Connection]) -> None:
        """Reset these TCP connections, except those that conntrack knows."""
        _reset_callers(connections, self.backends)

    def close_stale_connections(self, table: NftTable, backends: Backends) -> None:
        """End the connections that the changes since the last call have made stale."""
        before = self.backends
        old_table = self._table
        if gone := {e for e in before.live.keys() - backends.live.keys() if ":" not in e}:
            self.close_connections_to(gone, backends)
        for address in sorted(before.superseded - backends.live.keys()):
            # A reply after the switch opens a flow that can capture the caller's datagrams.
            delete(*(UDP_IPV6 if ":" in address else UDP_IPV4), "--orig-src", address)
        for address in sorted(stale_connections.abandoned_addresses(before, backends)):
            # The caller's next SYN can then go to another replica, or be refused.
            delete("--proto", "tcp", "--state", "SYN_SENT", "--reply-src", address)
        _close_after_leader_change(before, backends)
        is_stricter = not old_table or any(
            old_table[each].keys() - table[each].keys() for each in ("may_call", "may_call_any")
        )
        if is_stricter or backends.is_complete != before.is_complete:
            _close_matching(
                (ESTABLISHED_TCP, UDP_IPV4),
                lambda each: (
                    stale_connections.is_revoked(each, table)
                    or stale_connections.has_lost_backend(each, backends)
                ),
                backends,
            )
        for call in sorted(old_table.get("may_call", {}).keys() - table["may_call"].keys()):
            caller, service, protocol, port = call.split(" . ")
            if protocol == "tcp" and caller in backends.live:  # opening or half-closed ones
                ports = ("--proto", protocol, "--orig-port-dst", port)
                delete("--orig-src", caller, "--orig-dst", service, *ports)
        for call in sorted(old_table.get("may_call_any", {}).keys() - table["may_call_any"].keys()):
            caller, service = call.split(" . ")
            is_declared = any(each.startswith(f"{call} . ") for each in table["may_call"])
            exists = service in backends.live or not service.startswith(veth.SUBNET)
            if caller in backends.live and exists and not is_declared:
                delete("--orig-src", caller, "--orig-dst", service)
        if not old_table or stale_connections.has_new_udp_targets(table, old_table):
            is_local = cache(_is_local_address)
            _close_matching(
                (UDP_IPV4, UDP_IPV6),
                lambda each: stale_connections.is_misdirected(each, table, backends, is_local),
                backends,
            )
        self.backends = backends
        self._table = table


def _close_after_leader_change(before: Backends, backends: Backends) -> None:
    if backends.standbys.items() - before.standbys.items():
        kinds = (ESTABLISHED_TCP, ESTABLISHED_TCP_IPV6, UDP_IPV4, UDP_IPV6)
        _close_matching(kinds, lambda e: stale_connections.misses_leader(e, backends), backends)


def delete(*filters: str) -> None:
    """Delete conntrack entries. If conntrack is not installed, they expire instead."""
    with suppress(RuntimeFailure):
        commands.run("conntrack", "--delete", *filters)


def list_connections_to(address: str) -> list[Connection]:
    """Return the established TCP connections whose callers dialled this address."""
    return list(_list((*ESTABLISHED_TCP, "--orig-dst", address)))


def has_callers(address: str) -> bool:
    """Return whether a local container has an incoming TCP connection, over IPv4 or IPv6."""
    established = ("--proto", "tcp", "--state", "ESTABLISHED")
    return any(
        any(_list(("--family", family, *established, "--reply-src", backend)))
        for family, backend in (("ipv4", address), ("ipv6", veth.ipv6_address(address)))
    )


def _list(filters: tuple[str, ...]) -> Iterator[Connection]:
    with suppress(RuntimeFailure):
        listing = commands.run("conntrack", "--dump", *filters).stdout.decode()
        yield from stale_connections.parse_conntrack(listing)


def _close_matching(
    kinds: Collection[tuple[str, ...]], is_stale: Callable[[Connection], bool], backends: Backends
) -> None:
    stale = [each for kind in kinds for each in _list(kind) if is_stale(each)]
    for filters in stale_connections.conntrack_filters(stale):
        delete(*filters)
    # An IPv6 caller gets its reset from the kernel, when it next sends.
    _reset_callers([e for e in stale if e.protocol == "tcp" and ":" not in e.caller], backends)


def _reset_callers(connections: Collection[Connection], backends: Backends) -> None:
    """Reset the callers of TCP connections whose conntrack entries have been deleted."""
    callers = [
        each
        for each in connections
        if each.caller in backends.live or not each.caller.startswith(veth.SUBNET)
    ]
    if not callers:
        return
    tuples = {f"{e.caller} . {e.caller_port} . {e.destination} . {e.port}" for e in callers}
    ports = {f"{RESET_PACKET_MARK + each.port} : {each.port}" for each in callers}
    script = (
        f"flush set {TABLE_NAME} closing\nflush map {TABLE_NAME} reset_ports\n"
        f"add element {TABLE_NAME} closing {{ {', '.join(sorted(tuples))} }}\n"
        f"add element {TABLE_NAME} reset_ports {{ {', '.join(sorted(ports))} }}\n"
    )
    commands.run_checked("nft", "-f", "-", text=script)
    for connection in callers:
        with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_STREAM) as sock:
            sock.settimeout(0)
            sock.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
            # The daemon may not bind ports below 1024, so nftables sets the source port.
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, RESET_PACKET_MARK + connection.port)
            sock.bind((connection.destination, 0))
            sock.connect_ex((connection.caller, connection.caller_port))


def _is_local_address(address: str) -> bool:
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind((address, 0))
    except OSError:
        return False
    return True
