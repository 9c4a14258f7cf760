"""How a hub that follows says whose connection it hands on: PROXY protocol, version 1.

Without it all its callers would share one rate limit. The leader answers the line with
one byte. Until then nothing of the caller's was sent, so it can wait for the next one.
"""

from ipaddress import IPv6Address, ip_address

BEGIN, END, TAKEN = b"PROXY", b"\r\n", b"+"
LINE_MAX = 107
WORDS = 6


def line(caller: tuple[str, int], called: tuple[str, int]) -> bytes:
    """Return what stands before a caller's first byte."""
    source, target = plain(caller[0]), plain(called[0])
    family = "TCP6" if ":" in source else "TCP4"
    return BEGIN + f" {family} {source} {target} {caller[1]} {called[1]}".encode() + END


def caller(said: bytes) -> str:
    """Return the address that a line names; raise `ValueError` for anything else."""
    words = said.split(b" ")
    if len(words) != WORDS or words[0] != BEGIN or not said.endswith(END):
        raise ValueError("cannot read whose connection it is")
    return plain(words[2].decode())


def plain(address: str) -> str:
    """Return an address in one spelling, whatever kind of socket showed it."""
    found = ip_address(address.partition("%")[0])
    return str(
        (found.ipv4_mapped or found) if isinstance(found, IPv6Address) else found
    )
