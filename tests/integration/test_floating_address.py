"""A client on the LAN uses a site's floating address through faults."""

import os
import signal
import socket
import time
from contextlib import suppress
from pathlib import Path

import pytest

from tests.support import labs, manual_node, namespaces, sites
from tests.support.labs import wait

pytestmark = pytest.mark.long

NODES = ("n1", "n2", "n3")
ECHO = """
name = "echo"

[workload.srv]
image = "REGISTRY/web:1"
failover = "available"
command = ["/bin/busybox", "sh", "-c", '''
trap exit TERM
busybox nc -ll -p 81 -e busybox cat &
while :; do sleep 0.2; done''']
ports = ["8081:81"]
publish = "site"
"""
LISTED_AFTER = 20  # seconds until the holder has seen a connection twice


class Site:
    def __init__(self, lab):
        self.lab = lab
        self.address = f"{lab.prefix}.250"

    def open_socket(self, machine):
        return namespaces.open_socket(f"/run/netns/{self.lab.name}-{machine}")

    def holders(self):
        """Return the devices whose kernel has the address."""
        holders = []
        for node in NODES:
            with suppress(OSError), self.open_socket(node) as sock:
                sock.bind((self.address, 0))
                holders.append(node)
        return holders

    def holder(self):
        return wait(lambda: len(found := self.holders()) == 1 and found[0], "one holder")

    def connect(self):
        def attempt():
            sock = self.open_socket("c1")
            sock.settimeout(1)
            with suppress(OSError):
                sock.connect((self.address, 8081))
                if is_echoed(sock):
                    sock.settimeout(20)
                    return sock
            return sock.close()

        return wait(attempt, "an echo from the floating address")

    def states(self):
        statuses = (sites.status(self.lab, node).get("floating_address") for node in NODES)
        return sorted(each["state"] for each in statuses if each)

    def set_address(self, *words, code=0):
        return self.lab.edgectl("site", "address", "lab", *words, code=code)

    def lookup(self, server):
        output = self.lab.run("c1", f"busybox nslookup -type=a srv.echo.internal {server} || true")
        return [each.split()[0] for each in output.partition("Name:")[2].split("Address:")[1:]]


def is_echoed(sock: socket.socket):
    sock.sendall(b"x")
    return sock.recv(1) == b"x"


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    with labs.lab(tmp_path_factory.mktemp("address"), "--nodes", "3") as lab:
        lab.lab("add", "--client")
        lab.edgectl("deploy", lab.manifest("echo", ECHO), "--yes")
        yield lab


@pytest.fixture
def site(lab):
    site = Site(lab)
    wait(lambda: sites.see_each_other(lab, NODES), "the devices to see each other")
    wait(lambda: all(row["state"] == "ready" for row in lab.rows("get", "nodes")), "the reports")
    site.set_address(site.address)
    wait(lambda: site.states() == ["holding", "standby", "standby"], "two standbys")
    yield site
    lab.lab("heal")


def test_site_dns_answers_at_the_address_with_the_address(site):
    site.lab.edgectl("site", "dns", "lab", "--on")
    wait(lambda: site.lookup(site.address) == [site.address], "the record")
    assert site.address not in {row["address"] for row in site.lab.rows("get", "nodes")}
    site.set_address("--off")
    assert not site.holders()
    wait(lambda: len(site.lookup(site.lab.address("n1"))) == 3, "the devices' own addresses")


def test_connection_survives_a_daemon_restart_and_a_deleted_address(site):
    holder = site.holder()
    with site.connect() as connection:
        manual_node.end_daemon(site.lab, holder)
        site.lab.lab("start", holder)
        for _ in range(22):  # longer than the lifetime that the old daemon has set
            assert site.holders() == [holder]
            assert is_echoed(connection)
            time.sleep(1)
        site.lab.run(holder, f"ip address del {site.address}/32 dev eth0")
        assert site.holder() == holder
        assert is_echoed(connection)


def test_unusable_addresses_are_refused_and_the_old_one_returns(site):
    stranger = f"{site.lab.prefix}.251"
    site.lab.run("c1", f"ip address add {stranger}/24 dev eth0")
    mac = site.lab.run("c1", "ip -brief link show eth0").split()[2]
    refused = site.set_address(stranger, code=1)
    assert mac in refused.stdout + refused.stderr
    for address in (f"{site.lab.prefix}.255", "192.0.2.7"):
        refused = site.set_address(address, code=1)
        assert f"{site.lab.prefix}.0/24" in refused.stdout + refused.stderr
    site.connect().close()


def test_address_has_moved_when_a_drain_or_leave_returns(site):
    drained = site.holder()
    with site.connect() as connection:
        time.sleep(LISTED_AFTER)
        site.lab.edgectl("node", "drain", drained, "--wait")
        (successor,) = site.holders()
        with suppress(ConnectionResetError):  # or the replica has closed it; it must not hang
            assert not connection.recv(1)
    assert successor != drained
    site.lab.edgectl("node", "uncordon", drained)
    site.lab.run(successor, "edge-node leave")
    (last,) = site.holders()
    assert last != successor
    site.connect().close()
    manual_node.end_daemon(site.lab, successor)
    site.lab.lab("start", successor)


def test_drain_resets_a_connection_that_the_successor_does_not_know(site):
    drained = site.holder()
    if site.lab.containers(drained, "echo"):  # it would close the connection when it stops
        site.lab.edgectl("move", "echo", f"--to={min(set(NODES) - {drained})}")
    with site.connect() as connection:
        site.lab.edgectl("node", "drain", drained, "--wait")
        with pytest.raises(ConnectionResetError):
            connection.recv(1)
    site.lab.edgectl("node", "uncordon", drained)


def test_repeated_crashes_move_the_address_but_clean_restarts_do_not(site):
    lab = site.lab
    holder = site.holder()

    def start():
        lab.lab("start", holder)
        time.sleep(3)

    for _ in range(3):
        manual_node.end_daemon(lab, holder)
        start()
        assert site.holders() == [holder]
    for _ in range(4):
        pid = manual_node.daemon(lab, holder, "edge-node")
        os.kill(pid, signal.SIGKILL)
        wait(lambda pid=pid: not Path(f"/proc/{pid}").exists(), "the daemon's end")
        start()
    assert site.holder() != holder
    site.connect().close()
    wait(lambda: site.states() == ["holding", "standby", "standby"], "the device to stand by")


def test_frozen_daemon_loses_the_address(site):
    holder = site.holder()
    site.lab.lab("freeze", holder)

    def has_moved():
        holders = site.holders()
        assert len(holders) <= 1
        return holders not in ([], [holder])

    wait(has_moved, "the address to expire and move")
    site.connect().close()
    site.lab.lab("thaw", holder)
    wait(lambda: site.states() == ["holding", "standby", "standby"], "the old holder to stand by")
    assert has_moved()


def test_idle_client_is_reset_and_served_again_without_the_hub(site):
    holder = site.holder()
    with site.connect() as connection:
        manual_node.end_daemon(site.lab, holder)  # the next daemon must list the connection
        site.lab.lab("start", holder)
        site.lab.cut_hub_and_broker()
        time.sleep(LISTED_AFTER)
        site.lab.lab("cut", holder)
        with pytest.raises(ConnectionResetError):
            connection.recv(1)
    site.connect().close()
    (successor,) = set(site.holders()) - {holder}
    site.lab.lab("heal", holder)
    assert site.holder() == successor
    site.connect().close()


def test_client_that_connects_just_after_a_failure_is_refused_if_nothing_takes_over(site):
    """Otherwise TCP's backoff would keep it waiting long after the replica has returned."""
    lab = site.lab
    text = ECHO.replace("echo", "fixed").replace("8081", "8082").replace("available", "none")
    lab.edgectl("deploy", lab.manifest("fixed", text), "--yes")
    (host,) = (row["node"] for row in lab.rows("ps", "fixed"))
    survivor = min(set(NODES) - {host})
    wait(lambda: "8082 . 0x" in lab.run(survivor, "nft list ruleset"), "the forwarding rule")
    lab.lab("cut", host)
    time.sleep(3)
    with site.open_socket("c1") as sock:
        sock.settimeout(60)
        with pytest.raises(ConnectionRefusedError):
            sock.connect((site.address, 8082))


def test_address_returns_after_a_power_cut_without_the_hub(site):
    site.lab.cut_hub_and_broker()
    for verb in ("kill", "boot"):
        for node in NODES:
            site.lab.lab(verb, node)
    site.connect().close()
    assert site.holder()


def test_revoked_holder_gives_the_address_up(site):
    revoked = site.holder()
    if site.lab.containers(revoked, "echo"):  # it would close the connection when it stops
        site.lab.edgectl("move", "echo", f"--to={min(set(NODES) - {revoked})}")
    with site.connect() as connection:
        time.sleep(LISTED_AFTER)
        site.lab.edgectl("node", "revoke", revoked, "--yes")
        wait(lambda: site.holders() not in ([], [revoked]), "a successor", within=90)
        with pytest.raises(ConnectionResetError):
            connection.recv(1)
    assert site.holder() != revoked
    site.connect().close()
