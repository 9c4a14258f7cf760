"""Opens the UDP sockets of the mesh and of the hub's relay."""

import socket

from netmesh.view import Address


def open_udp_socket(address: Address) -> socket.socket:
    """Return a bound, non-blocking socket; the host "" means all IPv4 and IPv6 addresses."""
    host, _ = address
    # One dual-stack socket: a second one would cause extra wake-ups.
    is_dual = not host and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if is_dual or ":" in host else socket.AF_INET
    sock = socket.socket(family, socket.SOCK_DGRAM)
    try:
        if is_dual:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.settimeout(0.0)
        sock.bind(address)
    except OSError:
        sock.close()
        raise
    return sock
