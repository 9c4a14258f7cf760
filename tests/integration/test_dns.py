"""The DNS servers for containers and for the LAN, with the real dnsmasq and nftables."""

import sys
import time
from contextlib import ExitStack

import pytest

from edge.install.purge import STOP_DNS_SCRIPT
from edge.util.workers import EXIT_WITH_PARENT_WRAPPER
from tests.support import dns, small_network
from tests.support.labs import wait
from tests.support.small_network import DEVICE_ADDRESS

OFFICE_ADDRESS, SERVICE_ADDRESS = "192.0.2.50", "241.1.2.3"
RESOLVER = (
    *EXIT_WITH_PARENT_WRAPPER,
    *("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"),
    *("--bind-interfaces", "--listen-address=127.0.0.53", "--log-facility=/dev/null"),
    *(f"--address=/#/{OFFICE_ADDRESS}", "--address=/#/2001:db8::50"),
)
"""The device's own resolver, on loopback only. It has an answer for every name."""
SERVE = f"""
import asyncio, sys
from edge.model import Serve
from edge.services.policy import Service, ServiceRecord
from node.containers.network.veth import ContainerEndpoint
from node.network import nft_table
from node.network.dns import dnsmasq, records
from node.network.firewall import Firewall

address = "{SERVICE_ADDRESS}"
app = Service(deployment="shop", workload="app", address=address, serves=(Serve(port=80),))
names = [ServiceRecord(name=e, address=address, service=app) for e in ("app", "app.shop.internal")]
web = ContainerEndpoint(name="web", address="240.0.0.2", slot="", deployment="", workload="")
dnsmasq.DRAIN_PERIOD = 0.2
pool = dnsmasq.DnsmasqPool()

async def serve(extra):
    hosts = {{"till.example": "192.0.2.9", "a,b/": "x", extra: address}}
    own = dnsmasq.upstream_args() + records.container_dns_args(tuple(names), hosts)
    record = (("{DEVICE_ADDRESS}",), ("_80._tcp",))
    lan = records.lan_dns_args({{f"{{e}}.shop.internal": record for e in ("web", extra)}})
    lan = dnsmasq.upstream_args() + lan
    ports = await pool.sync_processes([own, lan])
    state = nft_table.NetworkState(
        endpoints=[web], dns_ports={{"web": ports[own]}}, lan_dns_port=ports[lan]
    )
    Firewall().replace_table(nft_table.build_table(state))
    while pool.draining_ports:
        await pool.stop_drained_servers()
        await asyncio.sleep(0.05)

for extra in sys.argv[1:]:
    asyncio.run(serve(extra))
"""
"""A daemon that adds each of its arguments as a name in turn, and then exits."""
AS_DAEMON = ("setpriv", "--bounding-set=-all,+chown,+dac_read_search,+net_admin", sys.executable)
QUERY_OVER_TCP = """
import socket
idle, asking = (socket.create_connection(("240.0.0.1", 53), timeout=10) for _ in range(2))
query = bytes([0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + b"\\3app\\0\\0\\1\\0\\1"
asking.sendall(len(query).to_bytes(2) + query)
print(socket.inet_ntoa(asking.makefile("rb").read(2 + len(query) + 16)[-4:]))
"""


def lookup(client, name, kind="a", server="240.0.0.1"):
    output = client.run(f"busybox nslookup -type={kind} {name} {server} || true")
    return output.partition("Name:")[2].partition("Address:")[2].strip()


def run_daemon(device, *names):
    return device.start(*AS_DAEMON, "-c", SERVE, *names)


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    resolv_conf = tmp_path_factory.mktemp("dns") / "resolv.conf"
    resolv_conf.write_text("nameserver 127.0.0.53\n")
    with small_network.create() as (device, container, neighbour), ExitStack() as stack:
        stack.callback(device.run, STOP_DNS_SCRIPT)
        for each in (device, container, neighbour):
            each.run(f"mount --bind {resolv_conf} /etc/resolv.conf")
        device.start(*RESOLVER)
        assert run_daemon(device, "first").wait() == 0
        wait(lambda: lookup(container, "printer.lan"), "the containers' server")
        wait(lambda: lookup(neighbour, "printer.lan", server=DEVICE_ADDRESS), "the LAN's server")
        yield container, neighbour, device


@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [
        ("app", "a", SERVICE_ADDRESS),
        ("app.shop.internal", "a", SERVICE_ADDRESS),
        ("host.docker.internal", "a", "240.0.0.1"),
        ("till.example", "a", "192.0.2.9"),
        ("app", "aaaa", ""),
        ("host.docker.internal", "aaaa", ""),
        ("other.shop.internal", "a", ""),
    ],
)
def test_own_names_are_never_forwarded(network, name, kind, expected):
    assert lookup(network[0], name, kind) == expected


@pytest.mark.parametrize("name", ["nas.office.internal", "example.app", "a.till.example", "nas"])
def test_other_names_are_forwarded_to_the_resolver_of_the_device(network, name):
    assert lookup(network[0], name) == OFFICE_ADDRESS


def test_lan_gets_only_deployment_domains_from_tutti(network):
    names = ("web.shop.internal", "other.shop.internal", "nas.office.internal")
    answers = [lookup(network[1], name, server=DEVICE_ADDRESS) for name in names]
    assert answers == [DEVICE_ADDRESS, "", OFFICE_ADDRESS]


def test_tcp_query_is_answered_while_another_client_is_idle(network):
    assert network[0].run(f"{sys.executable} -", QUERY_OVER_TCP) == SERVICE_ADDRESS


def test_restarts_and_new_names_lose_no_query_and_leak_no_process(network):
    container, neighbour = (f"/proc/{each.pid}/ns/net" for each in network[:2])
    device = network[2]
    servers = dns.server_pids(device.pid)
    assert run_daemon(device, "first").wait() == 0
    assert dns.server_pids(device.pid) == servers
    with dns.connect(container) as steady, dns.connect(neighbour, DEVICE_ADDRESS) as steady_lan:
        assert dns.query(steady, "first") == SERVICE_ADDRESS
        assert dns.query(steady_lan, "first.shop.internal") == DEVICE_ADDRESS
        daemon = run_daemon(device, "second", "third", "last")
        while daemon.poll() is None:
            assert dns.resolve(container, "app") == SERVICE_ADDRESS
            assert dns.resolve(container, "printer.lan") == OFFICE_ADDRESS
            assert dns.resolve(neighbour, "web.shop.internal", DEVICE_ADDRESS) == DEVICE_ADDRESS
            time.sleep(0.005)
        assert dns.query(steady, "last") == SERVICE_ADDRESS
        assert dns.query(steady_lan, "last.shop.internal") == DEVICE_ADDRESS
    assert len(dns.server_pids(device.pid)) == len(servers) == 2


def test_service_names_work_while_resolv_conf_links_into_a_missing_folder(tmp_path):
    with small_network.create() as (device, container, _), ExitStack() as stack:
        stack.callback(device.run, STOP_DNS_SCRIPT)
        device.run(f"""cd {tmp_path}; mount -t tmpfs layers .; cd {tmp_path}; mkdir upper work
            mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work etc /etc
            ln -sf {tmp_path}/resolve/resolv.conf /etc/resolv.conf""")
        device.start(*RESOLVER)
        assert run_daemon(device, "first").wait() == 0
        assert lookup(container, "app") == SERVICE_ADDRESS
        device.run(f"cd {tmp_path}; mkdir resolve; echo nameserver 127.0.0.53 >/etc/resolv.conf")
        assert run_daemon(device, "first").wait() == 0
        wait(lambda: lookup(container, "printer.lan"), "forwarding")


def test_uninstall_stops_only_the_servers_of_its_own_device(network):
    _, neighbour, device = network
    neighbour.run(STOP_DNS_SCRIPT)
    assert lookup(network[0], "app") == SERVICE_ADDRESS
    device.run(STOP_DNS_SCRIPT)
    wait(lambda: not dns.server_pids(device.pid), "the servers to exit")
    assert lookup(device, "printer.lan", server="127.0.0.53") == OFFICE_ADDRESS
    assert run_daemon(device, "first").wait() == 0
