"""The name and the site-wide ports of a workload with `leader` follow its ready leader."""

import pytest
from msgspec.structs import replace

from edge.model import Port, Serve
from edge.services import addresses
from edge.services.policy import Service, ServiceRecord
from node.containers.network.veth import ContainerEndpoint
from node.network import nft_table, stale_connections
from node.network.nft_table import LeaderRoute, NetworkState
from node.network.peers import RemoteReplica
from node.network.stale_connections import Backends, Connection

KEY = ("shop", "db")
PORT = Port(host=15432, container=5432)
ADDRESSES = {"n1": "240.0.0.2", "n2": "240.0.2.9", "n3": "240.0.3.9"}
DB = Service(
    deployment="shop",
    workload="db",
    address=addresses.service_address(*KEY),
    serves=(Serve(port=5432),),
)
DB_N2 = replace(DB, address="241.9.9.9", replica="shop/db@n2")


def state_of(leader: str, *, is_ready: bool = True) -> NetworkState:
    """Return the state of n1, which has a replica like its two neighbours."""
    own = ContainerEndpoint(
        name="db",
        address=ADDRESSES["n1"],
        slot="shop/db@n1",
        deployment="shop",
        workload="db",
        ports=(PORT,),
    )
    names = [ServiceRecord(name="db", address=each.address, service=each) for each in (DB, DB_N2)]
    return NetworkState(
        endpoints=[own],
        published=[own],
        healthy={"db"},
        allowed={("shop", "web"): names},
        site_ports={KEY: [PORT]},
        remotes=[
            RemoteReplica(
                deployment="shop", workload="db", slot=f"shop/db@{e}", address=ADDRESSES[e]
            )
            for e in ("n2", "n3")
        ],
        leaders={KEY: LeaderRoute(slot=leader and f"shop/db@{leader}", is_ready=is_ready)},
    )


def service_backends(state: NetworkState, service: Service) -> set[str]:
    entries = nft_table.build_table(state)["replicas"].items()
    return {value.split()[0] for key, value in entries if key.split()[0] == service.address}


def port_backends(state: NetworkState) -> set[str]:
    table = nft_table.build_table(state)
    return {each.split()[0] for each in (*table["ports"].values(), *table["shared_to"].values())}


@pytest.mark.parametrize("leader", ADDRESSES)
def test_name_and_site_port_lead_only_to_the_leader(leader: str) -> None:
    state = state_of(leader)
    assert service_backends(state, DB) == port_backends(state) == {ADDRESSES[leader]}
    assert service_backends(state, DB_N2) == {ADDRESSES["n2"]}


@pytest.mark.parametrize("leader", ["", "n1", "n2"])
def test_only_a_replicas_own_name_works_without_a_ready_leader(leader: str) -> None:
    state = state_of(leader, is_ready=False)
    assert service_backends(state, DB) == port_backends(state) == set()
    assert service_backends(state, DB_N2) == {ADDRESSES["n2"]}


def test_port_that_is_not_site_wide_stays_with_its_replica() -> None:
    assert port_backends(replace(state_of("n2"), site_ports={})) == {ADDRESSES["n1"]}


def test_site_without_a_leader_does_not_call_that_of_another_site() -> None:
    state = replace(state_of(""), remote_services=[DB])
    assert not nft_table.build_table(state)["elsewhere"]


@pytest.mark.parametrize(
    ("leader", "destination", "port", "backend", "is_reset"),
    [
        ("n3", DB.address, 5432, "n2", True),
        ("n3", DB.address, 5432, "n1", True),
        ("n3", "192.168.1.50", 15432, "n2", True),
        ("n3", DB.address, 5432, "n3", False),
        ("n3", DB_N2.address, 5432, "n2", False),
        ("n3", "240.0.1.2", 15432, "n1", False),  # the caller's device decides
        ("", DB.address, 5432, "n2", False),  # as just after a restart of the daemon
    ],
)
def test_connection_to_an_old_leader_is_reset(
    leader: str, destination: str, port: int, backend: str, *, is_reset: bool
) -> None:
    backends = stale_connections.current_backends(state_of(leader, is_ready=False), Backends())
    connection = Connection(
        protocol="tcp",
        caller="240.0.0.7",
        caller_port=40000,
        destination=destination,
        port=port,
        backend=ADDRESSES[backend],
        backend_port=5432,
    )
    assert stale_connections.misses_leader(connection, backends) == is_reset
