"""Chooses the network interface for a floating address."""

from collections.abc import Collection
from ipaddress import IPv4Address, IPv4Network

from msgspec import Struct

from edge.services.floating_address import AddressStatus, State
from netmesh.addresses import NetworkState, external_addresses
from node.floating.claims import MACS_MAX


class Attachment(Struct, frozen=True, kw_only=True):
    """The interface that can have the address, or why there is none."""

    index: int = 0
    own_address: str = ""
    macs: tuple[bytes, ...] = ()
    is_wireless: bool = False
    obstacle: AddressStatus | None = None


def choose_interface(address: str, state: NetworkState, wireless: Collection[int]) -> Attachment:
    """Return a connected interface with an address of its own in that subnet, wired ones first."""
    wanted = IPv4Address(address)
    connected = {each.index: each for each in state.interfaces if each.has_carrier and each.mac}
    external = external_addresses(state)
    subnets = [
        (each, IPv4Network((each.address, each.prefix), strict=False))
        for each in state.addresses
        if each.interface in connected and each.address in external and ":" not in each.address
    ]
    listed = ", ".join(sorted({str(subnet) for _, subnet in subnets}))
    reserved = {each.address for each in state.addresses} | state.routers
    for _, subnet in subnets:
        reserved |= {str(subnet.network_address), str(subnet.broadcast_address)}
    if address in reserved:
        return Attachment(obstacle=AddressStatus(address, State.RESERVED, listed))
    matching = [own for own, subnet in subnets if wanted in subnet]
    if not matching:
        return Attachment(obstacle=AddressStatus(address, State.NO_SUBNET, listed))
    best = min(matching, key=lambda own: (own.interface in wireless, own.interface))
    addressed = [own.interface for own, _ in subnets]
    physical = [index for index, each in connected.items() if not each.kind]
    macs = dict.fromkeys(connected[index].mac for index in (best.interface, *addressed, *physical))
    return Attachment(
        index=best.interface,
        own_address=best.address,
        macs=tuple(macs)[:MACS_MAX],
        is_wireless=best.interface in wireless,
    )
