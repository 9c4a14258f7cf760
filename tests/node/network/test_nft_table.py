"""The contents of the nftables table, and the scripts that update it."""

import re
from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.model import Port, Serve
from edge.services.policy import Service, ServiceRecord
from netmesh.view import MeshView, Peer
from node.network import nft_table, overlay, peers
from node.network.nft_table import FunctionPort, NetworkState
from node.network.peers import RemoteReplica
from tests.support.replicas import endpoint

ELEMENTS = st.dictionaries(st.sampled_from("abc"), st.sampled_from(["", "1 . 2"]))
TABLES = st.fixed_dictionaries({"ports": ELEMENTS, "itself": ELEMENTS})
LINE = re.compile(r"(add|delete) element inet tutti (\w+) \{ (.*) \}")


def apply_script(current, text):
    """Apply a script to a table. Like nft, refuse to overwrite an element."""
    after = {name: dict(elements) for name, elements in current.items()}
    for line in text.splitlines():
        verb, name, elements = LINE.fullmatch(line).groups()
        for element in elements.split(", "):
            key, _, value = element.partition(" : ")
            if verb == "delete":
                del after[name][key]
            else:
                assert key not in after[name]
                after[name][key] = value
    return after


@given(TABLES, TABLES)
def test_diff_script_turns_one_table_into_the_other(current, desired):
    text = nft_table.render_nft_update_script(desired, current)
    assert apply_script(current, text) == desired
    assert bool(text) == (desired != current)


def test_published_port_keeps_its_bind_address():
    ports = (
        Port(host=8080, container=80),
        Port(host=8086, container=86, address="127.0.0.1"),
        Port(host=53, container=53, protocol="udp", address="2001:db8::5"),
        Port(host=81, container=81, address="0.0.0.0"),
    )
    table = nft_table.build_table(NetworkState(published=[endpoint(ports=ports)]))
    assert table["ports"] == {"tcp . 8080": "240.0.0.2 . 80", "tcp . 81": "240.0.0.2 . 81"}
    assert table["ports6"] == {"tcp . 8080": "fd54:7574:7469::2 . 80"}
    assert table["ports_at"] == {"127.0.0.1 . tcp . 8086": "240.0.0.2 . 86"}
    assert table["ports6_at"] == {"2001:db8::5 . udp . 53": "fd54:7574:7469::2 . 53"}


def test_starting_container_takes_the_port_from_the_old_one():
    ports = (Port(host=8080, container=80),)
    starting, before = endpoint(3, ports=ports), endpoint(2, ports=ports)
    table = nft_table.build_table(NetworkState(published=[starting, before]))
    assert table["ports"] == {"tcp . 8080": "240.0.0.3 . 80"}


SERVES = (Serve(port=80),)
SERVICE = Service(deployment="shop", workload="db", address="241.1.2.3", serves=SERVES)
ALLOWED = {("shop", "web"): (ServiceRecord(name="db", address="241.1.2.3", service=SERVICE),)}
REMOTE = RemoteReplica(deployment="shop", workload="db", address="240.0.7.9")


def test_balances_allowed_callers_over_healthy_replicas():
    databases = [endpoint(number, "db") for number in (2, 3, 4)]
    state = NetworkState(
        endpoints=[*databases, endpoint(5)],
        healthy={"tutti-2", "tutti-4"},
        allowed=ALLOWED,
        remotes=[REMOTE],
    )
    table = nft_table.build_table(state)
    targets = list(table["replicas"].values())
    assert len(targets) == nft_table.LB_BUCKET_COUNT
    assert targets.count("240.0.0.2 . 80") == targets.count("240.0.0.4 . 80") == 10
    assert list(table["may_call"]) == ["240.0.0.5 . 241.1.2.3 . tcp . 80"]


def test_uses_remote_replicas_without_a_healthy_local_one():
    state = NetworkState(
        endpoints=[endpoint(2, "db"), endpoint(5)], allowed=ALLOWED, remotes=[REMOTE]
    )
    assert set(nft_table.build_table(state)["replicas"].values()) == {"240.0.7.9 . 80"}
    alone = NetworkState(endpoints=[endpoint(2, "db"), endpoint(5)], allowed=ALLOWED)
    assert nft_table.build_table(alone)["replicas"] == {}


PORTS = (Port(host=8080, container=80),)


def test_site_port_goes_to_peers_unless_the_local_replica_is_healthy():
    shared = {("shop", "db"): PORTS}
    alone = nft_table.build_table(NetworkState(remotes=[REMOTE], site_ports=shared))
    assert alone["shared"] == {"tcp . 8080": ""}
    assert set(alone["shared_to"].values()) == {"240.0.7.9 . 80"}
    local = endpoint(2, "db", ports=PORTS)
    for healthy, backends in (({local.name}, {"tcp . 8080"}), (set(), set())):
        state = NetworkState(
            published=[local], healthy=healthy, remotes=[REMOTE], site_ports=shared
        )
        assert set(nft_table.build_table(state)["ports"]) == backends
    last = NetworkState(published=[local], site_ports=shared)  # the only replica, even if unhealthy
    assert nft_table.build_table(last)["ports"] == {"tcp . 8080": "240.0.0.2 . 80"}


def test_peers_may_reach_only_served_ports():
    served = {("shop", "db"): SERVES}
    endpoints = [endpoint(2, "db"), endpoint(3)]
    table = nft_table.build_table(NetworkState(endpoints=endpoints, served=served, number=258))
    assert table["inbound"] == {"240.1.2.2": "240.0.0.2", "240.1.2.3": "240.0.0.3"}
    assert table["outbound"] == {"240.0.0.2": "240.1.2.2", "240.0.0.3": "240.1.2.3"}
    assert table["may_enter"] == {"240.0.0.2 . tcp . 80": ""}
    assert table["devices_may_enter"] == {}
    opened = NetworkState(
        endpoints=endpoints, served=served, number=258, open_to_devices={("shop", "db")}
    )
    assert nft_table.build_table(opened)["devices_may_enter"] == {"240.0.0.2 . tcp . 80": ""}


def test_routes_a_containers_dns_queries_to_its_server():
    state = NetworkState(endpoints=[endpoint(2), endpoint(3)], dns_ports={"tutti-2": 4053})
    assert nft_table.build_table(state)["asks"] == {"240.0.0.2": "127.0.0.1 . 4053"}


def test_host_network_container_has_no_entries():
    state = NetworkState(endpoints=[endpoint(2, address="")], published=[endpoint(2, address="")])
    assert not any(nft_table.build_table(state).values())


def test_devices_spread_calls_evenly_over_many_replicas():
    service = Service(
        deployment="shop", workload="db", address="241.1.2.3", serves=(Serve(port=80),)
    )
    name = ServiceRecord(name="db", address=service.address, service=service)
    for count in (1, 3, 10, 40, 70):
        remotes = [
            RemoteReplica(deployment="shop", workload="db", address=f"240.0.{number}.2")
            for number in range(100, 100 + count)
        ]
        called = Counter(
            value
            for number in range(1, 71)
            for value in nft_table.build_table(
                NetworkState(number=number, remotes=remotes, allowed={("a", "b"): (name,)})
            )["replicas"].values()
        )
        assert len(called) == count
        assert max(called.values()) - min(called.values()) <= nft_table.LB_BUCKET_COUNT


def test_routes_a_function_to_a_local_then_a_remote_listener():
    """Calls never go directly to the container of a run."""
    own = ("shop", "hook")
    service = Service(
        deployment="shop", workload="hook", address="241.0.0.1", serves=(Serve(port=80),)
    )
    name = ServiceRecord(name="hook", address=service.address, service=service)
    running = endpoint(2, "hook")
    remote = RemoteReplica(deployment="shop", workload="hook", function_endpoint="240.0.7.1 . 4712")
    listeners = [FunctionPort(slot="shop/hook.1", workload_key=own, port=4711)]

    def backends(**more):
        state = NetworkState(
            endpoints=[running],
            healthy=[running.name],
            allowed={("shop", "web"): [name]},
            http_ports={own: 80},
            **more,
        )
        return set(nft_table.build_table(state)["replicas"].values())

    assert backends() == set()
    assert backends(function_ports=listeners) == {"127.0.0.1 . 4711"}
    assert backends(number=5, remotes=[remote]) == {remote.function_endpoint}
    assert backends(number=5, remotes=[remote], function_ports=listeners) == {"240.0.5.1 . 4711"}


def targets_of(service):
    """Return the backends of a service with one local and one remote replica."""
    state = NetworkState(
        endpoints=[endpoint(2, "db")],
        healthy={"tutti-2"},
        allowed={("shop", "web"): [ServiceRecord(name="x", address="241.0.0.9", service=service)]},
        remotes=[
            RemoteReplica(deployment="shop", workload="db", slot="shop/db.1", address="240.0.7.9")
        ],
    )
    return Counter(each.split()[0] for each in nft_table.build_table(state)["replicas"].values())


def test_backends_are_local_unless_the_service_is_spread_or_names_one_replica():
    db = {
        "deployment": "shop",
        "workload": "db",
        "address": "241.0.0.9",
        "serves": (Serve(port=5),),
    }
    assert targets_of(Service(**db)).keys() == {"240.0.0.2"}
    assert targets_of(Service(**db, is_spread=True)) == {"240.0.0.2": 10, "240.0.7.9": 10}
    assert targets_of(Service(**db, replica="shop/db.1")).keys() == {"240.0.7.9"}
    assert targets_of(Service(**db, replica="shop/db.2")).keys() == {"240.0.0.2"}
    assert not targets_of(Service(**db, replica="shop/db.3"))


def test_only_its_own_name_reaches_a_replica_that_is_not_healthy_yet():
    member, serves = endpoint(2, "db"), (Serve(port=5),)
    local = {"endpoints": [member], "published": [member], "served": {("shop", "db"): serves}}
    gossip = {"d-7": overlay.replica_announcements(NetworkState(**local))}

    def remote(owner="d-7", state="alive"):
        peer = Peer(device="d-7", name="n7", state=state, since=0.0)
        view = MeshView(at=0.0, peers={"d-7": peer}, gossip=gossip)
        return {"remotes": peers.remote_replicas({"d-7": 7}, view, lambda _slot: owner)}

    def targets(replica, fields):
        service = Service(
            deployment="shop", workload="db", address="241.0.0.9", serves=serves, replica=replica
        )
        record = ServiceRecord(name="x", address=service.address, service=service)
        table = nft_table.build_table(NetworkState(allowed={("shop", "web"): [record]}, **fields))
        return set(table["replicas"].values())

    assert targets(member.slot, local) == {"240.0.0.2 . 5"}
    assert targets(member.slot, remote()) == {"240.0.7.2 . 5"}
    assert not targets("", local) | targets("", remote())
    assert not targets(member.slot, remote(owner="d-8")) | targets(
        member.slot, remote(state="dead")
    )


def test_service_on_a_network_falls_back_to_replicas_that_are_not_healthy():
    local = endpoint(3, "db")

    def backends(*, is_on_network=True, **remote):
        db = Service(
            deployment=local.deployment,
            workload="db",
            address="241.0.0.1",
            serves=(Serve(port=5),),
            is_on_network=is_on_network,
        )
        state = NetworkState(
            endpoints=[local],
            published=[local],
            allowed={(local.deployment, "db"): [ServiceRecord(name="db", address="", service=db)]},
            remotes=[RemoteReplica(deployment=local.deployment, workload="db", **remote)],
        )
        return {each.split()[0] for each in nft_table.build_table(state)["replicas"].values()}

    assert backends(unready="240.0.2.9") == {local.address, "240.0.2.9"}
    assert backends(address="240.0.2.9") == {"240.0.2.9"}
    assert not backends(unready="240.0.2.9", is_on_network=False)


@pytest.mark.parametrize("is_opened", [True, False])
def test_a_functions_own_listener_does_not_block_its_site_port(is_opened):
    key = ("depot", "label")
    ports = (Port(host=8095, container=8095),)
    listener = nft_table.FunctionPort(
        slot="depot/label.1", workload_key=key, port=40000, host_ports=ports if is_opened else ()
    )
    state = NetworkState(site_ports={key: ports}, function_ports=[listener])
    assert overlay.has_blocked_site_port(state, ports) != is_opened
