"""DNS for the LAN at a site with one device, beside other DNS servers."""

import subprocess
import sys
from contextlib import contextmanager

import pytest

from tests.support.labs import wait

pytestmark = pytest.mark.long

SHOP = """
name = "shop"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
publish = "site"

[workload.watch]
image = "REGISTRY/web:1"
network = "host"
command = ["sleep", "9999"]
"""
FILTER = """
name = "filter"

[workload.dns]
image = "REGISTRY/web:1"
ports = ["53:53/udp"]
"""
AD_BLOCKER = (
    *("dnsmasq", "--no-daemon", "--conf-file=/dev/null", "--no-resolv"),
    "--address=/ads.example/192.0.2.99",
)
LISTEN = """
import socket, sys
listener = socket.socket(type=socket.SOCK_DGRAM)
listener.bind((sys.argv[1], 53))
print(flush=True)
sys.stdin.read()
"""


@pytest.fixture(scope="module")
def lab(lab_pool):
    with lab_pool.lease(__file__, nodes=1) as lab:
        lab.edgectl("deploy", lab.manifest("shop", SHOP))
        yield lab


def watch_pid(lab):
    """Return the process ID of the container on the host network."""
    return lab.run("n1", "podman inspect -f '{{.State.Pid}}' tutti-shop_watch.1_r1")


@contextmanager
def listener(lab, address):
    """Have a program of the device listen on port 53."""
    words = ["nsenter", "-n", "-t", watch_pid(lab), sys.executable, "-c", LISTEN, address]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdout.readline()
        yield


def lookup(lab, name):
    output = lab.run("hub", f"busybox nslookup -type=a {name} {lab.address('n1')} || true")
    return output.partition("Name:")[2].partition("Address:")[2].strip()


def turn_off(lab):
    lab.edgectl("site", "dns", "lab", "--off")
    wait(lambda: not lookup(lab, "web.shop.internal"), "DNS is off")


def test_only_device_answers_beside_a_listener_on_loopback(lab):
    with listener(lab, "127.0.0.53"):
        assert lab.rows("site", "dns", "lab", "--on")["not_answering"] == {}
        wait(lambda: lookup(lab, "web.shop.internal") == lab.address("n1"), "an answer")
    turn_off(lab)


def test_device_that_cannot_answer_is_named(lab):
    with listener(lab, lab.address("n1")):
        lab.edgectl("site", "dns", "lab", "--on")
        wait(lambda: "n1" in lab.rows("site", "dns", "lab")["not_answering"], "the report")
        assert "n1 does not answer DNS" in lab.edgectl("doctor", code=1).stdout
        turn_off(lab)


def test_workload_that_publishes_port_53_gets_the_queries(lab):
    lab.edgectl("site", "dns", "lab", "--on")
    lab.edgectl("deploy", lab.manifest("filter", FILTER))
    pid = lab.run("n1", "podman inspect -f '{{.State.Pid}}' tutti-filter_dns.1_r1")
    with subprocess.Popen(["nsenter", "-n", "-t", pid, *AD_BLOCKER]) as server:
        try:
            wait(lambda: lookup(lab, "ads.example") == "192.0.2.99", "the workload's answer")
        finally:
            server.kill()
    wait(lambda: "n1" in lab.rows("site", "dns", "lab")["not_answering"], "the report")


def test_container_on_the_host_network_sees_updates_of_its_resolv_conf(lab):
    managed = lab.machine("n1") / "state/network/tutti-shop_watch.1_r1/resolv.conf"
    assert managed.samefile(f"/proc/{watch_pid(lab)}/root/etc/resolv.conf")
    assert managed.read_text() == lab.run("n1", "cat /etc/resolv.conf") + "\n"
