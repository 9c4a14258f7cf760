"""Ports of containers on a device whose LAN has IPv6 alone, with a real Podman."""

import asyncio
import os
import subprocess
from collections.abc import Iterator

import pytest

from edge.errors import RuntimeFailure
from edge.model import Health, Port, Volume
from node.containers.network import ipv6
from node.containers.probes import Prober
from tests.support.podman_device import replica

NEIGHBOUR = f"tutti-v6-{os.getpid()}"
ADDRESS = "2001:db8::5"
ACCEPT_RA = "/proc/sys/net/ipv6/conf/lan0/accept_ra"
HEALTH = Health(http="http://:80/", timeout=60.0)
PORTS = (Port(host=8080, container=80),)
NO_NAT = """#!/bin/sh
case $1 in --version) echo "ip6tables v1.8.9 (nf_tables)";; *) exit 3;; esac
"""


@pytest.fixture
def lan(box) -> Iterator[None]:
    """An IPv6-only veth link to a neighbour."""
    subprocess.run(["ip", "netns", "add", NEIGHBOUR], check=True)
    try:
        ends = ("type", "veth", "peer", "name", "lan0", "netns", NEIGHBOUR)
        box.run_inside("ip", "link", "add", "lan0", *ends)
        here, there = ("ip", "-n", box.name), ("ip", "-n", NEIGHBOUR)
        for ip, address in ((there, "2001:db8::6"), (here, ADDRESS)):
            own = ("address", "add", f"{address}/64", "dev", "lan0", "nodad")
            subprocess.run([*ip, "-6", *own], check=True)
            subprocess.run([*ip, "link", "set", "lan0", "up"], check=True)
        box.run_inside("sh", "-c", f"echo 2 > {ACCEPT_RA}")
        yield
    finally:
        subprocess.run(["ip", "netns", "delete", NEIGHBOUR], check=True)


def answers(url: str) -> bool:
    """Whether the neighbour gets an answer."""
    ask = ["curl", "--silent", "--fail", "--retry", "5", "--retry-connrefused", url]
    inside = ["nsenter", f"--net=/run/netns/{NEIGHBOUR}", *ask]
    return subprocess.run(inside, check=False, stdout=subprocess.DEVNULL).returncode == 0


def networks(box, container) -> str:
    """Which of Podman's networks a container is on."""
    shown = "--format={{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}"
    return box.podman("inspect", shown, container.id).strip()


@pytest.mark.long
def test_published_port_is_reachable_over_ipv6(box, device, web, lan):
    """Without IPv6 NAT in the kernel, the container still runs."""
    wanted = replica(web, ports=PORTS)
    newer = replica(web, ports=PORTS, volumes=(Volume("v", "/v"),))
    probed = replica(web, ports=PORTS, health=HEALTH).workload

    async def publish() -> str:
        container = await device.running(wanted)
        assert networks(box, container) == ipv6.NETWORK_NAME
        return await Prober(device.runtime).probe(container, probed)

    async def publish_without_nat() -> str:
        with pytest.raises(RuntimeFailure, match="netavark"):
            await device.settle(newer)
        return networks(box, await device.running(newer))

    assert box.call_inside(lambda: asyncio.run(publish())) == ""
    assert answers(f"http://[{ADDRESS}]:8080/")
    program = box.folder / "bin" / "ip6tables"
    program.parent.mkdir()
    program.write_text(NO_NAT)
    program.chmod(0o755)
    assert box.call_inside(lambda: asyncio.run(publish_without_nat())) == "podman"
