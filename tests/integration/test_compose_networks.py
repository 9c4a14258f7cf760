"""The names and networks of a Compose file, in a real lab with two devices."""

import shlex
import sys

import pytest

from tests.support import container_network
from tests.support.labs import wait

pytestmark = pytest.mark.long

STACK = """
name: stack
x-edge: {together: false}
x-web: &web {image: REGISTRY/web:1, x-edge: {require: {side: n1}}}
x-far: &far {image: REGISTRY/web:1, x-edge: {require: {side: n2}}}
services:
  a:
    <<: *web
    healthcheck: {test: [CMD, /bin/busybox, nc, -w, "1", b, "80"], interval: 1s, retries: 60}
    networks: [front, back]
  b:
    <<: *far
    healthcheck: {test: [CMD, /bin/busybox, nc, -w, "1", a, "80"], interval: 1s, retries: 60}
    networks: [front]
  db: {<<: *far, networks: {back: {aliases: [store]}}}
  agent: {<<: *web, network_mode: host, command: [sleep, "9999"]}
networks:
  front:
  back: {internal: true}
"""
NODES = {"a": "n1", "agent": "n1", "b": "n2", "db": "n2"}
ECHO = """
import os, socket, sys
tcp = socket.create_server((sys.argv[1], 7001))
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind((sys.argv[1], 7002))
if not os.fork():
    os.closerange(0, 3)
    udp.settimeout(60)
    udp.sendto(*udp.recvfrom(9))
"""
CALL = """
import socket, sys
socket.create_connection((sys.argv[1], 7001), timeout=10)
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.settimeout(10)
udp.sendto(b"echo", (sys.argv[1], 7002))
print(udp.recv(9).decode())
"""


@pytest.fixture(scope="module")
def lab(lab_pool):
    """The deploy succeeds only if a and b reach each other before either is healthy."""
    with lab_pool.lease(__file__, nodes=2) as lab:
        for node in ("n1", "n2"):
            lab.edgectl("node", "label", node, f"side={node}")
        path = lab.folder / "stack.yaml"
        path.write_text(STACK.replace("REGISTRY", lab.registry))
        lab.edgectl("deploy", str(path))
        yield lab


def inside(lab, service, command):
    return container_network.run(lab, NODES[service], f"stack/{service}.1", command)


def succeeds(lab, service, command):
    return inside(lab, service, f"{command} >/dev/null 2>&1 && echo yes || echo no") == "yes"


@pytest.mark.parametrize(("caller", "service", "name"), [("a", "db", "store"), ("agent", "b", "b")])
def test_undeclared_ports_are_reached_on_another_device(lab, caller, service, name):
    """The server binds to its own service name."""
    wait(lambda: succeeds(lab, caller, f"curl --max-time 5 {name}"), "a tunnel")
    inside(lab, service, shlex.join([sys.executable, "-c", ECHO, service]))
    assert inside(lab, caller, shlex.join([sys.executable, "-c", CALL, name])) == "echo"


def test_separate_networks_neither_resolve_nor_connect(lab):
    assert not succeeds(lab, "b", "getent hosts db")
    for knows in ("a", "db"):  # the service's address, and the container's
        address = inside(lab, knows, "getent hosts db").split()[0]
        assert succeeds(lab, knows, f"curl --max-time 5 {address}")
        assert not succeeds(lab, "b", f"curl --max-time 5 {address}")
    lab.edgectl("net", "why", "stack/b", "stack/db", code=1)
    lab.edgectl("net", "why", "stack/a", "stack/db")


def test_internal_network_has_no_way_out(lab):
    registry = f"curl --max-time 5 {lab.registry}"
    assert succeeds(lab, "b", registry)
    assert not succeeds(lab, "db", registry)
    assert succeeds(lab, "db", "busybox nslookup -type=a a. 240.0.0.1")
    assert "NXDOMAIN" in inside(lab, "db", "busybox nslookup example.org 240.0.0.1 || :")
