"""A container's /etc/hosts and /etc/resolv.conf."""

import re

import pytest

from edge.model import Serve
from edge.services.policy import Service, ServiceRecord
from node.network.dns import etc_files

SERVICE = Service(deployment="shop", workload="db", address="241.1.2.3", serves=(Serve(port=80),))
DB = ServiceRecord(name="db", address="241.1.2.3", service=SERVICE)
OWN = ("240.0.0.2", "web-1")
GATEWAY = "240.0.0.1"


def test_hosts_lists_the_device_the_container_and_its_services():
    device = "127.0.0.1 localhost\n10.0.0.9 printer db # old\n\n# nothing\n"
    assert etc_files.render_hosts(device, OWN, GATEWAY, [DB]) == (
        "127.0.0.1\tlocalhost\n"
        "10.0.0.9\tprinter\n"
        "240.0.0.1\thost.containers.internal host.docker.internal\n"
        "240.0.0.2\tweb-1\n"
        "241.1.2.3\tdb\n"
    )


def test_hosts_always_has_localhost():
    text = etc_files.render_hosts("\0nonsense\nfe80::1%eth0 x\nlocalhost", OWN, GATEWAY, [])
    assert "\n127.0.0.1\tlocalhost\n" in text


STUB = "search lan\nnameserver 127.0.0.53\n"
UNBOUND = "search lan\nnameserver 127.0.0.1\n"
ROUTER = "search lan\nnameserver 10.0.0.1\nnameserver ::1\n"


@pytest.mark.parametrize(
    ("device", "resolved", "is_gateway_first", "servers"),
    [
        (ROUTER, "", True, [GATEWAY, "10.0.0.1"]),
        (ROUTER, "", False, ["10.0.0.1"]),
        (STUB, ROUTER, True, [GATEWAY, "10.0.0.1"]),
        (STUB, "", False, [GATEWAY]),
        (UNBOUND, "", False, [GATEWAY]),
        (UNBOUND, ROUTER, True, [GATEWAY]),
    ],
)
def test_resolv_conf_has_only_servers_that_the_device_uses(
    device, resolved, is_gateway_first, servers
):
    text = etc_files.render_resolv_conf(device, resolved, is_gateway_first=is_gateway_first)
    assert re.findall("nameserver (.*)", text) == servers
    assert "search lan" in text


def test_hosts_includes_extra_hosts():
    extra_hosts = {"till": "192.0.2.1"}
    hosts = etc_files.render_hosts("", ("10.0.0.2", "web-1"), "10.0.0.1", (), extra_hosts)
    assert "192.0.2.1\ttill" in hosts.splitlines()
