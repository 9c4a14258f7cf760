"""What WireGuard tells of neighbours."""

import base64

from node.network import wireguard
from node.network.peers import TunnelPeer
from node.network.wireguard import TunnelStats

KEYS = [bytes([number]) * 32 for number in (1, 2, 3)]


def end(number):
    """A neighbour with a key."""
    key = base64.urlsafe_b64encode(KEYS[number]).decode().rstrip("=")
    return TunnelPeer(device=f"d-{number}", number=number, key=key)


def test_a_dump_says_how_each_neighbour_was_heard():
    """One that is not set up yet, or never answered, was not."""
    first, second, _ = (base64.b64encode(key).decode() for key in KEYS)
    there = "10.0.0.2:8446"
    lines = [
        ("private", "public", "8446", "off"),
        (first, "(none)", there, "240.0.2.0/24", "1767225600", "5", "7", "off"),
        (second, "(none)", "(none)", "240.0.3.0/24", "0", "0", "148", "off"),
    ]
    dump = "".join("\t".join(words) + "\n" for words in lines)
    assert wireguard.parse_dump(dump, [end(0), end(1), end(2)]) == (
        TunnelStats(device="d-0", endpoint=there, last_handshake=1767225600, received=5, sent=7),
        TunnelStats(device="d-1", sent=148),
        TunnelStats(device="d-2"),
    )
    assert wireguard.parse_dump("", [end(0)]) == (TunnelStats(device="d-0"),)
