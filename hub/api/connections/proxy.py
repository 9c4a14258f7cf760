"""PROXY protocol version 1: a follower hub passes a client's address to the leader.

Without it, all clients of a follower would share one rate limit. The leader
acknowledges the header with one byte. No client data is sent before that, so the
connection can still wait for the next leader.
"""

from ipaddress import IPv6Address, ip_address

BEGIN, END, TAKEN = b"PROXY", b"\r\n", b"+"
LINE_MAX = 107
WORDS = 6


def line(client: tuple[str, int], server: tuple[str, int]) -> bytes:
    """Return the header that precedes the client's first byte."""
    source, target = plain(client[0]), plain(server[0])
    family = "TCP6" if ":" in source else "TCP4"
    return BEGIN + f" {family} {source} {target} {client[1]} {server[1]}".encode() + END


def caller(header: bytes) -> str:
    """Return the client address in a header; raise `ValueError` if it is invalid."""
    fields = header.split(b" ")
    if len(fields) != WORDS or fields[0] != BEGIN or not header.endswith(END):
        raise ValueError("invalid PROXY protocol header")
    return plain(fields[2].decode())


def plain(address: str) -> str:
    """Return an IP address without its zone, and an IPv4-mapped one as IPv4."""
    parsed = ip_address(address.partition("%")[0])
    return str(
        (parsed.ipv4_mapped or parsed) if isinstance(parsed, IPv6Address) else parsed
    )
