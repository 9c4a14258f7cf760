"""The daemon notices ufw and firewalld, and the command that it prints restores connectivity."""

import json
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

import pytest

from edge.services import firewalls
from tests.stock.device import TIMEOUT, Device
from tests.support import firmware

WALL = """\
name = "wall"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
serves = [80]

[workload.caller]
image = "REGISTRY/web:1"
"""
OUTSIDE = "outside.test"
"""The name of the lab's host, which only the device's own name server knows."""
CHECK = f"""\
set -ex
first=$(awk '/^nameserver/ {{ print $2; exit }}' /etc/resolv.conf)
nslookup -type=a {OUTSIDE}. $first
nslookup -type=a web.wall.internal. $first
timeout 30 wget -q -O - http://{OUTSIDE}:5000/v2/
timeout 30 wget -q -O - http://web/healthz
"""
"""If the first name server did not answer, each lookup would wait 5 s for the second."""


@dataclass(frozen=True, slots=True)
class Firewall:
    """The commands that control a firewall with Debian's default rules."""

    enable: str
    reload: str
    disable: str


FIREWALLS = {
    "ufw": Firewall("ufw allow 22/tcp && ufw --force enable", "ufw reload", "ufw disable"),
    "firewalld": Firewall(
        "systemctl enable --now firewalld && firewall-cmd --state",
        # An emulated reload can outlast D-Bus's timeout. The state is reported only after it.
        "firewall-cmd --reload || timeout 300 sh -c 'until firewall-cmd --state; do :; done'",
        "systemctl disable --now firewalld",
    ),
}


@pytest.fixture(scope="module")
def wall(device: Device) -> Iterator[None]:
    """Run a name server on the host, and a service and its caller on the device."""
    host = device.lab.layout.host_address
    options = ("--conf-file=", "--pid-file=", "--no-resolv", "--no-hosts", "--local=/#/")
    listen = ("--bind-interfaces", f"--listen-address={host}", f"--host-record={OUTSIDE},{host}")
    with subprocess.Popen(("dnsmasq", "--keep-in-foreground", *options, *listen)) as server:
        try:
            device.write("/etc/resolv.conf", f"nameserver {host}\n")
            device.deploy(WALL)
            assert_connected(device)
            yield
            device.delete("wall")
            device.write("/etc/resolv.conf", "")
        finally:
            server.terminate()


def assert_connected(device: Device) -> None:
    """Check a published port, DNS, a connection to the host, and a service call."""
    firmware.wait_for_answer(f"http://{device.address}:8080/", TIMEOUT)
    device.wait(lambda: device.can_fetch("wall", "caller", "http://web/"), "a service call")
    device.shell(device.container("wall", "caller"), CHECK)


def remedies(device: Device) -> list[str]:
    """Return the fixes that `edgectl doctor` offers for the containers' address range."""
    findings = json.loads(device.lab.edgectl("doctor", "-o", "json", code=None).stdout)
    return [e["advice"] for e in findings if firewalls.CONTAINER_NETWORK in e.get("advice", "")]


@pytest.mark.usefixtures("wall")
@pytest.mark.parametrize("name", FIREWALLS)
def test_the_printed_command_opens_the_firewall_for_good(device: Device, name: str) -> None:
    firewall, command = FIREWALLS[name], firewalls.allow_containers_command(name)
    device.run(firewall.enable)
    try:
        # Not a service call: firewalld forwards all connections with a translated address.
        assert not device.can_fetch("wall", "caller", f"http://{device.lab.registry}/v2/")
        device.run("systemctl restart edge-node")  # or it notices within five minutes
        (remedy,) = device.wait(lambda: remedies(device), f"doctor reports {name}")
        assert command in remedy
        device.run(command)
        assert_connected(device)
        device.wait(lambda: not remedies(device), "doctor no longer reports it")
        device.run(firewall.reload)
        assert_connected(device)
        device.run("sync")
        device.power_cycle()
        # firewalld's unit is active before it has loaded its rules.
        device.wait(lambda: name in device.run("nft list chains"), f"{name} has loaded its rules")
        assert_connected(device)
        assert not firewalls.blocking_firewall(device.run("nft --json list ruleset"))
    finally:
        print(device.run(f"journalctl -b -u {name}"))  # shown if the test fails
        device.run(firewall.disable)
