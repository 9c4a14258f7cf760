"""Which connections are kept when devices go silent, replicas move or the daemon restarts."""

import pytest
from msgspec.structs import replace

from edge.model import Serve
from edge.services.policy import Service, ServiceRecord
from netmesh.view import MeshView, Peer
from node.network import nft_table, peers, stale_connections
from node.network.nft_table import NetworkState
from node.network.stale_connections import Backends, Connection

DB = Service(deployment="a", workload="db", address="241.0.0.1", serves=(Serve(port=5),))
ALLOWED = {("a", "web"): [ServiceRecord(name="db", address=DB.address, service=DB)]}
REMOTE = "240.0.2.9"


def state_of(peer_state="alive", seconds=0.0, owner="d", process="first"):
    """Return the state of a caller whose peer has been in ``peer_state`` for some seconds."""
    gossip = {"=a/db.1": b"\t", **peers.encode_process_ids({"240.0.0.9": process})}
    peer = Peer(device="d", name="n2", state=peer_state, since=0.0)
    view = MeshView(at=seconds, peers={"d": peer}, gossip={"d": gossip})
    return NetworkState(
        allowed=ALLOWED,
        remotes=peers.remote_replicas({"d": 2}, view, lambda _slot: owner),
        process_ids=peers.remote_process_ids({"d": 2}, view),
    )


def backends_of(state):
    return stale_connections.current_backends(state, Backends())


@pytest.mark.parametrize(
    ("peer_state", "seconds", "owner", "is_kept", "gets_new"),
    [
        ("alive", 999, "d", True, True),
        ("alive", 0, "other", True, False),
        ("dead", 3, "d", True, True),
        ("dead", 30, "d", True, False),
        ("dead", 121, "d", False, False),
        ("dead", 0, "other", False, False),
        ("dead", 0, "", False, False),
        ("leaving", 0, "d", True, False),
    ],
)
def test_silent_replica_is_kept_until_it_moves(peer_state, seconds, owner, is_kept, gets_new):
    state = state_of(peer_state, seconds, owner)
    assert (REMOTE in backends_of(state).live) == is_kept
    assert bool(nft_table.build_table(state)["replicas"]) == gets_new


def test_silent_replica_gets_no_new_connection_if_there_is_another():
    silent = state_of("dead")
    other = replace(state_of().remotes[0], address="240.0.3.4")
    table = nft_table.build_table(replace(silent, remotes=[*silent.remotes, other]))
    assert set(table["replicas"].values()) == {"240.0.3.4 . 5"}
    assert not nft_table.build_table(replace(silent, remote_services=[DB]))["replicas"]


def test_new_process_at_an_old_address_counts_as_a_restart():
    first, unknown = backends_of(state_of()), replace(state_of(), process_ids={})
    between = stale_connections.current_backends(unknown, first)
    second = backends_of(state_of(process="second"))
    assert not stale_connections.restarted_addresses(first, between)
    assert not stale_connections.restarted_addresses(backends_of(unknown), first)
    assert stale_connections.restarted_addresses(between, second) == {REMOTE}


def test_process_ids_of_a_full_device_fit_gossip_entries():
    entries = peers.encode_process_ids({f"240.0.0.{each}": "p" for each in range(2, 254)})
    assert max(map(len, entries.values())) <= 128
    assert len(peers.remote_process_ids({"d": 2}, MeshView(at=0, gossip={"d": entries}))) == 252


@pytest.mark.parametrize(
    ("peer_state", "since", "uptime", "expected"),
    [
        ("alive", 0, 5, False),
        ("alive", 0, 10, True),
        ("alive", 29, 30, False),
        ("unknown", 0, 30, False),
        ("unknown", 0, 120, True),
    ],
)
def test_new_daemon_waits_for_the_gossip_of_each_peer(peer_state, since, uptime, expected):
    view = MeshView(
        at=uptime, peers={"d": Peer(device="d", name="n", state=peer_state, since=since)}
    )
    assert peers.has_heard_from_all(view, uptime) == expected


def flow(destination, backend):
    return Connection(
        protocol="udp",
        caller="240.0.0.2",
        caller_port=40_000,
        destination=destination,
        port=5,
        backend=backend,
        backend_port=5,
    )


def test_unannounced_backend_is_lost_only_once_all_gossip_has_arrived():
    connection = flow(DB.address, REMOTE)
    assert not stale_connections.has_lost_backend(connection, Backends())
    assert stale_connections.has_lost_backend(connection, Backends(is_complete=True))


@pytest.mark.parametrize(
    ("destination", "backend", "peer_state", "expected"),
    [
        (DB.address, DB.address, "alive", True),
        (DB.address, REMOTE, "alive", False),
        (DB.address, REMOTE, "dead", True),
        ("192.0.2.1", "192.0.2.1", "alive", True),
        ("192.0.2.77", "192.0.2.77", "alive", False),
    ],
)
def test_udp_flow_moves_unless_it_works_or_is_not_ours(destination, backend, peer_state, expected):
    table = nft_table.build_table(NetworkState()) | {
        "replicas": {
            f"{DB.address} . udp . 5 . {nft_table.LB_BUCKET_PACKET_MARK}": "240.0.0.4 . 5"
        },
        "ports": {"udp . 5": "240.0.0.4 . 5"},
    }
    backends, is_local = backends_of(state_of(peer_state)), "192.0.2.1".__eq__
    actual = stale_connections.is_misdirected(flow(destination, backend), table, backends, is_local)
    assert actual == expected
