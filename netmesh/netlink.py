"""Reads interfaces, addresses and default routes through rtnetlink, and sets floating addresses.

Interface names, which libraries return, do not distinguish a LAN from Docker's
networks; interface kinds and bridge ports do. ``/sys`` has them too, but shows the
wrong namespace for a program started in a network namespace. Layouts: rtnetlink(7),
linux/if_link.h.
"""

import ipaddress
import os
import socket
import struct
from collections.abc import Iterable, Iterator

from netmesh.addresses import Interface, InterfaceAddress, NetworkState

RTM_GETLINK = 18
RTM_NEWADDR = 20
RTM_DELADDR = 21
RTM_GETADDR = 22
RTM_GETROUTE = 26
DUMP_FLAGS = 0x301  # NLM_F_REQUEST | NLM_F_DUMP
CHANGE_FLAGS = 0x5  # NLM_F_REQUEST | NLM_F_ACK
UPSERT_FLAGS = 0x500  # NLM_F_CREATE | NLM_F_REPLACE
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
ARPHRD_ETHER = 1
IFLA_ADDRESS = 1
IFLA_MASTER = 10
IFLA_LINKINFO = 18
IFLA_INFO_KIND = 1
IFA_ADDRESS = 1
IFA_LOCAL = 2
IFA_CACHEINFO = 6
IFA_F_SECONDARY = 0x01
IFA_F_DEPRECATED = 0x20
IFA_F_UNUSABLE = 0x48  # tentative, or a duplicate
IFA_F_PERMANENT = 0x80
HOST_PREFIX = 32
RTA_OIF = 4
RTA_GATEWAY = 5
RTN_UNICAST = 1
NLA_TYPE_MASK = 0x3FFF
ADDRESS_FAMILIES = (socket.AF_INET, socket.AF_INET6)


def read_network_state() -> NetworkState:
    """Return the current network state, or an empty one if netlink fails."""
    try:
        links = tuple(_interfaces())
        messages = tuple(_dump(RTM_GETADDR))
        routes = tuple(_default_routes())
    except OSError:  # a sandbox without netlink
        return NetworkState()
    next_hops = (each[RTA_GATEWAY] for each in routes if RTA_GATEWAY in each)
    return NetworkState(
        interfaces=links,
        addresses=tuple(_addresses(e for e in messages if not is_floating_address(e))),
        floating=tuple(_addresses(filter(is_floating_address, messages))),
        gateways=frozenset(_number(each.get(RTA_OIF)) for each in routes),
        routers=frozenset(str(ipaddress.ip_address(each)) for each in next_hops),
    )


def is_floating_address(message: bytes) -> bool:
    """Return whether an address message describes what `add_floating_address` adds."""
    family, prefix, flags, _, _ = IFADDRMSG_STRUCT.unpack_from(message)
    lifetime_flags = flags & (IFA_F_DEPRECATED | IFA_F_PERMANENT)
    return (family, prefix, lifetime_flags) == (socket.AF_INET, HOST_PREFIX, IFA_F_DEPRECATED)


def add_floating_address(address: str, interface: int, lifetime: int) -> None:
    """Add or renew a deprecated /32 address, which the kernel removes after ``lifetime`` seconds.

    With the subnet's prefix, it could become the source address of this machine's own traffic.
    """
    lifetimes = _pack_attribute(IFA_CACHEINFO, struct.pack("=II8x", 0, lifetime))
    message = _pack_address(address, interface) + lifetimes
    tuple(_request(RTM_NEWADDR, CHANGE_FLAGS | UPSERT_FLAGS, message))


def delete_floating_address(address: str, interface: int) -> None:
    tuple(_request(RTM_DELADDR, CHANGE_FLAGS, _pack_address(address, interface)))


def _pack_address(address: str, interface: int) -> bytes:
    header = IFADDRMSG_STRUCT.pack(socket.AF_INET, HOST_PREFIX, 0, 0, interface)
    packed = socket.inet_aton(address)
    return header + _pack_attribute(IFA_LOCAL, packed) + _pack_attribute(IFA_ADDRESS, packed)


def _pack_attribute(kind: int, value: bytes) -> bytes:
    return ATTRIBUTE_HEADER.pack(ATTRIBUTE_HEADER.size + len(value), kind) + value


def _interfaces() -> Iterator[Interface]:
    for message in _dump(RTM_GETLINK):
        _, hardware, index, flags, _ = IFINFOMSG_STRUCT.unpack_from(message)
        attributes = dict(_attributes(message[IFINFOMSG_STRUCT.size :]))
        info = dict(_attributes(attributes.get(IFLA_LINKINFO, b"")))
        yield Interface(
            index=index,
            kind=info.get(IFLA_INFO_KIND, b"").rstrip(b"\0").decode("ascii", "replace"),
            master=_number(attributes.get(IFLA_MASTER)),
            is_up=bool(flags & IFF_UP),
            has_carrier=bool(flags & IFF_RUNNING),
            is_point_to_point=bool(flags & IFF_POINTOPOINT),
            mac=attributes.get(IFLA_ADDRESS, b"") if hardware == ARPHRD_ETHER else b"",
        )


def _addresses(messages: Iterable[bytes]) -> Iterator[InterfaceAddress]:
    for message in messages:
        family, prefix, flags, _, index = IFADDRMSG_STRUCT.unpack_from(message)
        attributes = dict(_attributes(message[IFADDRMSG_STRUCT.size :]))
        packed = attributes.get(IFA_LOCAL) or attributes.get(IFA_ADDRESS)
        if packed and family in ADDRESS_FAMILIES and not flags & IFA_F_UNUSABLE:
            yield InterfaceAddress(
                address=str(ipaddress.ip_address(packed)),
                interface=index,
                prefix=prefix,
                is_secondary=bool(flags & (IFA_F_SECONDARY | IFA_F_DEPRECATED)),
            )


def _default_routes() -> Iterator[dict[int, bytes]]:
    for message in _dump(RTM_GETROUTE):
        family, bits, *_, kind, _ = RTMSG_STRUCT.unpack_from(message)
        if family in ADDRESS_FAMILIES and not bits and kind == RTN_UNICAST:
            yield dict(_attributes(message[RTMSG_STRUCT.size :]))


def _dump(message_type: int) -> Iterator[bytes]:
    return _request(message_type, DUMP_FLAGS, bytes(IFINFOMSG_STRUCT.size))


def _request(message_type: int, flags: int, body: bytes) -> Iterator[bytes]:
    """Yield the body of each message in the kernel's reply."""
    header = NLMSG_HEADER.pack(NLMSG_HEADER.size + len(body), message_type, flags, 1, 0)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        kernel.settimeout(NETLINK_TIMEOUT)
        kernel.send(header + body)
        while True:
            reply = kernel.recv(BUFFER_BYTES)
            while reply:
                length, kind, *_ = NLMSG_HEADER.unpack_from(reply)
                if kind == NLMSG_DONE:
                    return
                if kind == NLMSG_ERROR:
                    if code := -struct.unpack_from("=i", reply, NLMSG_HEADER.size)[0]:
                        raise OSError(code, os.strerror(code))
                    return  # an acknowledgement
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
