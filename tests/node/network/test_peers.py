"""What neighbours run, as far as their word counts."""

import pytest

from edge import documents
from edge.documents import Plan, Scope, SiteMember
from netmesh.view import MeshView, Peer
from node.network import nft_table, peers
from node.network.peers import RemoteReplica
from tests.support import builders as a

ONE, OTHER, THIRD = (f"d-{number:024x}" for number in (1, 2, 3))
GIVEN = {ONE: 1, OTHER: 258}


def plan(*given):
    """A site with devices of these numbers."""
    members = tuple(
        SiteMember(name=f"n{device[-1]}", device=device, number=number) for device, number in given
    )
    return Plan(fleet="shop", site="a", generation=1, term=1, seq=1, members=members)


def view(said, state="alive"):
    """What is heard of the other device."""
    peer = Peer(device=OTHER, name="n2", state=state)
    return MeshView(at=0.0, peers={OTHER: peer}, gossip={OTHER: said})


def test_a_number_that_two_have_belongs_to_nobody():
    """Or a lying hub could lead the connections of one to the other."""
    found = peers.device_numbers(plan((ONE, 1), (OTHER, 7), (THIRD, 7)))
    assert found == {ONE: 1}
    assert peers.device_numbers(None) == {}


def test_a_neighbours_container_is_called_by_its_number():
    """Two bytes of the address say whose it is."""
    said = {"=shop/db.1": peers.encode_endpoints("240.0.0.9")}
    found = peers.remote_replicas(GIVEN, view(said), lambda _slot: OTHER)
    (db,) = found
    assert db == RemoteReplica(deployment="shop", workload="db", address="240.1.2.9")


@pytest.mark.parametrize(
    ("said", "state", "holder"),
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
def test_a_bare_word_counts_for_nothing(said, state, holder):
    """It must be there, and say something that makes sense."""
    assert peers.remote_replicas(GIVEN, view(said, state), lambda _slot: holder) == ()


@pytest.mark.parametrize("holder", [ONE, ""])
def test_who_has_no_slot_is_not_called(holder):
    """It may have been called before, and answers that."""
    said = {"=shop/db.1": peers.encode_endpoints("240.0.0.9", ["240.0.0.3"])}
    (found,) = peers.remote_replicas(GIVEN, view(said), lambda _slot: holder)
    assert (found.address, found.draining) == ("", ("240.1.2.9", "240.1.2.3"))


def test_a_copy_that_leaves_is_only_let_finish():
    """Beside the new one, or without any."""
    for new, wanted in (("240.0.0.9", "240.1.2.9"), ("", "")):
        said = {"=shop/db.1": peers.encode_endpoints(new, ["240.0.0.3"])}
        (found,) = peers.remote_replicas(GIVEN, view(said), lambda _slot: OTHER)
        assert (found.address, found.draining) == (wanted, ("240.1.2.3",))


@pytest.mark.parametrize(
    ("containers", "address"), [(b"", ""), (peers.encode_endpoints("240.0.0.9"), "240.1.2.9")]
)
def test_a_function_is_asked_at_its_device(containers, address):
    """With a run under way or without, while that has its slot."""
    said = view({"=shop/hook.1": peers.encode_function_port(4711) + containers})
    (found,) = peers.remote_replicas(GIVEN, said, lambda _slot: OTHER)
    assert (found.function_endpoint, found.address) == ("240.1.2.1 . 4711", address)
    (found,) = peers.remote_replicas(GIVEN, said, lambda _slot: ONE)
    assert (found.function_endpoint, found.address) == ("", "")
    assert "240.1.2.1" in found.draining


def test_a_scopes_site_wide_port_stays_on_its_devices_and_yields_to_the_fleets():
    """For a deployment that was signed before `edgectl` refused it."""
    inside, outside = a.Device("n2"), a.Device("n3")
    team = {"team": "x"}
    operators = (a.operator(), a.operator("bob", scope=Scope(name="x", labels=team)))
    web = a.workload(ports=(a.port(8080),), publish="site", require=team)
    cafe = a.deployment("cafe", scope="x", workloads=(web,))
    ledger = a.ledger_of(
        (
            a.signed(a.trusted(operators=operators)),
            a.signed(a.voucher()),
            *(documents.sign(a.member(e), a.JOIN, e.sign) for e in (inside, outside)),
            a.signed(a.node(inside, labels=team)),
            a.signed(cafe, a.signing_key("bob")),
            a.signed(a.deployment("front", workloads=(web,))),
        )
    )
    assert list(peers.site_wide_ports(ledger, outside.id)) == [("front", "web")]
    shared = peers.site_wide_ports(ledger, inside.id)
    assert ("cafe", "web") in shared
    remotes = [
        RemoteReplica(deployment="cafe", workload="web", address="240.0.2.2"),
        RemoteReplica(deployment="front", workload="web", address="240.0.1.2"),
    ]
    rules = nft_table.build_table(nft_table.NetworkState(site_ports=shared, remotes=remotes))
    assert set(rules["shared_to"].values()) == {"240.0.1.2 . 80"}
