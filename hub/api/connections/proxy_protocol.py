"""PROXY protocol version 1, by which a follower hub or HAProxy passes on a client's address.

Without it, all their clients would share one rate limit. The leader acknowledges a
follower's header with one byte, which is not part of the standard. No client data is sent
before that, so the connection can still wait for the next leader.
"""

from ipaddress import IPv6Address, ip_address

HEADER_START = b"PROXY"
HEADER_END = b"\r\n"
ACK = b"+"
HEADER_MAX_BYTES = 107
FIELD_COUNT = 6


def encode_header(client: tuple[str, int], server: tuple[str, int]) -> bytes:
    """Return the PROXY protocol header that is sent before a forwarded client's data."""
    source = normalise_address(client[0])
    target = normalise_address(server[0])
    family = "TCP6" if ":" in source else "TCP4"
    fields = f" {family} {source} {target} {client[1]} {server[1]}"
    return HEADER_START + fields.encode() + HEADER_END


def parse_client_address(header: bytes) -> str:
    """Return the client address in a header; raise `ValueError` if it is invalid."""
    fields = header.split(b" ")
    if len(fields) != FIELD_COUNT or fields[0] != HEADER_START or not header.endswith(HEADER_END):
        raise ValueError("invalid PROXY protocol header")
    return normalise_address(fields[2].decode())


def normalise_address(address: str) -> str:
    """Remove the ``%zone`` suffix from an IP address, and turn IPv4-mapped IPv6 into IPv4."""
    parsed = ip_address(address.partition("%")[0])
    return str((parsed.ipv4_mapped or parsed) if isinstance(parsed, IPv6Address) else parsed)
