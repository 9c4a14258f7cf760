"""Remote replicas, from the announcements of peers."""

from dataclasses import replace

import pytest

from edge import documents
from edge.documents import Plan, Scope, SiteMember
from netmesh.view import MeshView, Peer
from node.network import nft_table, peers
from node.network.peers import RemoteReplica
from tests.support import builders as a

ONE, OTHER, THIRD = (f"d-{number:024x}" for number in (1, 2, 3))
NUMBERS = {ONE: 1, OTHER: 258}


def plan(*numbers):
    """A site with devices of these numbers."""
    members = tuple(
        SiteMember(name=f"n{device[-1]}", device=device, number=number)
        for device, number in numbers
    )
    return Plan(fleet="shop", site="a", generation=1, term=1, seq=1, members=members)


def view(gossip, state="alive"):
    """Return a mesh view with the gossip of the other device."""
    peer = Peer(device=OTHER, name="n2", state=state)
    return MeshView(at=0.0, peers={OTHER: peer}, gossip={OTHER: gossip})


def test_ignores_a_subnet_number_assigned_twice():
    """Otherwise a compromised hub could divert one device's connections to another."""
    actual = peers.device_subnet_numbers(plan((ONE, 1), (OTHER, 7), (THIRD, 7)))
    assert actual == {ONE: 1}
    assert peers.device_subnet_numbers(None) == {}


def test_remote_address_uses_the_peers_subnet():
    gossip = {"=shop/db.1": peers.encode_endpoints("240.0.0.9")}
    actual = peers.remote_replicas(NUMBERS, view(gossip), lambda _slot: OTHER)
    (db,) = actual
    assert db == RemoteReplica(
        deployment="shop", workload="db", slot="shop/db.1", address="240.1.2.9"
    )


@pytest.mark.parametrize(
    ("gossip", "state", "owner"),
    [
        ({"=shop/db.1": b"\t"}, "dead", OTHER),
        ({"=shop/db.1": b""}, "alive", OTHER),
        ({"=shop/db.1": b"\x01"}, "alive", OTHER),
        ({"=shop/db.1": b"\t\0"}, "alive", OTHER),
        ({"=shop/db.1": b"\0"}, "alive", OTHER),
        ({"=shop/db.1": b"\t" * 9}, "alive", OTHER),
        ({"shop/db.1": b"\t"}, "alive", OTHER),
        ({"=nonsense": b"\t"}, "alive", OTHER),
    ],
)
def test_ignores_invalid_announcements_and_dead_peers(gossip, state, owner):
    assert peers.remote_replicas(NUMBERS, view(gossip, state), lambda _slot: owner) == ()


@pytest.mark.parametrize("owner", [ONE, ""])
def test_peer_that_does_not_own_the_slot_only_drains(owner):
    gossip = {"=shop/db.1": peers.encode_endpoints("240.0.0.9", ["240.0.0.3"])}
    (actual,) = peers.remote_replicas(NUMBERS, view(gossip), lambda _slot: owner)
    assert (actual.address, actual.draining) == ("", ("240.1.2.9", "240.1.2.3"))


@pytest.mark.parametrize(("cause", "is_avoided"), [(b"tunnels", True), (b"podman", False)])
def test_replica_on_a_sick_device_is_the_last_resort_but_keeps_its_name(cause, is_avoided):
    gossip = {"=shop/db.1": peers.encode_endpoints("240.0.0.9"), "sick": cause}
    (db,) = peers.remote_replicas(NUMBERS, view(gossip), lambda _slot: OTHER)
    expected = ("", "240.1.2.9", "240.1.2.9") if is_avoided else ("240.1.2.9", "", "")
    assert (db.address, db.last_resort, db.unready) == expected
    assert db.addresses == ("240.1.2.9",)


def test_replica_on_a_sick_device_is_the_last_resort_while_its_successor_starts():
    gossip = {"=shop/db.1": peers.encode_endpoints("240.0.0.9"), "sick": b"read-only-disk"}
    (db,) = peers.remote_replicas(NUMBERS, view(gossip), lambda _slot: ONE)
    assert (db.address, db.last_resort, db.unready) == ("", "240.1.2.9", "")


def test_decodes_draining_addresses():
    for new, expected in (("240.0.0.9", "240.1.2.9"), ("", "")):
        gossip = {"=shop/db.1": peers.encode_endpoints(new, ["240.0.0.3"])}
        (actual,) = peers.remote_replicas(NUMBERS, view(gossip), lambda _slot: OTHER)
        assert (actual.address, actual.draining) == (expected, ("240.1.2.3",))


@pytest.mark.parametrize(
    ("containers", "address"), [(b"", ""), (peers.encode_endpoints("240.0.0.9"), "240.1.2.9")]
)
def test_function_endpoint_is_on_the_device_that_owns_the_slot(containers, address):
    gossip = view({"=shop/hook.1": peers.encode_serverless_port(4711) + containers})
    (actual,) = peers.remote_replicas(NUMBERS, gossip, lambda _slot: OTHER)
    assert (actual.function_endpoint, actual.address) == ("240.1.2.1 . 4711", address)
    (actual,) = peers.remote_replicas(NUMBERS, gossip, lambda _slot: ONE)
    assert (actual.function_endpoint, actual.address) == ("", "")
    assert "240.1.2.1" in actual.draining


def ledger_with_scoped_port(inside, outside):
    team = {"team": "x"}
    operators = (a.operator(), a.operator("bob", scope=Scope(name="x", labels=team)))
    web = a.workload(ports=(a.port(8080),), publish="site", require=team)
    cafe = a.deployment("cafe", scope="x", workloads=(web,))
    return a.ledger_of(
        (
            a.signed(a.trusted(operators=operators)),
            a.signed(a.voucher()),
            *(documents.sign(a.member(e), a.JOIN, e.sign) for e in (inside, outside)),
            a.signed(a.node(inside, labels=team)),
            a.signed(cafe, a.signing_key("bob")),
            a.signed(a.deployment("front", workloads=(web,))),
            a.signed(a.site_settings()),
        )
    )


def test_dns_names_the_floating_address_only_for_ports_that_every_device_serves(monkeypatch):
    inside, outside = a.Device("n2"), a.Device("n3")
    ledger = ledger_with_scoped_port(inside, outside)
    members = (
        a.site_member(inside, address="10.0.0.2"),
        a.site_member(outside, address="10.0.0.3"),
    )
    monkeypatch.setattr(type(ledger), "plan_members", members)
    neighbours = MeshView(
        at=0.0, peers={inside.id: Peer(device=inside.id, name="n2", state="alive")}
    )
    records = peers.lan_dns_records(
        replace(ledger, me=outside.id), ledger.deployments, neighbours, floating="10.0.0.250"
    )
    assert records["web.front.internal"][0] == ("10.0.0.250",)
    assert records["web.cafe.internal"][0] == ("10.0.0.2",)


def test_scoped_site_port_stays_on_its_devices_and_yields_to_unscoped_ones():
    """For a deployment that was signed before `edgectl` refused it."""
    inside, outside = a.Device("n2"), a.Device("n3")
    ledger = ledger_with_scoped_port(inside, outside)
    assert list(peers.site_wide_ports(ledger, outside.id, ledger.deployments)) == [("front", "web")]
    shared = peers.site_wide_ports(ledger, inside.id, ledger.deployments)
    assert ("cafe", "web") in shared
    remotes = [
        RemoteReplica(deployment="cafe", workload="web", address="240.0.2.2"),
        RemoteReplica(deployment="front", workload="web", address="240.0.1.2"),
    ]
    rules = nft_table.build_table(nft_table.NetworkState(site_ports=shared, remotes=remotes))
    assert set(rules["shared_to"].values()) == {"240.0.1.2 . 80"}
