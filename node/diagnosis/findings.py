"""Interprets the probes of the LAN, and describes what this device and its neighbours found."""

from collections.abc import Awaitable, Callable, Iterator
from typing import Annotated

from msgspec import Meta, Struct

from edge.model import DeviceProblem
from edge.model.status import DUPLICATE_ADDRESS_PROBLEM, MTU_PROBLEM
from edge.util import decoding
from netmesh.view import MeshView
from node.network.link_checks import LAN_FAULTS_GOSSIP_KEY

SMALL_PACKET = 68
"""Bytes of an IP packet that every IPv4 link must carry."""
GOSSIP_AGE_MAX = 120.0
"""Seconds of a neighbour's silence after which its findings are outdated."""
FORWARDED_MAX = 4
"""Neighbours whose findings one device reports. A report has room for few problems."""


class LanFaults(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The faults that a device has found on its own LAN link. This is also its gossip entry."""

    mtu: int = 0
    """The configured MTU, if packets of that size are dropped."""
    passing_size: int = 0
    """Bytes of the largest IP packet that still passes."""
    address: Annotated[str, Meta(max_length=15)] = ""
    """The IPv4 address of the device that another machine uses too."""
    other_mac: Annotated[bytes, Meta(max_length=6)] = b""


async def find_passing_size(passes: Callable[[int], Awaitable[bool | None]], mtu: int) -> int:
    """Return the largest packet size that gets through, by bisection below a failing MTU.

    The result is 0 if a probe is inconclusive, which ``passes`` shows with None.
    """
    passing = SMALL_PACKET
    dropped = mtu
    while dropped - passing > 1:
        size = (passing + dropped) // 2
        has_passed = await passes(size)
        if has_passed is None:
            return 0
        if has_passed:
            passing = size
        else:
            dropped = size
    return passing


def list_problems(name: str, own: LanFaults, view: MeshView) -> list[DeviceProblem]:
    """Return the LAN faults to report to the hub: this device's ``own``, and its neighbours'.

    A neighbour's gossiped faults are included because they may keep it from reaching the hub
    itself. ``name`` is this device's name.
    """
    neighbours = {}
    for device, peer in view.peers.items():
        body = view.gossip_body(device, LAN_FAULTS_GOSSIP_KEY)
        if body and view.at - peer.heard_at < GOSSIP_AGE_MAX:
            neighbours[peer.name] = decoding.try_decode(body, LanFaults, codec=decoding.MSGPACK)
    found = [(name, own), *sorted(neighbours.items())[:FORWARDED_MAX]]
    return [problem for device, faults in found if faults for problem in _describe(device, faults)]


def _describe(name: str, faults: LanFaults) -> Iterator[DeviceProblem]:
    if size := faults.passing_size:
        yield DeviceProblem(
            kind=f"{MTU_PROBLEM}:{name}",
            summary=f"MTU black hole: packets over {size} bytes between {name} and its neighbours "
            f"are dropped, although its MTU is {faults.mtu}",
            advice=f"repair the switch, bridge or firewall that drops them, or set the MTU of "
            f"{name}'s network interface to {size}",
        )
    if mac := faults.other_mac.hex(":"):
        yield DeviceProblem(
            kind=f"{DUPLICATE_ADDRESS_PROBLEM}:{name}",
            summary=f"duplicate IP address: the machine with MAC address {mac} also uses "
            f"{name}'s address {faults.address}",
            advice=f"give that machine or {name} another address, and keep static addresses "
            "outside the DHCP range",
        )
