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

from netmesh.addresses import Interface, Machine, Owned

GET_LINK, GET_ADDRESS, GET_ROUTE = 18, 22, 26
DUMP = 0x301  # NLM_F_REQUEST | NLM_F_DUMP
ERROR, DONE = 2, 3
HEADER, ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=HH")
LINK, ADDRESS, ROUTE = (
    struct.Struct("=BxHiII"),  # family, type, index, flags, change
    struct.Struct("=BBBBI"),  # family, prefix, flags, scope, index
    struct.Struct("=BBBBBBBBI"),  # family, destination's bits, …, type, flags
)
BUFFER = 64 * 1024  # the kernel replies in chunks of at most 32 KiB
WITHIN = 5.0  # seconds; the kernel replies at once
NUMBER = struct.Struct("=I")

UP, POINT_TO_POINT, RUNNING = 0x1, 0x10, 0x40
MASTER, LINK_INFO, KIND = 10, 18, 1
PEER, LOCAL = 1, 2
SECOND, DEPRECATED, UNREADY = 0x01, 0x20, 0x48  # tentative, or a duplicate
OUT, UNICAST = 4, 1
NESTED = 0x3FFF
FAMILIES = (socket.AF_INET, socket.AF_INET6)


def machine() -> Machine:
    """Return the current network state, or an empty one if netlink fails."""
    try:
        return Machine(
            interfaces=tuple(_interfaces()),
            addresses=tuple(_addresses()),
            gateways=frozenset(_gateways()),
        )
    except OSError:  # a sandbox without netlink
        return Machine()


def _interfaces() -> Iterator[Interface]:
    for message in _dump(GET_LINK):
        _, _, index, flags, _ = LINK.unpack_from(message)
        attributes = dict(_attributes(message[LINK.size :]))
        info = dict(_attributes(attributes.get(LINK_INFO, b"")))
        yield Interface(
            index=index,
            kind=info.get(KIND, b"").rstrip(b"\0").decode("ascii", "replace"),
            master=_number(attributes.get(MASTER)),
            is_up=bool(flags & UP),
            has_carrier=bool(flags & RUNNING),
            is_point_to_point=bool(flags & POINT_TO_POINT),
        )


def _addresses() -> Iterator[Owned]:
    for message in _dump(GET_ADDRESS):
        family, _, flags, _, index = ADDRESS.unpack_from(message)
        attributes = dict(_attributes(message[ADDRESS.size :]))
        packed = attributes.get(LOCAL) or attributes.get(PEER)
        if packed and family in FAMILIES and not flags & UNREADY:
            yield Owned(
                address=str(ipaddress.ip_address(packed)),
                interface=index,
                is_passing=bool(flags & (SECOND | DEPRECATED)),
            )


def _gateways() -> Iterator[int]:
    for message in _dump(GET_ROUTE):
        family, bits, *_, kind, _ = ROUTE.unpack_from(message)
        if family in FAMILIES and not bits and kind == UNICAST:
            attributes = dict(_attributes(message[ROUTE.size :]))
            yield _number(attributes.get(OUT))


def _dump(message_type: int) -> Iterator[bytes]:
    """Yield the body of each message in the kernel's reply."""
    request = HEADER.pack(HEADER.size + LINK.size, message_type, DUMP, 1, 0) + bytes(
        LINK.size
    )
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 0) as kernel:
        kernel.settimeout(WITHIN)
        kernel.send(request)
        while True:
            reply = kernel.recv(BUFFER)
            while reply:
                length, kind, *_ = HEADER.unpack_from(reply)
                if kind == DONE:
                    return
                if kind == ERROR:
                    raise OSError("the kernel rejected the netlink request")
                yield reply[HEADER.size : length]
                reply = reply[_aligned(length) :]


def _attributes(content: bytes) -> Iterator[tuple[int, bytes]]:
    while len(content) >= ATTRIBUTE.size:
        length, kind = ATTRIBUTE.unpack_from(content)
        if length < ATTRIBUTE.size:
            return
        yield kind & NESTED, content[ATTRIBUTE.size : length]
        content = content[_aligned(length) :]


def _number(packed: bytes | None) -> int:
    return int(NUMBER.unpack(packed)[0]) if packed else 0


def _aligned(length: int) -> int:
    return (length + 3) & ~3
