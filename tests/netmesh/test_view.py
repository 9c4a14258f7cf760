"""Snapshots of the mesh."""

from netmesh.view import MeshView, Peer


def test_only_alive_peers_count_as_reachable() -> None:
    states = ("alive", "suspect", "dead", "unknown", "leaving")
    peers = {each: Peer(device=each, name=each, state=each) for each in states}
    assert MeshView(at=0.0, peers=peers).reachable_count == 1
