"""Stale connections, with the real nftables rules and conntrack in network namespaces."""

import asyncio
import select
import socket
import subprocess
from unittest.mock import AsyncMock, MagicMock

import pytest
from msgspec.structs import replace

from edge.install import oci_hook
from edge.model import Serve
from edge.services import addresses
from edge.services.policy import Service, ServiceRecord
from node.floating.arp import ArpSocket
from node.network import inherited, link_monitor, manager, nft_table
from node.network.nft_table import LeaderRoute, NetworkState
from node.network.peers import RemoteReplica
from tests.support import container_namespaces, namespaces
from tests.support.container_namespaces import CALLER, DEVICE, DEVICE_6, PORTS, SERVER

device = container_namespaces.device
SERVICE = Service(
    deployment="shop",
    workload="db",
    address="241.1.2.3",
    serves=(Serve(port=81), Serve(port=514, protocol="udp")),
)
FLOATING = "192.0.2.250"
SERVING = NetworkState(
    endpoints=(CALLER, SERVER),
    published=(CALLER, SERVER),
    healthy={"db"},
    allowed={("shop", "web"): (ServiceRecord(name="db", address="241.1.2.3", service=SERVICE),)},
)
STOPPED = replace(SERVING, published=(CALLER,), healthy=())


@pytest.mark.parametrize(
    ("machine", "address", "mark"),
    [
        ("web", (SERVICE.address, 81), 0),
        ("device", (SERVICE.address, 81), 0),
        ("device", (SERVER.address, 81), nft_table.TEST_CONNECTION_MARK),
        ("lan", (DEVICE, 80), 0),
    ],
    ids=["container", "host-network", "function", "published-port"],
)
def test_reading_caller_is_reset_when_its_replica_is_gone(device, machine, address, mark):
    device.apply(SERVING)
    caller, _ = device.connect(machine, address, mark)
    device.ip("device", "link delete tt3")
    device.apply(STOPPED)
    with pytest.raises(ConnectionResetError):
        caller.recv(1)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_withdrawn_policy_resets_the_caller(device, is_restarted):
    device.apply(SERVING)
    caller, _ = device.connect("web", (SERVICE.address, 81))
    if is_restarted:
        device.restart_daemon()
    device.apply(replace(SERVING, allowed={}))
    with pytest.raises(ConnectionResetError):
        caller.recv(1)


def test_reading_client_is_reset_by_the_previous_holder_of_a_floating_address(device):
    device.ip("device", f"address add {FLOATING}/32 dev eth0")
    device.apply(SERVING)
    caller, _ = device.connect("lan", (FLOATING, 80))
    device.ip("device", f"address delete {FLOATING}/32 dev eth0")
    with device.entered():
        device.cleaner.end_address_flows(FLOATING, was_holder=True)
    with pytest.raises(ConnectionResetError):
        caller.recv(1)


@pytest.mark.parametrize("bound", ["", FLOATING])
def test_udp_server_on_the_host_replies_from_the_address_that_was_called(device, bound):
    device.ip("device", f"address add {FLOATING}/32 dev eth0")
    device.apply(replace(SERVING, floating_address=FLOATING))
    server = device.socket("device", socket.SOCK_DGRAM)
    server.bind((bound, 123))
    client = device.socket("lan", socket.SOCK_DGRAM)
    for address in (FLOATING, bound or DEVICE, FLOATING):
        client.sendto(b"x" * 3000, (address, 123))
        server.sendto(*server.recvfrom(4000))
        assert client.recvfrom(4000) == (b"x" * 3000, (address, 123))


def test_arp_socket_distinguishes_probes_from_uses_of_the_floating_address(device):
    with device.entered():
        own = ArpSocket("eth0", FLOATING)
    with namespaces.entered(f"/run/netns/{device.name('lan')}"):
        rival = ArpSocket("eth0", FLOATING)
        unrelated = ArpSocket("eth0", "192.0.2.77")
    with own.socket, rival.socket, unrelated.socket:
        macs = {rival.socket.getsockname()[-1]}
        unrelated.probe()
        rival.request("192.0.2.9")
        assert not select.select([own.socket], [], [], 0.1)[0]
        for send, expected in ((rival.probe, (set(), macs)), (rival.announce, (macs, set()))):
            send()
            select.select([own.socket], [], [], 20)
            assert own.read_activity() == expected


def test_connection_survives_a_new_table_and_an_unhealthy_replica(device):
    device.apply(SERVING)
    caller, server = device.connect("web", (SERVICE.address, 81))
    device.restart_daemon()
    device.apply(replace(SERVING, healthy=()))
    server.sendall(b"x")
    assert caller.recv(1) == b"x"


@pytest.mark.parametrize("has_table", [True, False], ids=["deploy", "power-cut"])
@pytest.mark.parametrize(
    ("machine", "address"),
    [
        ("lan", (DEVICE, 5514)),
        pytest.param("lan", (DEVICE_6, 5514), marks=pytest.mark.long),  # waits for IPv6 DAD
        ("device", (SERVICE.address, 514)),
    ],
    ids=["published", "published-ipv6", "service"],
)
def test_udp_sender_that_started_first_is_heard(device, machine, address, has_table):
    if has_table:
        device.apply(STOPPED)
    else:
        with device.entered():
            device.firewall.ensure_table_exists()
            device.firewall.monitor.close()
    family = socket.AF_INET6 if ":" in address[0] else socket.AF_INET
    own = device.socket("device", socket.SOCK_DGRAM, socket.AF_INET6)
    own.bind(("", 9))
    sender = device.socket(machine, socket.SOCK_DGRAM, family)
    sender.sendto(b"early", address)
    sender.sendto(b"arrived", (DEVICE_6 if ":" in address[0] else DEVICE, 9))
    own.recv(9)
    receiver = device.socket("db", socket.SOCK_DGRAM, socket.AF_INET6)
    receiver.bind(("", 514))
    device.apply(SERVING)
    for _ in range(50):
        sender.sendto(b"late", address)
        if select.select([receiver], [], [], 0.1)[0]:
            break
    receiver.settimeout(0)
    assert receiver.recv(9) == b"late"


def test_backends_are_read_back_from_the_kernel(device):
    remote = RemoteReplica(deployment="shop", workload="db", address="240.0.7.9")
    state = replace(SERVING, remotes=[remote], site_ports={("shop", "db"): PORTS})
    device.apply(state)
    with device.entered():
        listing = device.firewall.ensure_table_exists()
    device.firewall.monitor.close()
    table = nft_table.build_table(state)
    names = ("replicas", "replicas_any", "shared_to", "ports", "ports_at")
    assert inherited.parse_backend_maps(listing) == {name: table[name] for name in names}


def nft(*args):
    return subprocess.run(["nft", *args], capture_output=True, text=True, check=True).stdout


@pytest.mark.long
@pytest.mark.parametrize("is_tracked", [False, True], ids=["untracked", "tracked"])
@pytest.mark.parametrize("is_last", [False, True], ids=["data", "data-with-fin"])
def test_denied_connection_made_during_a_flush_delivers_nothing(device, is_tracked, is_last):
    device.apply(SERVING)
    with device.entered():
        nft("flush ruleset")
        if is_tracked:  # by the host's own firewall
            nft("table inet host { chain c { type filter hook input priority 0; ct state new; }; }")
        caller, server = device.connect("web", (SERVER.address, 81))
        device.firewall.replace_table(device.firewall.applied)
    caller.send(b"x", socket.MSG_MORE if is_last else 0)
    if is_last:
        caller.shutdown(socket.SHUT_WR)
    assert not select.select([server], [], [], 0.1)[0]


@pytest.fixture
def agent():
    return MagicMock()


@pytest.fixture
def network(device, agent, monkeypatch):
    """A network manager with real nftables, whose table overflows a netlink socket's buffer."""
    monkeypatch.setattr(manager, "NFTABLES_RETRY_DELAY", 3600)
    monkeypatch.setattr(link_monitor, "watch_interface_deletions", lambda _: None)
    monkeypatch.setattr(manager, "Firewall", lambda: device.firewall)
    wake = asyncio.Event()
    wake.set()
    made = manager.NetworkManager(agent, MagicMock(), wake)
    service = replace(SERVICE, serves=tuple(Serve(port=port) for port in range(1, 60)))
    record = ServiceRecord(name="db", address=service.address, service=service)
    state = replace(SERVING, allowed={("shop", "web"): (record,)})
    made.dns = AsyncMock(is_changing=False)
    made.dns.sync_servers.return_value = state
    monkeypatch.setattr(made, "_snapshot", lambda *_: state)
    with device.entered():
        yield made
    device.firewall.monitor.close()


async def start(network, hooks):
    (hooks / oci_hook.HOOK_FILE_NAME).touch()
    await network.create_nftables_table(hooks)
    task = asyncio.create_task(network.run())
    await until(lambda: network.dns.write_etc_files.called)
    return task


async def until(condition):
    async with asyncio.timeout(20):
        while not condition():  # noqa: ASYNC110 - the kernel's state has to be polled
            await asyncio.sleep(0.02)


def has_policy():
    return "tutti" in nft("list tables") and CALLER.address in nft("list set inet tutti may_call")


@pytest.mark.parametrize(
    "refresh",
    ["flushed", *(pytest.param(e, marks=pytest.mark.long) for e in ("stalled", "failed"))],
)
def test_table_is_restored_after_a_flush_during_a_refresh(network, tmp_path, refresh):
    async def scenario():
        task = await start(network, tmp_path)
        flushed = asyncio.Event()

        async def flush(*_, **__):
            network.dns.write_etc_files.side_effect = None
            nft("flush ruleset")
            flushed.set()
            if refresh == "stalled":
                await asyncio.Event().wait()
            if refresh == "failed":
                raise OSError("no space left on device")

        network.dns.write_etc_files.side_effect = flush
        nft("flush ruleset")
        await flushed.wait()
        await until(has_policy)
        task.cancel()

    asyncio.run(scenario())


def test_writing_a_large_table_is_not_mistaken_for_a_flush(network, agent, tmp_path):
    async def scenario():
        task = await start(network, tmp_path)
        await asyncio.sleep(0.1)
        task.cancel()

    asyncio.run(scenario())
    agent.emit_event.assert_not_called()


LEADER_NAME = replace(SERVICE, address=addresses.service_address("shop", "db"))
REPLICA_NAME = replace(SERVICE, replica=SERVER.slot)


@pytest.mark.parametrize(
    ("machine", "address", "is_reset"),
    [
        ("web", (LEADER_NAME.address, 81), True),
        ("lan", (DEVICE, 80), True),
        ("web", (REPLICA_NAME.address, 81), False),
    ],
    ids=["name", "site-port", "replica-name"],
)
def test_caller_of_an_old_leader_is_reset_although_it_still_runs(
    device, machine, address, is_reset
):
    services = (LEADER_NAME, REPLICA_NAME)
    names = [ServiceRecord(name="db", address=each.address, service=each) for each in services]
    key = SERVER.workload_key
    state = replace(SERVING, allowed={("shop", "web"): names}, site_ports={key: PORTS})
    device.apply(replace(state, leaders={key: LeaderRoute(slot=SERVER.slot, is_ready=True)}))
    caller, server = device.connect(machine, address)
    device.apply(replace(state, leaders={key: LeaderRoute(slot="shop/db@n2")}))
    if is_reset:
        with pytest.raises(ConnectionResetError):
            caller.recv(1)
        with pytest.raises(ConnectionRefusedError):
            device.socket(machine).connect(address)
    else:
        server.send(b"x")
        assert caller.recv(1) == b"x"
