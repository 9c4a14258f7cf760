"""Parsing WireGuard's statistics."""

import base64

from node.network import wireguard
from node.network.peers import TunnelPeer
from node.network.wireguard import TunnelStats

KEYS = [bytes([number]) * 32 for number in (1, 2, 3)]


def peer(number):
    key = base64.urlsafe_b64encode(KEYS[number]).decode().rstrip("=")
    return TunnelPeer(device=f"d-{number}", number=number, key=key)


def test_parses_a_dump_including_peers_without_a_handshake():
    first, second, _ = (base64.b64encode(key).decode() for key in KEYS)
    endpoint = "10.0.0.2:8446"
    lines = [
        ("private", "public", "8446", "off"),
        (first, "(none)", endpoint, "240.0.2.0/24", "1767225600", "5", "7", "off"),
        (second, "(none)", "(none)", "240.0.3.0/24", "0", "0", "148", "off"),
    ]
    dump = "".join("\t".join(fields) + "\n" for fields in lines)
    assert wireguard.parse_wg_dump(dump, [peer(0), peer(1), peer(2)]) == (
        TunnelStats(device="d-0", endpoint=endpoint, last_handshake=1767225600, received=5, sent=7),
        TunnelStats(device="d-1", sent=148),
        TunnelStats(device="d-2"),
    )
    assert wireguard.parse_wg_dump("", [peer(0)]) == (TunnelStats(device="d-0"),)


def test_enables_forwarding_or_reports_that_it_cannot(tmp_path):
    sysctl = tmp_path / "ip_forward"
    assert wireguard.enable_forwarding(sysctl)
    sysctl.write_text("0\n")
    assert wireguard.enable_forwarding(sysctl) == ""
    assert sysctl.read_text() == "1"
