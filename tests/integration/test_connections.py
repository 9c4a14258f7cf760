"""Long-lived connections and constant load through link breaks, restarts and power cuts."""

import base64
import errno
import os
import select
import signal
import socket
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass

import pytest

from edge.services.addresses import service_address
from node.network import inherited, nft_table
from tests.support import (
    container_network,
    dns,
    labs,
    manual_node,
    namespaces,
    sites,
    wireguard_handshake,
)
from tests.support.labs import Lab, wait

pytestmark = pytest.mark.long

MANIFEST = """
name = "{name}"

[workload.srv]
image = "REGISTRY/web:1"
failover = "{failover}"
command = ["/bin/busybox", "sh", "-c", '''
trap exit TERM
busybox httpd -p 80 -h /www
busybox nc -ll -p 81 -e busybox cat &
while :; do sleep 0.2; done''']
serves = [80, 81, "514/udp"]
ports = ["{port}:80", "{port}:514/udp"]
publish = "site"
health = {{ tcp = ":80", every = "5s" }}

[workload.cli]
image = "REGISTRY/web:1"
every = "*"
"""
PORT = 8080
SERVICE = service_address("net", "srv")


@dataclass(frozen=True, slots=True)
class Site:
    """Two devices: ``server`` runs the only replica of srv, which cannot fail over."""

    lab: Lab
    server: str
    caller: str

    def namespace(self, node: str, workload: str, deployment: str = "net") -> str:
        labels = f"-f label=tutti.deployment={deployment} -f label=tutti.workload={workload}"
        listing = f"podman ps {labels} --format '{{{{.Pid}}}}'"
        pid = wait(lambda: self.lab.run(node, listing), f"{workload} to run on {node}")
        return f"/proc/{pid}/ns/net"

    def connect(self, node: str = "", deployment: str = "net") -> socket.socket:
        """Return a working connection from cli to the echo server in srv."""
        namespace = self.namespace(node or self.caller, "cli", deployment)

        def attempt() -> socket.socket | None:
            sock = namespaces.open_socket(namespace)
            sock.settimeout(2)
            with suppress(OSError):
                sock.connect((service_address(deployment, "srv"), 81))
                if is_echoed(sock):
                    sock.settimeout(60)
                    return sock
            return sock.close()

        return wait(attempt, "a connection to srv")

    def wait_for_peers(self) -> None:
        wait(lambda: sites.see_each_other(self.lab, ["n1", "n2"]), "the devices to see each other")


def is_echoed(sock: socket.socket) -> bool:
    sock.sendall(b"x")
    return sock.recv(1) == b"x"


def deploy(lab: Lab, name: str, failover: str, port: int) -> tuple[str, str]:
    """Deploy; return the device that runs srv, and the other one."""
    text = MANIFEST.format(name=name, failover=failover, port=port)
    lab.edgectl("deploy", lab.manifest(name, text))
    (server,) = [e["node"] for e in lab.rows("ps", name) if e["replica"] == "srv.1"]
    return server, "n2" if server == "n1" else "n1"


@pytest.fixture(scope="module")
def site(tmp_path_factory) -> Iterator[Site]:
    with labs.lab(tmp_path_factory.mktemp("connections"), "--nodes", "2") as lab:
        yield Site(lab, *deploy(lab, "net", "none", PORT))


@contextmanager
def repeating(*actions) -> Iterator[Counter]:
    """Run each action in a loop of its own, and count the results and errors."""
    results, done = Counter(), threading.Event()

    def repeat(action) -> None:
        while not done.wait(0.02):
            try:
                results[action()] += 1
            except OSError as error:
                results[f"{action}: {error!r}"] += 1

    with ThreadPoolExecutor(len(actions)) as pool:
        loops = [pool.submit(repeat, each) for each in actions]
        try:
            yield results
        finally:
            done.set()
    for each in loops:
        each.result()


@dataclass(frozen=True)
class Request:
    """An HTTP request on a new connection; calling it returns whether it was answered."""

    namespace: str
    address: tuple[str, int]

    def __call__(self) -> bool:
        with namespaces.open_socket(self.namespace) as sock:
            sock.connect(self.address)
            sock.sendall(b"GET /none HTTP/1.0\r\n\r\n")
            return sock.recv(4) == b"HTTP"


def dns_clients(site: Site) -> list[Callable[[], bool]]:
    """Return clients that use only DNS, in the containers and on the LAN, once they get answers."""
    site.lab.edgectl("site", "dns", "lab", "--on")
    clients = []
    for node in (site.server, site.caller):
        cli, lan = site.namespace(node, "cli"), ("/proc/self/ns/net", "srv.net.internal")
        address = site.lab.address(node)
        clients.append(lambda cli=cli: dns.resolve(cli, "srv") == SERVICE)
        clients.append(lambda lan=lan, address=address: bool(dns.resolve(*lan, address)))

    def are_answered() -> bool:
        with suppress(OSError):
            return all(each() for each in clients)
        return False

    wait(are_answered, "DNS answers")
    return clients


def test_change_of_names_loses_no_dns_query(site):
    lab, cli = site.lab, site.namespace(site.caller, "cli")
    clients, daemon = dns_clients(site), manual_node.daemon(lab, site.caller)
    before = dns.server_pids(daemon)
    text = MANIFEST.format(name="net", failover="none", port=PORT)
    extra = '[workload.new]\nimage = "REGISTRY/web:1"\nserves = [80]\nports = ["8099:80"]\n'
    with repeating(*clients) as results, dns.connect(cli) as steady:
        assert dns.query(steady, "srv") == SERVICE
        lab.edgectl("deploy", lab.manifest("net", f'{text}{extra}publish = "site"\n'))
        wait(lambda: not dns.server_pids(daemon) & before, "the old servers to stop")
        assert dns.query(steady, "new") == service_address("net", "new")
        lab.edgectl("deploy", "--yes", lab.manifest("net", text))
        wait(lambda: not dns.resolve(cli, "new.net.internal"), "the name to be removed")
        wait(lambda: len(dns.server_pids(daemon)) == len(before), "the old servers to stop")
    assert results.keys() == {True}, results


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL], ids=["stop", "crash"])
@pytest.mark.parametrize("role", ["server", "caller"])
def test_daemon_restart_fails_no_request(site, role, number):
    lab, node, nodes = site.lab, getattr(site, role), (site.server, site.caller)
    requests = [Request(site.namespace(each, "cli"), (SERVICE, 80)) for each in nodes]
    requests += [Request("/proc/self/ns/net", (lab.address(each), PORT)) for each in nodes]
    requests += dns_clients(site)
    servers = dns.server_pids(manual_node.daemon(lab, node))
    with site.connect() as remote, site.connect(site.server) as local:
        with repeating(*requests) as results:
            os.kill(manual_node.daemon(lab, node), number)
            time.sleep(3)  # long enough for the other device to take a crash for a failure
            lab.lab("start", node)
            site.wait_for_peers()
            time.sleep(14)  # until the new daemon has checked the connections that it found
        assert results.keys() == {True}, results
        assert is_echoed(remote)
        assert is_echoed(local)
    assert len(dns.server_pids(manual_node.daemon(lab, node))) == len(servers)


@pytest.mark.parametrize(("role", "seconds"), [("server", 3), ("caller", 3), ("server", 30)])
def test_link_break_breaks_no_connection(site, role, seconds):
    with site.connect() as idle, site.connect() as busy:
        site.lab.lab("cut", getattr(site, role))
        busy.sendall(b"y")
        time.sleep(seconds)
        site.lab.lab("heal")
        site.wait_for_peers()
        assert busy.recv(1) == b"y"
        assert is_echoed(idle)


def test_caller_is_disconnected_from_a_replica_that_restarted_during_a_break(site):
    """The replica's FIN is lost, and its new process has the same address."""
    with site.connect() as sock:
        site.lab.lab("cut", site.server)
        before = site.namespace(site.server, "srv")
        os.kill(int(before.split("/")[2]), signal.SIGKILL)
        wait(lambda: site.namespace(site.server, "srv") != before, "srv to restart")
        site.lab.lab("heal")
        with suppress(ConnectionResetError):
            assert sock.recv(1) == b""
    site.connect().close()


def test_power_cut_resets_tcp_callers_and_udp_senders_are_heard_again(site):
    lab, cli = site.lab, site.namespace(site.caller, "cli")
    targets = {
        b"service": (cli, (SERVICE, 514)),
        b"published": ("/proc/self/ns/net", (lab.address(site.server), PORT)),
        b"site": ("/proc/self/ns/net", (lab.address(site.caller), PORT)),
    }
    with ExitStack() as stack:
        sock = stack.enter_context(site.connect())
        senders = {
            name: stack.enter_context(namespaces.open_socket(namespace, socket.SOCK_DGRAM))
            for name, (namespace, _) in targets.items()
        }
        sends = [lambda n=name: senders[n].sendto(n, targets[n][1]) for name in targets]
        stack.enter_context(repeating(*sends))
        lab.lab("kill", site.server)
        lab.lab("boot", site.server)
        with pytest.raises(ConnectionResetError):
            sock.recv(1)
        srv, heard = site.namespace(site.server, "srv"), set()
        receiver = stack.enter_context(namespaces.open_socket(srv, socket.SOCK_DGRAM))
        receiver.bind(("", 514))

        def has_heard_all() -> bool:
            while select.select([receiver], [], [], 0)[0]:
                heard.add(receiver.recv(20))
            return heard == targets.keys()

        wait(has_heard_all, "all senders to be heard")


BALANCED = """
name = "lb"

[workload.api]
image = "REGISTRY/web:1"
replicas = {{ min = 2, max = 3, cpu = "70%" }}
resources = {{ cpus = 0.5 }}
serves = [80]
{setting}

[workload.cli]
image = "REGISTRY/web:1"
every = "*"
"""


def test_autoscaled_service_spreads_calls_and_its_replicas_have_names(site):
    lab = site.lab

    def answers(node: str, name: str, count: int) -> set[str]:
        fetch = f"for _ in $(seq {count}); do curl --silent --max-time 5 http://{name}/; done; true"
        output = container_network.run(lab, node, f"lb/cli@{node}", fetch)
        return {line.split()[-1] for line in output.splitlines()}

    lab.edgectl("deploy", lab.manifest("lb", BALANCED.format(setting="")))
    for node in ("n1", "n2"):
        wait(lambda n=node: answers(n, "api", 20) == {"api-1", "api-2"}, "both replicas to answer")
        assert answers(node, "api-1", 4) == {"api-1"}
        assert answers(node, "api-2.lb.internal", 4) == {"api-2"}
        assert not answers(node, "api-3", 1)
    with namespaces.open_socket(site.namespace("n1", "cli")) as outsider:
        assert outsider.connect_ex((service_address("lb", "api.1"), 80)) == errno.ECONNREFUSED
    containers = lab.containers("n1", "lb")
    lab.edgectl("deploy", lab.manifest("lb", BALANCED.format(setting='load_balancing = "local"')))
    wait(lambda: len(answers("n1", "api", 20)) == 1, "only the local replica to answer")
    assert lab.containers("n1", "lb") == containers
    lab.edgectl("delete", "lb", "--yes")


def test_device_whose_clock_went_back_reaches_its_neighbour(site):
    """The server has seen a handshake from an hour ahead, and sends nothing of its own accord."""
    lab = site.lab

    def key(node: str, kind: str) -> bytes:
        interface = lab.run(node, "ip -o link | grep -o 'wgt[0-9a-z]*'")
        return base64.b64decode(lab.run(node, f"wg show {interface} {kind}-key"))

    keys = key(site.caller, "private"), key(site.server, "public")
    with namespaces.open_socket(f"/run/netns/{lab.name}-{site.caller}", socket.SOCK_DGRAM) as sock:
        handshake = wireguard_handshake.initiation(*keys, time.time() + 3600)
        sock.sendto(handshake, (lab.address(site.server), 8446))
        assert sock.recv(200)[0] == 2  # a handshake response
    lab.lab("kill", site.caller)
    lab.lab("boot", site.caller)
    site.connect().close()


def test_failover_resets_a_reading_caller(site):
    server, caller = deploy(site.lab, "moving", "available", PORT + 1)
    device = f"/run/netns/{site.lab.name}-{caller}"
    with site.connect(caller, "moving") as sock, namespaces.open_socket(device) as subscription:
        # The daemon connects straight to a replica for a function, with a packet mark.
        table = inherited.parse_backend_maps(site.lab.run(caller, "nft list table inet tutti"))
        key = f"{service_address('moving', 'srv')} . tcp . 81 . {nft_table.LB_BUCKET_PACKET_MARK}"
        subscription.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, nft_table.TEST_CONNECTION_MARK)
        subscription.connect((table["replicas"][key].split()[0], 81))
        assert is_echoed(subscription)
        site.lab.lab("kill", server)
        for each in (sock, subscription):
            with pytest.raises(ConnectionResetError):
                each.recv(1)
    site.connect(caller, "moving").close()
