"""What a device learns about its carrier and its gateway from a real kernel."""

import asyncio
import itertools
import subprocess
import sys
from pathlib import Path

import pytest

from node.replication.runtime.link import LinkState
from node.replication.runtime.link_probe import LinkProbe

pytestmark = pytest.mark.integration

GATEWAY = "192.0.2.1"
SET_UP = f"""
mount -t tmpfs none /run
ip netns add router
ip link add lan type veth peer name port netns router
ip -n router address add {GATEWAY}/24 dev port
ip -n router link set port up
ip address add 192.0.2.2/24 dev lan
ip link set lan up
ip route add default via {GATEWAY}
ip link add container type veth peer name inside
ip address add 240.0.0.1/32 dev container
ip address add fd54:7574:7469::1/128 dev container nodad
ip link set container up
ip link set inside up
exec "$0" -m tests.integration.test_link_probe
"""
STEPS = (
    # A change of the router's port, the neighbours' addresses, and the expected state.
    ("up", (), LinkState(has_carrier=True, reaches_gateway=True)),
    ("up", (GATEWAY,), LinkState(has_carrier=True, reaches_gateway=False)),
    ("arp off", (), LinkState(has_carrier=True, reaches_gateway=False)),
    ("down", (), LinkState(has_carrier=False, reaches_gateway=False)),
    ("up arp on", (), LinkState(has_carrier=True, reaches_gateway=True)),
)


def test_probe_follows_the_cable_and_the_gateway_but_not_containers():
    command = ["unshare", "--net", "--mount", "sh", "-ec", SET_UP, sys.executable]
    root = Path(__file__).parents[2]
    result = subprocess.run(command, cwd=root, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


async def follow_steps():
    probe = LinkProbe(lambda: None)
    clock = itertools.count()
    for change, neighbours, expected in STEPS:
        process = await asyncio.create_subprocess_shell(f"ip -n router link set port {change}")
        await process.wait()
        for _ in range(500):
            if (state := probe(neighbours, next(clock), is_urgent=True)) == expected:
                break
            await asyncio.sleep(0.02)
        assert state == expected, (change, state)


if __name__ == "__main__":
    asyncio.run(follow_steps())
