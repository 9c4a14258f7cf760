"""Reads the carrier through netlink, and asks the IPv4 default gateway for an ARP reply."""

import socket
from collections.abc import Callable, Container
from contextlib import suppress
from ipaddress import ip_address, ip_network

from netmesh import addresses, netlink
from netmesh.addresses import InterfaceAddress, NetworkState
from node.containers.network.veth import SUBNET_6
from node.floating.arp import ArpSocket
from node.network import link_monitor
from node.replication.runtime.link import LinkState

PROBE_INTERVAL = 30.0
URGENT_PROBE_INTERVAL = 0.9
"""Seconds; a little less than `node.replication.runtime.link.POLL_INTERVAL`."""
MAX_UNANSWERED_PROBES = 3


class LinkProbe:
    """Checks the LAN link and the default gateway without blocking.

    One call sends an ARP request to the gateway, and a later call reads the reply.
    """

    def __init__(self, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._has_carrier = True
        self._is_outdated = True
        self._route: tuple[InterfaceAddress, str] | None = None
        self._arp: ArpSocket | None = None
        self._reaches_gateway: bool | None = None
        self._unanswered = 0
        self._probed_at = float("-inf")
        with suppress(OSError):  # without netlink, the link counts as connected
            link_monitor.watch(link_monitor.IPV4_CONFIGURATION, _is_relevant, self._invalidate)

    def __call__(self, neighbours: Container[str], now: float, *, is_urgent: bool) -> LinkState:
        if self._is_outdated or not self._has_carrier:
            self._refresh()
        if self._route is None or self._route[1] in neighbours:
            return LinkState(has_carrier=self._has_carrier, reaches_gateway=False)
        if self._arp is None:  # without CAP_NET_RAW, having a route must suffice
            return LinkState(has_carrier=True, reaches_gateway=True)
        if self._arp.read_activity().senders:
            self._unanswered = 0
            self._reaches_gateway = True
        is_in_doubt = self._unanswered and self._reaches_gateway is not False
        interval = URGENT_PROBE_INTERVAL if is_urgent or is_in_doubt else PROBE_INTERVAL
        if now >= self._probed_at + interval:
            if self._unanswered >= MAX_UNANSWERED_PROBES:
                self._reaches_gateway = False
            self._arp.request(self._route[0].address)
            self._unanswered += 1
            self._probed_at = now
        return LinkState(has_carrier=True, reaches_gateway=self._reaches_gateway)

    def _refresh(self) -> None:
        state = netlink.read_network_state()
        if not state.interfaces:  # netlink failed
            return
        self._is_outdated = False
        self._has_carrier = bool(_lan_addresses(state))
        route = _gateway_route(state)
        if route == self._route:
            return
        if self._arp:
            self._arp.socket.close()
        self._arp = None
        self._route = route
        self._reaches_gateway = None
        self._unanswered = 0
        self._probed_at = float("-inf")
        if route:
            with suppress(OSError):
                self._arp = ArpSocket(socket.if_indextoname(route[0].interface), route[1])

    def _invalidate(self) -> None:
        self._is_outdated = True
        self._on_change()


def _is_relevant(kind: int, body: bytes) -> bool:
    return kind != netlink.RTM_NEWADDR or not netlink.is_floating_address(body)


def _lan_addresses(state: NetworkState) -> list[InterfaceAddress]:
    connected = addresses.connected_lan_addresses(state)
    return [each for each in connected if not each.address.startswith(SUBNET_6)]


def _gateway_route(state: NetworkState) -> tuple[InterfaceAddress, str] | None:
    """Return this device's address in the subnet of a default gateway, and that gateway."""
    for own in _lan_addresses(state):
        subnet = ip_network((own.address, own.prefix), strict=False)
        for router in sorted(state.routers):
            if ":" not in router and ip_address(router) in subnet:
                return own, router
    return None
