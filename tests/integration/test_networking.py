"""Service discovery, network policy and published ports in a real lab."""

import json
import shlex
import socket
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

from tests.support import container_network, labs, packet_capture
from tests.support.labs import Lab, wait

SHOP = """
name = "shop"

[workload.db]
image = "REGISTRY/web:1"
replicas = 1
failover = "available"
serves = [80]
accepts = ["reports/daily"]
ports = ["8082:80"]
publish = "site"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
ports = ["8080:80", "127.0.0.1:8081:80"]

[workload.watch]
image = "REGISTRY/web:1"
every = "*"
network = "host"
command = ["sleep", "9999"]
"""
REPORTS = """
name = "reports"

[workload.daily]
image = "REGISTRY/web:1"
every = "*"
calls = ["shop/db"]

[workload.weekly]
image = "REGISTRY/web:1"
every = "*"

[workload.page]
image = "REGISTRY/web:1"
serves = [80, 81]
"""
MALFORMED_DNS = """
import os, socket
with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as asking:
    asking.connect(("240.0.0.1", 53))
    header = bytes([1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0])
    loop = header + bytes([0xC0, 12, 0, 1, 0, 1])  # a name that points to itself
    answer = bytes([1, 2, 0x81, 0x80]) + header[4:]
    for said in (b"", b"x", header, loop, answer, os.urandom(512), bytes(60_000)):
        for _ in range(50):
            asking.send(said)
"""
SLOW = """
name = "slow"

[workload.db]
image = "REGISTRY/web:1"
serves = [80]
env = {{ TURN = "{turn}" }}
command = ["/bin/busybox", "sh", "-c", '''
trap "sleep 6; exit" TERM
busybox nc -ll -p 80 -e busybox sh -c "sleep 4; echo answered" &
while :; do sleep 0.1; done''']
stop_after = "15s"

[workload.web]
image = "REGISTRY/web:1"
every = "*"
"""
IPV4, TUNNEL = b"\x08\x00", 8446
REFUSED = "refused"
IPV6_ADDRESS = "2001:db8::5"
DB = "web 1 on db-1"


@dataclass(frozen=True, slots=True)
class Fleet:
    """Two devices with two deployments; ``near`` has the one replica of db."""

    lab: Lab
    near: str
    far: str

    def inside(self, node: str, container: str, command: str) -> str:
        """Run a program of this machine in a container's network, with its names."""
        return container_network.run(self.lab, node, container, command)

    def asked(self, node: str, workload: str, url: str, within: int = 20) -> str:
        """Return the response that a replica gets, or `CONNECTION_REFUSED`."""
        ask = f"curl --silent --globoff --max-time {within} {url}"
        script = f"{ask} || {{ [ $? != 7 ] || echo {REFUSED}; }}"
        return self.inside(node, f"{workload}@{node}", script).split("\n")[0]


@pytest.fixture(scope="module")
def fleet(lab_pool) -> Iterator[Fleet]:
    """Deployed, and every device knows where db is."""
    with lab_pool.lease(__file__, nodes=2) as lab:
        for name, text in (("shop", SHOP), ("reports", REPORTS)):
            lab.edgectl("deploy", lab.manifest(name, text))
        (near,) = [e["node"] for e in lab.rows("ps") if e["replica"] == "db.1"]
        fleet = Fleet(lab, near, "n2" if near == "n1" else "n1")
        wait(lambda: fleet.asked(fleet.far, "shop/web", "http://db/") == DB, "a tunnel")
        yield fleet


def test_allowed_callers_reach_a_service_by_name(fleet):
    """Allowed are its own deployment, and others with matching `calls` and `accepts`."""
    for node in (fleet.near, fleet.far):
        for caller in ("shop/web", "shop/watch", "reports/daily"):
            assert fleet.asked(node, caller, "http://db/") == DB
    assert fleet.asked(fleet.far, "shop/web", "http://db.shop.internal/") == DB


def test_other_callers_are_refused(fleet):
    """Tries the name, the service address and the container's IPv4 and IPv6 addresses."""
    lab = fleet.lab
    address = fleet.inside(fleet.far, f"shop/web@{fleet.far}", "getent hosts db")
    own = fleet.inside(fleet.near, "shop/db.1", "hostname -I").split()
    routes = lab.run(fleet.far, "ip -4 route get 240.0.1.1; ip -4 route get 240.0.2.1")
    (remote_subnet,) = [e for e in ("240.0.1", "240.0.2") if f"local {e}.1" not in routes]
    outside = f"{remote_subnet}.{own[0].rpartition('.')[2]}"
    for node in (fleet.near, fleet.far):
        caller = f"reports/weekly@{node}"
        assert fleet.inside(node, caller, "getent hosts db || echo none") == "none"
        # Every device uses the same subnet, so db's address may be the caller's too.
        itself = fleet.inside(node, caller, "hostname -I").split()
        for place in {address.split()[0], outside, *own} - set(itself):
            shown = f"[{place}]" if ":" in place else place
            assert fleet.asked(node, "reports/weekly", f"http://{shown}/") == REFUSED


def test_traffic_between_devices_is_encrypted(fleet):
    """Only WireGuard and gossip appear on the LAN."""

    def call() -> None:
        for _ in range(5):
            assert fleet.asked(fleet.far, "shop/web", "http://db/") == DB

    places = {socket.inet_aton(fleet.lab.address(each)) for each in ("n1", "n2")}
    between = [
        frame
        for frame in packet_capture.frames(fleet.lab, fleet.far, call)
        if frame[12:14] == IPV4 and {frame[26:30], frame[30:34]} == places
    ]
    ports = {(frame[23], int.from_bytes(frame[36:38])) for frame in between}
    assert (socket.IPPROTO_UDP, TUNNEL) in ports
    assert ports <= {(socket.IPPROTO_UDP, each) for each in (TUNNEL, TUNNEL - 1)}
    assert b"HTTP/1" not in b"".join(between)


@pytest.mark.long
def test_dns_answers_only_for_allowed_services(fleet):
    ask = "timeout 5 busybox nslookup -type={} {} || echo none"
    for node in (fleet.near, fleet.far):
        for caller in ("shop/web", "reports/daily"):
            place = f"{caller}@{node}"
            address = fleet.inside(node, place, "getent hosts db").split()[0]
            answer = fleet.inside(node, place, ask.format("a", "db.shop.internal"))
            assert address in answer
            service = "_80._tcp.db.shop.internal"
            answer = fleet.inside(node, place, ask.format("srv", service))
            assert "80 db.shop.internal" in answer
        weekly = f"reports/weekly@{node}"
        answer = fleet.inside(node, weekly, ask.format("a", "db.shop.internal"))
        assert "241." not in answer


def test_net_and_net_why_show_the_policy(fleet):
    lab = fleet.lab
    (db,) = json.loads(lab.edgectl("net", "db", "-o", "json").stdout)
    assert (db["service"], db["healthy"], db["nodes"]) == ("shop/db", 1, [fleet.near])
    assert db["callers"] == ["shop/*", "reports/daily"]
    lab.edgectl("net", "why", "reports/daily", "db")
    output = lab.edgectl("net", "why", "weekly", "shop/db", code=1).stdout
    assert 'add calls = ["shop/db"] to [workload.weekly] of reports' in output


@pytest.mark.long
def test_net_ping_connects_from_the_container(fleet):
    """The device's own programs are refused."""
    lab = fleet.lab
    (page,) = (e["node"] for e in lab.rows("ps") if e["replica"] == "page.1")
    called = ("net", "ping", "reports/daily", "page", "-o", "json")
    results = json.loads(lab.edgectl(*called, code=1).stdout)
    assert {(e["node"], e["to_node"], e["port"]) for e in results} == {
        (node, page, port) for node in ("n1", "n2") for port in (80, 81)
    }
    for each in results:
        assert (each["seconds"] is None) == (each["port"] == 81)
        assert each["problem"] == ("refused" if each["port"] == 81 else "")
    (other,) = {"n1", "n2"} - {page}
    (service,) = json.loads(lab.edgectl("net", "page", "-o", "json").stdout)
    ask = f"curl --silent --max-time 5 http://{service['address']}/ || echo $?"
    assert lab.run(other, ask).strip() == "7"
    output = lab.edgectl("net", "why", "reports/daily", "page", code=1).stdout
    assert "✗ connection" in output
    assert "✓ connection" in lab.edgectl("net", "why", "reports/daily", "db").stdout


def test_net_links_shows_both_tunnel_ends(fleet):
    rows = json.loads(fleet.lab.edgectl("net", "links", "-o", "json").stdout)
    assert [(row["node"], row["peer"]) for row in rows] == [("n1", "n2"), ("n2", "n1")]
    assert all(row["received"] and row["heard_ago"] is not None for row in rows)


def test_published_port_listens_on_the_declared_addresses(fleet):
    lab, answer = fleet.lab, "web 1 on web-n1"
    assert lab.fetch("n1") == answer
    assert lab.fetch("n1", port=8081) == ""
    ask = "curl --silent --globoff --max-time 20"
    lab.run("n1", f"ip address add {IPV6_ADDRESS}/64 dev eth0 nodad")
    for place in ("localhost:8080", "127.0.0.1:8081", f"[{IPV6_ADDRESS}]:8080"):
        assert lab.run("n1", f"{ask} 'http://{place}/'") == answer
    outside = f"http://{lab.address('n1')}:8080/"
    for caller in ("reports/weekly", "shop/web"):
        assert fleet.asked("n1", caller, outside) == answer


def test_site_port_answers_on_every_device(fleet):
    """This includes devices without a replica."""
    lab, far = fleet.lab, fleet.far
    assert lab.fetch(fleet.near, port=8082) == DB
    assert lab.fetch(far, port=8082) == DB
    outside = f"http://{lab.address(far)}:8082/"
    assert fleet.asked(far, "reports/weekly", outside) == DB


@pytest.mark.long
def test_site_dns_announces_published_ports_to_the_lan(fleet):
    lab = fleet.lab
    ask = f"busybox nslookup -type={{}} {{}} {lab.address(fleet.far)} || true"
    address, service = "db.shop.internal", "_8082._tcp.db.shop.internal"
    lab.edgectl("site", "dns", "lab", "--on")
    both = (lab.address("n1"), lab.address("n2"))

    def told() -> bool:
        answer = lab.run("hub", ask.format("a", address)).partition("Name:")[2]
        return all(each in answer for each in both)

    wait(told, "both devices")
    assert f"8082 {address}" in lab.run("hub", ask.format("srv", service))
    lab.edgectl("site", "dns", "lab", "--off")


def test_flushed_nftables_rules_are_restored(fleet):
    """Debian's nftables service flushes them whenever it starts."""
    lab = fleet.lab
    lab.run(fleet.near, "for _ in 1 2 3 4 5; do nft flush ruleset; sleep 0.05; done")
    wait(lambda: lab.fetch(fleet.near), "the port answers again")
    assert fleet.asked(fleet.far, "shop/web", "http://db/") == DB
    own = fleet.inside(fleet.near, "shop/db.1", "hostname -I").split()[0]
    assert fleet.asked(fleet.near, "reports/weekly", f"http://{own}/") == REFUSED


CONNECT_DURING_FLUSH = """
import pathlib, socket, sys, time
while True:  # until nobody is there to refuse it
    try:
        through = socket.create_connection((sys.argv[1], 80), 1)
        break
    except OSError:
        pass
print("through", flush=True)
mark = pathlib.Path(f"{sys.argv[0]}.{sys.argv[1]}")
mark.touch()
while mark.exists():  # until the rules are left alone
    time.sleep(0.1)
time.sleep(2)
try:
    through.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
    print(through.recv(100))
except OSError:
    print("ended")
"""


def test_connections_made_during_a_flush_are_closed(fleet):
    lab, near = fleet.lab, fleet.near
    script = lab.folder / "slipping.py"
    script.write_text(CONNECT_DURING_FLUSH)
    own = fleet.inside(near, "shop/db.1", "hostname -I").split()
    assert len(own) == 2  # of IPv4 and of IPv6
    with ThreadPoolExecutor(2) as pool:
        place = f"reports/weekly@{near}"
        commands = [f"{shlex.quote(sys.executable)} {script} {address}" for address in own]
        trying = [pool.submit(fleet.inside, near, place, each) for each in commands]
        marks = [script.with_name(f"{script.name}.{address}") for address in own]
        while not all(m.exists() or t.done() for m, t in zip(marks, trying, strict=True)):
            lab.run(near, "nft flush ruleset")
            time.sleep(0.5)
        wait(
            lambda: "table inet tutti" in lab.run(near, "nft list tables").splitlines(),
            "the restored table",
        )
        for each in marks:
            each.unlink(missing_ok=True)
    assert [each.result().split() for each in trying] == [["through", "ended"]] * 2


@pytest.mark.long
def test_update_lets_requests_in_flight_finish(fleet):
    lab = fleet.lab
    lab.edgectl("deploy", lab.manifest("slow", SLOW.format(turn=1)))
    ask = "timeout 12 busybox nc db 80 </dev/null || echo none"
    with ThreadPoolExecutor(2) as pool:
        asking = [pool.submit(fleet.inside, node, f"slow/web@{node}", ask) for node in ("n1", "n2")]
        time.sleep(1)
        lab.edgectl("deploy", lab.manifest("slow", SLOW.format(turn=2)))
    assert [each.result() for each in asking] == ["answered", "answered"]
    lab.edgectl("delete", "slow")


@pytest.mark.long
def test_spoofed_source_address_is_dropped(fleet):
    near = fleet.near
    web = fleet.inside(near, f"shop/web@{near}", "hostname -I").split()[0]
    db = fleet.inside(near, f"shop/web@{near}", "getent hosts db").split()[0]
    ask = f"curl --silent --max-time 2 --interface {web} http://{db}/ || echo none"
    steal = f"ip address add {web}/32 dev eth0; {ask}; ip address del {web}/32 dev eth0"
    assert fleet.inside(near, f"reports/weekly@{near}", steal) == "none"
    assert fleet.asked(near, "shop/web", "http://db/") == DB


@pytest.mark.long
def test_dns_server_survives_malformed_queries(fleet):
    script = fleet.lab.folder / "odd.py"
    script.write_text(MALFORMED_DNS)
    place = f"shop/web@{fleet.far}"
    fleet.inside(fleet.far, place, f"{shlex.quote(sys.executable)} {script}")
    ask = "timeout 5 busybox nslookup -type=a db.shop.internal || echo none"
    assert "241." in fleet.inside(fleet.far, place, ask)


MONITOR = """
import subprocess, threading, time
def follow(name, words):
    words = ["timeout", "8", *words]
    with subprocess.Popen(words, stdout=subprocess.PIPE, text=True) as told:
        for line in told.stdout:
            print(time.monotonic(), name, line.strip(), flush=True)
watched = {"rule": ["nft", "monitor"], "cable": ["ip", "monitor", "link"]}
for each in watched.items():
    threading.Thread(target=follow, args=each).start()
"""


@pytest.mark.long
def test_rules_are_installed_before_the_veth_is_created(fleet):
    lab, text = fleet.lab, 'name = "late"\n[workload.w]\nimage = "REGISTRY/web:1"\n'
    script = lab.folder / "watching.py"
    script.write_text(MONITOR)
    with ThreadPoolExecutor(1) as pool:
        watching = pool.submit(lab.run, "n1", f"{shlex.quote(sys.executable)} {script}")
        time.sleep(1)
        lab.edgectl("deploy", lab.manifest("late", f'{text}every = "*"\n'))
        own = fleet.inside("n1", "late/w@n1", "hostname -I").split()[0]
        events = [line.split(maxsplit=2) for line in watching.result().splitlines()]
    cable = f"tt{own.rpartition('.')[2]}"
    rules = [float(at) for at, kind, text in events if kind == "rule" and own in text]
    cables = [float(at) for at, kind, text in events if kind == "cable" and cable in text]
    assert min(rules) < min(cables)
    lab.edgectl("delete", "late")


def test_conntrack_time_wait_is_shortened(fleet):
    """The default of two minutes fills the table when many connections are short."""
    where = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_time_wait"
    assert fleet.lab.run("n1", f"cat {where}") == "30"


def test_deleted_veth_is_recreated(fleet):
    lab, near = fleet.lab, fleet.near
    own = fleet.inside(near, "shop/db.1", "hostname -I").split()[0]
    lab.run(near, f"ip link delete tt{own.rpartition('.')[2]}")
    wait(lambda: lab.fetch(near, port=8082) == DB, "the container answers again")
    wait(lambda: fleet.asked(fleet.far, "shop/web", "http://db/") == DB, "neighbours")


def test_daemon_restart_keeps_connectivity(fleet):
    """The table stays, and so do tunnels and containers."""
    lab, near = fleet.lab, fleet.near
    pids = lab.run(near, "podman ps --format '{{.Pid}}' | sort")
    daemon = lab.run(near, "edge-node status -o json | grep -o '\"pid\": *[0-9]*'")
    lab.run(near, f"kill {daemon.rpartition(':')[2]}")
    assert lab.fetch(near) == f"web 1 on web-{near}"
    assert fleet.asked(fleet.far, "shop/web", "http://db/") == DB
    lab.edgectl("lab", "up", "--name", lab.name, "--no-dashboard", "--nodes", "2")
    assert fleet.asked(fleet.far, "shop/web", "http://db/") == DB
    assert lab.run(near, "podman ps --format '{{.Pid}}' | sort") == pids


def test_callers_follow_a_takeover(fleet):
    """Hub and broker are down; the service keeps its name and address."""
    for each in ("hub", "broker"):
        fleet.lab.lab("cut", each)
    fleet.lab.lab("kill", fleet.near)
    wait(
        lambda: fleet.asked(fleet.far, "shop/web", "http://db/", within=2) == DB,
        "db to answer from the other device",
    )
    assert fleet.lab.fetch(fleet.far, port=8082) == DB


@pytest.mark.long
def test_site_port_answers_on_a_device_that_never_ran_a_container(tmp_path):
    """Starting a container enables IP forwarding, but this device needs it without one."""
    text = """
name = "only"
[workload.db]
image = "REGISTRY/web:1"
ports = ["8082:80"]
publish = "site"
"""
    with labs.lab(tmp_path, "--nodes", "2") as lab:
        lab.edgectl("deploy", lab.manifest("only", text))
        (other,) = {"n1", "n2"} - {row["node"] for row in lab.rows("ps")}
        wait(lambda: lab.fetch(other, port=8082) == DB, "the forwarded port", within=30)
