"""Forwarding the heartbeats of neighbours that cannot reach the hub."""

from typing import Any

from netmesh.view import MeshView, Peer
from node.failover.reporting.site_view import HEARTBEAT_FORWARD_INTERVAL, HeartbeatForwarder


def view(*peers: Peer) -> MeshView:
    """A site of d-1 and these."""
    return MeshView(at=0.0, peers={each.device: each for each in peers})


def peer(number: int, beat: bytes = b"", **fields: Any) -> Peer:
    """Return a live neighbour; with a heartbeat, it has no link to the hub."""
    given = {"state": "alive", "has_hub": not beat} | fields
    return Peer(device=f"d-{number}", name=f"n{number}", heartbeat=beat, **given)


def test_new_heartbeats_are_forwarded_once_per_interval() -> None:
    forwarder = HeartbeatForwarder(me="d-1")
    assert forwarder.is_due(view(peer(2, b"1")), 100.0)
    assert not forwarder.is_due(view(peer(2, b"1")), 100.0 + HEARTBEAT_FORWARD_INTERVAL)
    assert forwarder.is_due(view(peer(2, b"2")), 100.0 + HEARTBEAT_FORWARD_INTERVAL)
    assert not forwarder.is_due(view(peer(2, b"3")), 101.0 + HEARTBEAT_FORWARD_INTERVAL)
    assert forwarder.is_due(view(peer(2, b"3")), 100.0 + 2 * HEARTBEAT_FORWARD_INTERVAL)


def test_heartbeats_of_connected_peers_are_not_forwarded() -> None:
    forwarder = HeartbeatForwarder(me="d-1")
    assert not forwarder.is_due(view(peer(2), peer(3, b"1", has_hub=True)), 100.0)


def test_only_two_connected_devices_per_site_forward() -> None:
    lost = peer(9, b"1")
    many = view(lost, peer(1), peer(2), peer(4))
    assert not HeartbeatForwarder(me="d-3").is_due(many, 100.0)
    fewer = view(lost, peer(1), peer(2, state="dead"), peer(4))
    assert HeartbeatForwarder(me="d-3").is_due(fewer, 100.0)
