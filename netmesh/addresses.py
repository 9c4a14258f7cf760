"""Ranks a machine's IP addresses by how likely other machines can reach them.

A machine with Docker, libvirt or a VPN has many addresses, most of them local.
Interface names are unreliable: Docker alone has two naming schemes. The kernel's data
is reliable: the default route leads to a shared network, and a bridge whose ports all
belong to containers or guests leads nowhere else.
"""

import ipaddress
from enum import IntEnum

from msgspec import Struct

IP_VERSION_6 = 6
CONTAINER_VM_INTERFACE_KINDS = frozenset({"veth", "tun"})
"""Kinds of bridge ports that lead to containers and virtual machines."""
TUNNEL_KINDS = frozenset({"wireguard", "ipip", "sit", "gre", "vti", "xfrm"})
LAN_KINDS = frozenset({"", "bond", "bridge", "dsa", "ipvlan", "macvlan", "team", "veth", "vlan"})
"""The kinds of interface that lead to a physical network. A VPN can emulate Ethernet too."""


class InterfaceRole(IntEnum):
    """The kind of network that an interface connects to, in order of preference."""

    GATEWAY = 0  # a network with a default route
    LAN = 1
    TUNNEL = 2  # a VPN or a modem
    GUEST = 3  # containers and guests of this machine


class Interface(Struct, frozen=True, kw_only=True):
    """A network interface as the kernel describes it."""

    index: int
    kind: str = ""
    """The kernel's link kind, such as ``bridge`` or ``veth``; "" for a physical interface."""
    master: int = 0
    """The index of the bridge that this interface is a port of; 0 for none."""
    is_up: bool = True
    has_carrier: bool = True
    is_point_to_point: bool = False
    mac: bytes = b""
    """Empty unless the interface is Ethernet or Wi-Fi."""


class InterfaceAddress(Struct, frozen=True, kw_only=True):
    """An IP address on one of this machine's interfaces."""

    address: str
    interface: int
    prefix: int = 0
    is_secondary: bool = False
    """Whether the address is temporary, deprecated, or a second one in its subnet."""


class NetworkState(Struct, frozen=True, kw_only=True):
    """This machine's interfaces, addresses and default routes."""

    interfaces: tuple[Interface, ...] = ()
    addresses: tuple[InterfaceAddress, ...] = ()
    gateways: frozenset[int] = frozenset()
    """Indices of interfaces with a default route."""
    routers: frozenset[str] = frozenset()
    """The next hops of the default routes."""
    floating: tuple[InterfaceAddress, ...] = ()
    """Floating addresses. They belong to the site, so they are not in ``addresses``."""


def addresses_by_preference(state: NetworkState) -> tuple[str, ...]:
    """Return the addresses that other machines may reach, the likeliest first.

    IPv4 ranks above IPv6, because devices of the first release support only IPv4.
    """
    interfaces = {each.index: each for each in state.interfaces if each.is_up}
    ranks: dict[str, tuple[object, ...]] = {}
    for assigned in state.addresses:
        interface = interfaces.get(assigned.interface)
        if interface is None or not is_usable_by_peers(assigned.address):
            continue
        role = _role(interface, state)
        family = ipaddress.ip_address(assigned.address).version
        ranks[assigned.address] = (
            *(role, not interface.has_carrier, family, assigned.is_secondary),
            *(interface.index, assigned.address),
        )
    return tuple(sorted(ranks, key=lambda address: ranks[address]))


def external_addresses(state: NetworkState) -> tuple[str, ...]:
    """Return the machine's addresses, best first, without those of container and VM networks.

    If that leaves none, all are returned, since the containers or VMs may be the intended peers.
    """
    guests = {each.index for each in state.interfaces if _role(each, state) is InterfaceRole.GUEST}
    inside = {each.address for each in state.addresses if each.interface in guests}
    ranked = addresses_by_preference(state)
    return tuple(each for each in ranked if each not in inside) or ranked


def connected_lan_addresses(state: NetworkState) -> tuple[InterfaceAddress, ...]:
    """Return the addresses of the Ethernet and Wi-Fi interfaces that have a carrier."""
    connected = {
        each.index
        for each in state.interfaces
        if each.has_carrier and each.mac and _role(each, state) <= InterfaceRole.LAN
    }
    usable = (each for each in state.addresses if is_usable_by_peers(each.address))
    return tuple(each for each in usable if each.interface in connected)


def is_on_same_lan(state: NetworkState, local: str, remote: str) -> bool:
    """Return whether a connection comes from another machine in the subnet of a LAN interface."""
    physical = {each.index for each in state.interfaces if each.kind in LAN_KINDS}
    lan = [each for each in connected_lan_addresses(state) if each.interface in physical]
    subnets = (ipaddress.ip_network((each.address, each.prefix), strict=False) for each in lan)
    is_own = any(each.address == remote for each in (*state.addresses, *state.floating))
    if is_own or not any(each.address == local for each in lan):
        return False
    return any(ipaddress.ip_address(remote) in each for each in subnets)


def vpn_addresses(state: NetworkState) -> frozenset[str]:
    """Return this machine's addresses in tunnels and VPNs. A modem is neither."""
    tunnels = {each.index for each in state.interfaces if each.kind in {*TUNNEL_KINDS, "tun"}}
    return frozenset(each.address for each in state.addresses if each.interface in tunnels)


def best_address_on_interface(state: NetworkState, address: str) -> str:
    """Return the preferred address on the same interface as ``address``, else ``address``.

    For a loopback address, this is the machine's best address.
    """
    interfaces = {each.interface for each in state.addresses if each.address == address}
    siblings = {each.address for each in state.addresses if each.interface in interfaces}
    candidates = [each for each in addresses_by_preference(state) if each in siblings]
    if not candidates and not is_usable_by_peers(address):
        candidates = list(external_addresses(state))
    return candidates[0] if candidates else address


def is_usable_by_peers(address: str) -> bool:
    """Return whether other machines can use an address: not loopback, multicast or scoped."""
    try:
        ip = ipaddress.ip_address(address)
    except ValueError:
        return False
    special = ip.is_loopback or ip.is_multicast or ip.is_unspecified or ip.is_reserved
    return not special and not (ip.version == IP_VERSION_6 and ip.is_link_local)


def _role(interface: Interface, state: NetworkState) -> InterfaceRole:
    if interface.is_point_to_point or interface.kind in TUNNEL_KINDS:
        return InterfaceRole.TUNNEL
    if interface.index in state.gateways:
        return InterfaceRole.GATEWAY
    ports = {each.kind for each in state.interfaces if each.master == interface.index}
    is_inside = interface.kind == "bridge" and ports <= CONTAINER_VM_INTERFACE_KINDS
    return InterfaceRole.GUEST if is_inside or interface.kind == "dummy" else InterfaceRole.LAN
