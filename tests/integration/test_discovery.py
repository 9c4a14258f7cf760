"""Hub discovery by mDNS between two network namespaces."""

import os
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support.lan import ip

TRIES = 5
"""A busy machine may not resolve all names in time."""
ROOT = Path(__file__).parents[2]
HUB, DEVICE = (f"tutti-mdns-{side}-{os.getpid()}" for side in ("hub", "dev"))
HUB_ADDRESS, DEVICE_ADDRESS = "10.231.77.1", "10.231.77.2"

ADVERTISE = """
import asyncio, sys
from netmesh.mdns import discovery

async def main():
    async with asyncio.TaskGroup() as group:
        for number in range(int(sys.argv[2])):
            group.create_task(discovery.advertise(discovery.HubAnnouncement(
                fleet=sys.argv[1], instance=f"i{number}", port=8443 + number)))

asyncio.run(main())
"""
FIND = """
import asyncio, resource, sys
from netmesh.mdns import discovery

print(*asyncio.run(discovery.find_hubs("shop", within=float(sys.argv[1]))))
print("zeroconf" in sys.modules)
"""


@pytest.fixture(scope="module", autouse=True)
def cable() -> Iterator[None]:
    """Two namespaces joined by a veth pair."""
    for namespace in (HUB, DEVICE):
        ip("netns", "add", namespace)
    try:
        ends = ("type", "veth", "peer", "name", "eth0", "netns", DEVICE)
        ip("-n", HUB, "link", "add", "eth0", *ends)
        for namespace, address in ((HUB, HUB_ADDRESS), (DEVICE, DEVICE_ADDRESS)):
            ip("-n", namespace, "link", "set", "lo", "up")
            ip("-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")
            ip("-n", namespace, "link", "set", "eth0", "up")
        yield
    finally:
        for namespace in (HUB, DEVICE):
            ip("netns", "delete", namespace)


def command_in(namespace: str, script: str, *arguments: str) -> list[str]:
    """The command that runs a script on a machine."""
    enter = ["nsenter", f"--net=/run/netns/{namespace}"]
    return [*enter, sys.executable, "-c", script, *arguments]


@contextmanager
def advertising(fleet: str, count: int = 1) -> Iterator[None]:
    """Hubs on the hub's machine."""
    process = subprocess.Popen(command_in(HUB, ADVERTISE, fleet, str(count)), cwd=ROOT)
    try:
        yield
    finally:
        process.kill()
        process.wait()


def discover(within: float) -> tuple[list[str], str, float]:
    """Return the hub URLs found, whether zeroconf stayed loaded, and the time taken."""
    began = time.monotonic()
    printed = subprocess.run(
        command_in(DEVICE, FIND, str(within)), cwd=ROOT, check=True, capture_output=True, text=True
    ).stdout
    urls, kept = printed.splitlines()
    return urls.split(), kept, time.monotonic() - began


def test_finds_only_the_own_hub_and_does_not_keep_zeroconf_loaded():
    with advertising("other"), advertising("shop"):
        urls, kept, took = discover(60)
    assert urls == [f"https://{HUB_ADDRESS}:8443"]
    assert kept == "False"
    assert took < 60


def test_finds_nothing_without_a_hub():
    assert discover(1)[0] == []


@pytest.mark.long
def test_limits_the_number_of_answers():
    """Forty hubs for one fleet can only be forged answers."""
    with advertising("shop", 40):
        time.sleep(4)  # all of them have announced themselves
        looks = [len(discover(15)[0])]
        while max(looks) <= 16 and len(looks) < TRIES:
            looks.append(len(discover(15)[0]))
    assert 16 < max(looks) <= 32


def test_finds_a_hub_on_an_ipv6_only_lan():
    places = {HUB: "fd00:77::1", DEVICE: "fd00:77::2"}
    for namespace, address in places.items():
        ip("-n", namespace, "-4", "address", "flush", "dev", "eth0")
        added = ("address", "add", f"{address}/64", "dev", "eth0", "nodad")
        ip("-n", namespace, *added)
    try:
        with advertising("shop"):
            assert discover(60)[0] == [f"https://[{places[HUB]}]:8443"]
    finally:
        for namespace, address in ((HUB, HUB_ADDRESS), (DEVICE, DEVICE_ADDRESS)):
            ip("-n", namespace, "-6", "address", "flush", "dev", "eth0", "scope", "global")
            ip("-n", namespace, "address", "add", f"{address}/24", "dev", "eth0")


def test_a_machine_without_a_network_is_no_error():
    """A board may start before its cable is plugged in."""
    ip("-n", DEVICE, "link", "set", "eth0", "down")
    try:
        assert discover(1)[0] == []
    finally:
        ip("-n", DEVICE, "link", "set", "eth0", "up")
