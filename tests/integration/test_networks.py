"""Workloads with `networks` and `internal`, with real nftables and dnsmasq in namespaces."""

import select
import socket
import subprocess

import pytest
from msgspec.structs import replace

from edge.services.policy import Service, ServiceRecord
from node.network import inherited, nft_table
from node.network.dns import dnsmasq, records
from node.network.nft_table import NetworkState
from tests.support import container_namespaces
from tests.support.container_namespaces import CALLER, DEVICE, SERVER
from tests.support.labs import wait

device = container_namespaces.device
__all__ = ["device"]
DB = Service(deployment="shop", workload="db", address="241.1.2.3", serves=(), is_on_network=True)
RECORDS = (ServiceRecord(name="db", address=DB.address, service=DB),)
STARTING = NetworkState(
    endpoints=(CALLER, SERVER), published=(CALLER, SERVER), allowed={("shop", "web"): RECORDS}
)
INTERNAL = replace(STARTING, internal={("shop", "web"), ("shop", "db")})
LAN = "192.0.2.9"


def can_connect(device, caller, server, address):
    listener = device.socket(server)
    listener.bind(("", 0))
    listener.listen()
    return device.socket(caller).connect_ex((address, listener.getsockname()[1])) == 0


def test_unhealthy_service_is_reached_on_any_port_until_the_network_is_left(device):
    device.apply(STARTING)
    assert can_connect(device, "web", "db", DB.address)
    assert can_connect(device, "web", "db", SERVER.address)
    assert not can_connect(device, "db", "web", CALLER.address)
    receiver = device.socket("db", socket.SOCK_DGRAM)
    receiver.bind(("", 7777))
    device.socket("web", socket.SOCK_DGRAM).sendto(b"x", (DB.address, 7777))
    assert select.select([receiver], [], [], 5)[0]
    with device.entered():
        listing = device.firewall.ensure_table_exists()
    device.firewall.monitor.close()
    expected = nft_table.build_table(STARTING)["replicas_any"]
    assert inherited.parse_backend_maps(listing)["replicas_any"] == expected

    caller, _ = device.connect("web", (DB.address, 81))
    device.apply(replace(STARTING, allowed={}))
    with pytest.raises(ConnectionResetError):
        caller.recv(1)
    assert not can_connect(device, "web", "db", DB.address)
    assert not can_connect(device, "web", "db", SERVER.address)


def test_internal_container_reaches_only_its_services(device):
    outside = (("lan", LAN), ("device", DEVICE), ("device", "240.0.0.1"))
    device.apply(STARTING)
    assert all(can_connect(device, "web", *each) for each in outside)
    device.apply(INTERNAL)
    assert not any(can_connect(device, "web", *each) for each in outside)
    assert can_connect(device, "web", "db", DB.address)
    device.connect("lan", (DEVICE, 80))  # a published port
    resolver = device.socket("device")
    resolver.bind(("", 53))
    resolver.listen()
    assert device.socket("web").connect_ex(("240.0.0.1", 53))


def test_internal_container_resolves_only_its_services(device):
    args = records.container_dns_args(RECORDS, {}, is_internal=True)
    device.apply(replace(INTERNAL, dns_ports={"web": 61_100}))
    with device.entered():
        subprocess.run(["sysctl", "-q", "net.ipv4.conf.tt2.route_localnet=1"], check=True)
        command = ["dnsmasq", "--port=61100", *dnsmasq.DNSMASQ_COMMON_ARGS, *args]
        server = device.stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
    device.stack.callback(server.kill)

    def look_up(name, kind="a"):
        inside = ["nsenter", f"--net=/run/netns/{device.name('web')}", "busybox", "nslookup"]
        query = [*inside, f"-type={kind}", name, "240.0.0.1"]
        return subprocess.run(query, capture_output=True, text=True, check=False).stdout

    wait(lambda: DB.address in look_up("db"), "dnsmasq")
    assert "NXDOMAIN" not in look_up("db", "aaaa")
    assert "NXDOMAIN" in look_up("example.org")
    assert "NXDOMAIN" in look_up("outside.db")
