"""Probes the LAN with ARP and with pings of different sizes, which needs CAP_NET_RAW."""

import asyncio
import socket
import struct
from collections.abc import Collection
from contextlib import suppress
from functools import partial

from netmesh.addresses import NetworkState, connected_lan_addresses
from node.diagnosis import findings
from node.floating.arp import ArpSocket

PROBE_INTERVAL = 0.1  # seconds
ARP_REPLY_TIMEOUT = 0.5  # seconds
SMALL_REPLIES_MIN = 24
"""Replies to small pings, without one to a large ping, that prove that large packets are dropped.

Random loss hits both sizes alike. At any rate of loss, it has this effect once in 2**24 probes.
"""
PINGS_MAX = 150
UNANSWERED_PINGS_MAX = 30
"""Attempts after which the targets count as not answering pings at all."""
IP_MTU = 14
IP_HEADER_BYTES = 20
ECHO_HEADER = struct.Struct("!BxHHH")  # type, checksum, identifier, sequence number
ECHO_REQUEST = 8
ECHO_REPLY = 0
REPLIES_PER_READ = 64


async def find_duplicate(state: NetworkState, attempts: int) -> tuple[str, bytes]:
    """Return an address of this device that another machine answers for, and that machine's MAC.

    Linux answers on all of its interfaces, so this device's own MAC addresses do not count.
    """
    own_macs = {each.mac for each in state.interfaces}
    for own in connected_lan_addresses(state):
        if ":" in own.address or own.is_secondary:  # a secondary address may be shared on purpose
            continue
        arp = ArpSocket(socket.if_indextoname(own.interface), own.address)
        with arp.socket:
            for _ in range(attempts):
                arp.probe()
                await asyncio.sleep(ARP_REPLY_TIMEOUT)
                if others := arp.read_activity().senders - own_macs:
                    return own.address, min(others)
    return "", b""


async def find_black_hole(neighbours: Collection[str], routers: Collection[str]) -> tuple[int, int]:
    """Find an MTU black hole: return the MTU and the largest packet that passes, or zeros.

    The result is zeros if large pings reach any neighbour or router, because this device's link is
    then not at fault. It is also zeros if there is no neighbour to ping. Routers alone cannot show
    the fault, because many ignore large pings.
    """
    mtu = max(map(_route_mtu, neighbours), default=0)
    if not mtu or await _passes(neighbours, mtu) is not False or await _passes(routers, mtu):
        return 0, 0
    size = await findings.find_passing_size(partial(_passes, neighbours), mtu)
    # The bisection also ends just below the MTU if the fault has ended meanwhile.
    return (mtu, size) if size and await _passes(neighbours, size + 1) is False else (0, 0)


def _route_mtu(target: str) -> int:
    with suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.connect((target, 0))  # only looks up the route
        return sock.getsockopt(socket.IPPROTO_IP, IP_MTU)
    return 0


async def _passes(targets: Collection[str], size: int) -> bool | None:
    """Return whether any target answers pings of this size; None if small ones fail as well.

    The kernel fragments a ping that exceeds an MTU that it knows of, so such a path passes.
    """
    replies: list[int] = []
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    with socket.socket(socket.AF_INET, kind, socket.IPPROTO_ICMP) as sock:
        for attempt in range(PINGS_MAX):
            for target in targets:
                # The large ping goes first, so that a rate limit cannot favour the small one.
                for length in (size, findings.SMALL_PACKET):
                    with suppress(OSError):  # no route, or a local firewall: packet loss
                        sock.sendto(_encode_ping(size, length), (target, 0))
            await asyncio.sleep(PROBE_INTERVAL)
            replies += _read_replies(sock, targets, size)
            if size in replies:
                return True
            if len(replies) >= SMALL_REPLIES_MIN:
                return False
            if not replies and attempt >= UNANSWERED_PINGS_MAX:
                break
    return None


def _encode_ping(identifier: int, length: int) -> bytes:
    """Return a ping for an IP packet of ``length`` bytes; that is also its sequence number."""
    checksum = -((ECHO_REQUEST << 8) + identifier + length) % 0xFFFF  # the payload is all zeros
    header = ECHO_HEADER.pack(ECHO_REQUEST, checksum, identifier, length)
    return header.ljust(length - IP_HEADER_BYTES, b"\0")


def _read_replies(sock: socket.socket, targets: Collection[str], identifier: int) -> list[int]:
    """Return the sequence numbers of the echo replies that have arrived."""
    numbers = []
    with suppress(OSError, struct.error):  # no more packets, or a truncated one
        for _ in range(REPLIES_PER_READ):
            packet, (sender, _) = sock.recvfrom(IP_HEADER_BYTES + ECHO_HEADER.size)
            kind, _, echoed, number = ECHO_HEADER.unpack_from(packet, IP_HEADER_BYTES)
            if (kind, echoed) == (ECHO_REPLY, identifier) and sender in targets:
                numbers.append(number)
    return numbers
