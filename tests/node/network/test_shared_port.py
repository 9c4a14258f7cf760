"""Two containers of one replica publish the same port, and listen on different ones."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from edge.manifest.sections import MAPPED_PORTS_MAX
from edge.model import Port, Serve
from node.containers.actions import Start, Stop
from node.containers.network.veth_manager import VethManager
from node.containers.replica import RuntimeSnapshot
from node.desired.observed import ObservedState
from node.network import nft_table, stale_connections, target_ports
from node.network.nft_table import NetworkState
from node.network.peers import RemoteReplica
from node.network.stale_connections import Backends, Connection
from node.reconcile.planner import PlannerInput, plan_container_actions
from tests.support.replicas import (
    HEALTH,
    HOST,
    a_container,
    a_replica,
    a_workload,
    endpoint,
    image_id,
)

WEB = ("shop", "web")
OLD = endpoint(2, ports=(Port(host=53, container=53, protocol="udp"),))
NEW = endpoint(
    3,
    slot=OLD.slot,
    ports=(Port(host=53, container=5353, protocol="udp"),),
    service_ports=(Port(host=80, container=8080),),
)


def served_by(backend):
    return NetworkState(
        endpoints=(NEW, OLD),
        published=(NEW, OLD),
        healthy={backend.name},
        number=5,
        served={WEB: (Serve(port=80, target=8080),)},
        site_ports={WEB: NEW.ports},
    )


@pytest.mark.parametrize(
    ("backend", "target"), [(OLD, "240.0.0.2 . 53"), (NEW, "240.0.0.3 . 5353")]
)
def test_the_port_and_its_udp_flows_follow_the_backend(backend, target):
    state = served_by(backend)
    table = nft_table.build_table(state)
    assert table["ports"] == {"udp . 53": target}
    flow = Connection(
        protocol="udp",
        caller="10.0.0.9",
        caller_port=999,
        destination="10.0.0.1",
        port=53,
        backend=OLD.address,
        backend_port=53,
    )
    backends = stale_connections.current_backends(state, Backends())
    assert stale_connections.is_misdirected(flow, table, backends, bool) == (backend is NEW)


def test_other_devices_may_enter_each_container_at_its_own_ports():
    assert nft_table.build_table(served_by(OLD))["may_enter"].keys() == {
        "240.0.0.2 . tcp . 80",
        "240.0.0.2 . udp . 53",
        "240.0.0.3 . tcp . 8080",
        "240.0.0.3 . udp . 5353",
    }


@pytest.mark.parametrize(("damage", "port"), [(b"", 53), (b"x", 5353)])
def test_a_peer_uses_the_announced_port_or_else_the_newest_revisions(damage, port):
    entries = target_ports.encode_targets(nft_table.local_targets(served_by(OLD)), [OLD.address])
    view = SimpleNamespace(gossip={"d5": {key: body + damage for key, body in entries.items()}})
    peer = NetworkState(
        site_ports={WEB: NEW.ports},
        remotes=[RemoteReplica(deployment="shop", workload="web", address="240.0.5.2")],
        remote_targets=target_ports.remote_targets({"d5": 5}, view),
    )
    assert set(nft_table.build_table(peer)["shared_to"].values()) == {f"240.0.5.2 . {port}"}


def test_all_mapped_service_ports_fit_one_gossip_entry():
    assert MAPPED_PORTS_MAX <= target_ports.RECORDS_MAX


@pytest.mark.parametrize("is_blue_green", [False, True])
@pytest.mark.parametrize(
    ("address", "is_ready", "stops_first"),
    [(OLD.address, True, False), ("", True, True), (OLD.address, False, True)],
)
def test_podmans_network_stops_first(tmp_path, address, is_ready, stops_first, is_blue_green):
    workload = a_workload(health=HEALTH, ports=OLD.ports, order="start-first")
    old = a_replica(workload=workload, is_blue=True)
    new = a_replica(version=2, workload=replace(workload, command=("2",)), starts_first=True)
    containers = (a_container(old, address=address),)
    veths = VethManager(tmp_path)
    veths.is_ready = is_ready
    listing = {
        "containers": containers,
        "with_podman_ports": veths.replicas_with_podman_ports(containers),
    }
    observed = PlannerInput(snapshot=RuntimeSnapshot(images=frozenset({image_id()}), **listing))
    plan = plan_container_actions([old, new] if is_blue_green else [new], observed, {}, HOST, 0.0)
    steps = [type(each) for each in plan.actions if isinstance(each, Start | Stop)]
    assert steps == ([Stop, Start] if stops_first else [Start])
    state = ObservedState(is_complete=True, **listing)
    assert state.may_block_port_switch(new.slot, new.workload) == stops_first
