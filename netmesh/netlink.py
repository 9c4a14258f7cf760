"""Reads this machine's interfaces, addresses and default routes through rtnetlink.

Interface names, which libraries return, do not distinguish a LAN from Docker's
networks; interface kinds and bridge ports do. ``/sys`` has them too, but shows the
wrong namespace for a program started in a network namespace. Layouts: rtnetlink(7),
linux/if_link.h.
"""

import ipaddress
import socket
import struct
from collections.abc import Iterator

from netmesh.addresses import Interface, InterfaceAddress, NetworkState

RTM_GETLINK = 18
RTM_GETADDR = 22
RTM_GETROUTE = 26
DUMP_FLAGS = 0x301  # NLM_F_REQUEST | NLM_F_DUMP
NLMSG_ERROR = 2
NLMSG_DONE = 3
NLMSG_HEADER = struct.Struct("=IHHII")
ATTRIBUTE_HEADER = struct.Struct("=HH")
IFINFOMSG_STRUCT = struct.Struct("=BxHiII")  # family, type, index, flags, change
IFADDRMSG_STRUCT = struct.Struct("=BBBBI")  # family, prefix, flags, scope, index
RTMSG_STRUCT = struct.Struct("=BBBBBBBBI")  # family, destination's bits, …, type, flags
BUFFER_BYTES = 64 * 1024  # the kernel replies in chunks of at most 32 KiB
NETLINK_TIMEOUT = 5.0  # seconds; the kernel replies at once
UINT32_STRUCT = struct.Struct("=I")

IFF_UP = 0x1
IFF_POINTOPOINT = 0x10
IFF_RUNNING = 0x40
IFLA_MASTER = 10
IFLA_LINKINFO = 18
IFLA_INFO_KIND = 1
IFA_ADDRESS = 1
IFA_LOCAL = 2
IFA_F_SECONDARY = 0x01
IFA_F_DEPRECATED = 0x20
IFA_F_UNUSABLE = 0x48  # tentative, or a duplicate
RTA_OIF = 4
RTN_UNICAST = 1
NLA_TYPE_MASK = 0x3FFF
ADDRESS_FAMILIES = (socket.AF_INET, socket.AF_INET6)


def read_network_state() -> NetworkState:
    """Return the current network state, or an empty one if netlink fails."""
    try:
        links = tuple(_interfaces())
        addresses = tuple(_addresses())
        return NetworkState(interfaces=links, addresses=addresses, gateways=frozenset(_gateways()))
    except OSError:  # a sandbox without netlink
        return NetworkState()


def _interfaces() -> Iterator[Interface]:
    for message in _dump(RTM_GETLINK):
        _, _, index, flags, _ = IFINFOMSG_STRUCT.unpack_from(message)
        attributes = dict(_attributes(message[IFINFOMSG_STRUCT.size :]))
        info = dict(_attributes(attributes.get(IFLA_LINKINFO, b"")))
        yield Interface(
            index=index,
            kind=info.get(IFLA_INFO_KIND, b"").rstrip(b"\0").decode("ascii", "replace"),
            master=_number(attributes.get(IFLA_MASTER)),
            is_up=bool(flags & IFF_UP),
            has_carrier=bool(flags & IFF_RUNNING),
            is_point_to_point=bool(flags & IFF_POINTOPOINT),
        )


def _addresses() -> Iterator[InterfaceAddress]:
    for message in _dump(RTM_GETADDR):
        family, _, flags, _, index = IFADDRMSG_STRUCT.unpack_from(message)
        attributes = dict(_attributes(message[IFADDRMSG_STRUCT.size :]))
        packed = attributes.get(IFA_LOCAL) or attributes.get(IFA_ADDRESS)
        if packed and family in ADDRESS_FAMILIES and not flags & IFA_F_UNUSABLE:
            yield InterfaceAddress(
                address=str(ipaddress.ip_address(packed)),
                interface=index,
                is_secondary=bool(flags & (IFA_F_SECONDARY | IFA_F_DEPRECATED)),
            )


def _gateways() -> Iterator[int]:
    for message in _dump(RTM_GETROUTE):
        family, bits, *_, kind, _ = RTMSG_STRUCT.unpack_from(message)
        if family in ADDRESS_FAMILIES and not bits and kind == RTN_UNICAST:
            attributes = dict(_attributes(message[RTMSG_STRUCT.size :]))
            yield _number(attributes.get(RTA_OIF))


def _dump(message_type: int) -> Iterator[bytes]:
    """Yield the body of each message in the kernel's reply."""
    header = NLMSG_HEADER.pack(
        NLMSG_HEADER.size + IFINFOMSG_STRUCT.size, message_type, DUMP_FLAGS, 1, 0
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        kernel.settimeout(NETLINK_TIMEOUT)
        kernel.send(header + bytes(IFINFOMSG_STRUCT.size))
        while True:
            reply = kernel.recv(BUFFER_BYTES)
            while reply:
                length, kind, *_ = NLMSG_HEADER.unpack_from(reply)
                if kind == NLMSG_DONE:
                    return
                if kind == NLMSG_ERROR:
                    raise OSError("the kernel rejected the netlink request")
                yield reply[NLMSG_HEADER.size : length]
                reply = reply[_aligned(length) :]


def _attributes(content: bytes) -> Iterator[tuple[int, bytes]]:
    while len(content) >= ATTRIBUTE_HEADER.size:
        length, kind = ATTRIBUTE_HEADER.unpack_from(content)
        if length < ATTRIBUTE_HEADER.size:
            return
        yield kind & NLA_TYPE_MASK, content[ATTRIBUTE_HEADER.size : length]
        content = content[_aligned(length) :]


def _number(packed: bytes | None) -> int:
    return int(UINT32_STRUCT.unpack(packed)[0]) if packed else 0


def _aligned(length: int) -> int:
    return (length + 3) & ~3
