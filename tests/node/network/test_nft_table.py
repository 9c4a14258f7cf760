"""What nftables holds, and how it gets there."""

import re
from collections import Counter

from hypothesis import given
from hypothesis import strategies as st

from edge.model import Port, Serve
from edge.services.policy import Service, ServiceRecord
from node.containers.network.veth import ContainerEndpoint
from node.network import nft_table
from node.network.nft_table import FunctionPort, NetworkState
from node.network.peers import RemoteReplica

ELEMENTS = st.dictionaries(st.sampled_from("abc"), st.sampled_from(["", "1 . 2"]))
TABLES = st.fixed_dictionaries({"ports": ELEMENTS, "itself": ELEMENTS})
LINE = re.compile(r"(add|delete) element inet tutti (\w+) \{ (.*) \}")


def told(held, text):
    """What a table holds after a transaction, as nft has it: nothing is overwritten."""
    after = {name: dict(elements) for name, elements in held.items()}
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
def test_changes_lead_from_one_table_to_the_other(held, want):
    """With nothing for what is so already."""
    text = nft_table.diff_script(want, held)
    assert told(held, text) == want
    assert bool(text) == (want != held)


def plug(number=2, workload="web", **changes):
    """A container with an address."""
    wanted = {
        "name": f"tutti-{number}",
        "address": f"240.0.0.{number}",
        "slot": f"shop/{workload}.{number}",
        "deployment": "shop",
        "workload": workload,
    }
    return ContainerEndpoint(**(wanted | changes))


def test_a_port_keeps_its_address():
    """One for the device alone is open to nobody else."""
    ports = (
        Port(host=8080, container=80),
        Port(host=8086, container=86, address="127.0.0.1"),
        Port(host=53, container=53, protocol="udp", address="2001:db8::5"),
        Port(host=81, container=81, address="0.0.0.0"),
    )
    found = nft_table.build_table(NetworkState(published=[plug(ports=ports)]))
    assert found["ports"] == {"tcp . 8080": "240.0.0.2 . 80", "tcp . 81": "240.0.0.2 . 81"}
    assert found["ports6"] == {"tcp . 8080": "fd54:7574:7469::2 . 80"}
    assert found["ports_at"] == {"127.0.0.1 . tcp . 8086": "240.0.0.2 . 86"}
    assert found["ports6_at"] == {"2001:db8::5 . udp . 53": "fd54:7574:7469::2 . 53"}


def test_the_container_that_comes_has_the_port():
    """Though the one before it was seen running a moment ago."""
    ports = (Port(host=8080, container=80),)
    coming, before = plug(3, ports=ports), plug(2, ports=ports)
    found = nft_table.build_table(NetworkState(published=[coming, before]))
    assert found["ports"] == {"tcp . 8080": "240.0.0.3 . 80"}


SERVES = (Serve(port=80),)
SERVICE = Service(deployment="shop", workload="db", address="241.1.2.3", serves=SERVES)
REACHED = {("shop", "web"): (ServiceRecord(name="db", address="241.1.2.3", service=SERVICE),)}
FAR = RemoteReplica(deployment="shop", workload="db", address="240.0.7.9")


def test_connections_go_round_healthy_replicas():
    """As many to each, and only from who may call."""
    databases = [plug(number, "db") for number in (2, 3, 4)]
    wires = NetworkState(
        endpoints=[*databases, plug(5)],
        healthy={"tutti-2", "tutti-4"},
        allowed=REACHED,
        remotes=[FAR],
    )
    found = nft_table.build_table(wires)
    to = list(found["replicas"].values())
    assert len(to) == nft_table.BUCKET_COUNT
    assert to.count("240.0.0.2 . 80") == to.count("240.0.0.4 . 80") == 10
    assert list(found["may_call"]) == ["240.0.0.5 . 241.1.2.3 . tcp . 80"]


def test_what_runs_elsewhere_is_called_there():
    """Only where none is healthy here; without any the table refuses at once."""
    wires = NetworkState(endpoints=[plug(2, "db"), plug(5)], allowed=REACHED, remotes=[FAR])
    assert set(nft_table.build_table(wires)["replicas"].values()) == {"240.0.7.9 . 80"}
    alone = NetworkState(endpoints=[plug(2, "db"), plug(5)], allowed=REACHED)
    assert nft_table.build_table(alone)["replicas"] == {}


PORTS = (Port(host=8080, container=80),)


def test_a_port_of_the_site_leads_to_neighbours():
    """Where the own replica is missing or not healthy; else that has it."""
    shared = {("shop", "db"): PORTS}
    alone = nft_table.build_table(NetworkState(remotes=[FAR], site_ports=shared))
    assert alone["shared"] == {"tcp . 8080": ""}
    assert set(alone["shared_to"].values()) == {"240.0.7.9 . 80"}
    mine = plug(2, "db", ports=PORTS)
    for healthy, led in (({mine.name}, {"tcp . 8080"}), (set(), set())):
        wires = NetworkState(published=[mine], healthy=healthy, remotes=[FAR], site_ports=shared)
        assert set(nft_table.build_table(wires)["ports"]) == led
    last = NetworkState(published=[mine], site_ports=shared)  # nobody else: it may yet answer
    assert nft_table.build_table(last)["ports"] == {"tcp . 8080": "240.0.0.2 . 80"}


def test_neighbours_enter_where_something_is_served():
    """By the address that they know; programs of a device only where one may call."""
    served = {("shop", "db"): SERVES}
    plugs = [plug(2, "db"), plug(3)]
    found = nft_table.build_table(NetworkState(endpoints=plugs, served=served, number=258))
    assert found["inbound"] == {"240.1.2.2": "240.0.0.2", "240.1.2.3": "240.0.0.3"}
    assert found["outbound"] == {"240.0.0.2": "240.1.2.2", "240.0.0.3": "240.1.2.3"}
    assert found["may_enter"] == {"240.0.0.2 . tcp . 80": ""}
    assert found["devices_may_enter"] == {}
    by = NetworkState(endpoints=plugs, served=served, number=258, open_to_devices={("shop", "db")})
    assert nft_table.build_table(by)["devices_may_enter"] == {"240.0.0.2 . tcp . 80": ""}


def test_a_containers_questions_go_to_who_knows_its_names():
    """Each set of names has a DNS server of its own."""
    wires = NetworkState(endpoints=[plug(2), plug(3)], dns_ports={"tutti-2": 4053})
    assert nft_table.build_table(wires)["asks"] == {"240.0.0.2": "127.0.0.1 . 4053"}


def test_a_container_on_the_devices_network_has_no_entry():
    """It has names, and no address of its own."""
    wires = NetworkState(endpoints=[plug(2, address="")], published=[plug(2, address="")])
    assert not any(nft_table.build_table(wires).values())


def test_connections_end_with_what_allowed_them():
    """As conntrack wants to hear it; all others go on."""
    held = {"may_call": {"240.0.0.5 . 241.1.2.3 . tcp . 80": ""}}
    assert list(nft_table.revoked_connections({}, held)) == [
        (
            *("--orig-src", "240.0.0.5", "--orig-dst", "241.1.2.3"),
            *("--proto", "tcp", "--orig-port-dst", "80"),
        )
    ]
    assert list(nft_table.revoked_connections(held, held)) == []


def test_containers_that_connections_go_to_are_known():
    """By service or by port, so that both end when one is gone."""
    ports = (Port(host=8080, container=80),)
    wires = NetworkState(published=[plug(3, ports=ports)], allowed=REACHED, remotes=[FAR])
    assert nft_table.backend_addresses(nft_table.build_table(wires)) == {"240.0.0.3", "240.0.7.9"}


def test_callers_share_out_all_replicas():
    """A tenth of them gets a tenth of the calls, also where there are very many."""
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
        assert max(called.values()) - min(called.values()) <= nft_table.BUCKET_COUNT


def test_a_function_is_led_to_where_a_device_listens():
    """Here before elsewhere, and never into the container of a run."""
    own = ("shop", "hook")
    service = Service(
        deployment="shop", workload="hook", address="241.0.0.1", serves=(Serve(port=80),)
    )
    name = ServiceRecord(name="hook", address=service.address, service=service)
    running = plug(2, "hook")
    far = RemoteReplica(deployment="shop", workload="hook", function_endpoint="240.0.7.1 . 4712")
    ears = [FunctionPort(slot="shop/hook.1", workload_key=own, port=4711)]

    def led(**more):
        wires = NetworkState(
            endpoints=[running],
            healthy=[running.name],
            allowed={("shop", "web"): [name]},
            http_ports={own: 80},
            **more,
        )
        return set(nft_table.build_table(wires)["replicas"].values())

    assert led() == set()
    assert led(function_ports=ears) == {"127.0.0.1 . 4711"}
    assert led(number=5, remotes=[far]) == {far.function_endpoint}
    assert led(number=5, remotes=[far], function_ports=ears) == {"240.0.5.1 . 4711"}
