"""Tunnels between devices, as both ends tell."""

from edge.ctl.net import links
from edge.ctl.net.links import LinkRow

HEARD = {"node": "n2", "endpoint": "10.0.0.2:8446", "heard_ago": 14, "received": 2**21, "sent": 10}
TOLD = {
    "n2": {"status": {}, "tunnels": [{"node": "n1"}]},
    "n1": {"tunnels": [HEARD]},
    "n3": {"status": {}},
    "n4": {"tunnels": [{"node": 7}]},
}


def test_each_end_has_a_line():
    """One that never heard the other says so; an older device says nothing."""
    first, second = links.link_rows(TOLD)
    rest = {key: value for key, value in HEARD.items() if key != "node"}
    assert first == LinkRow(node="n1", peer="n2", **rest)
    assert second == LinkRow(node="n2", peer="n1")
    shown = links.format_links([first, second]).splitlines()
    assert " ".join(shown[1].split()) == "n1 n2 10.0.0.2:8446 14 s ago 2.0 MiB 10 B"
    assert "never" in shown[2]
