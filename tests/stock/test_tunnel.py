"""Service calls between two guests, through the kernel's WireGuard and through wireguard-go.

The tests build on each other.
"""

import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from edge.install import apparmor
from tests.stock.device import Device, clone

TALK = """\
name = "talk"

[workload.db]
image = "REGISTRY/web:1"
require = { host = "guest1" }
serves = [80]

[workload.caller]
image = "REGISTRY/web:1"
require = { host = "guest2" }
"""
CLOCK_ERROR = timedelta(minutes=30)
"""Longer than the test waits, so the clock does not catch up with the last handshake."""
SILENCE = 20.0
"""Seconds until the last packet is acknowledged, or the other end would start a handshake."""
USERSPACE_PID = "systemctl show -p MainPID --value 'edge-wireguard@*'"


@pytest.fixture(scope="module")
def caller(device: Device) -> Iterator[Device]:
    """Return a second guest, whose workload calls a service on the first."""
    with clone(device) as second:
        device.deploy(TALK)
        yield second
        device.delete("talk")
    device.lab.edgectl("node", "revoke", second.name, "--yes")


def wait_for_call(caller: Device) -> None:
    caller.wait(lambda: caller.can_fetch("talk", "caller", "http://db/healthz"), "a call succeeds")


def test_calls_go_through_the_wireguard_of_the_kernel(device: Device, caller: Device) -> None:
    wait_for_call(caller)
    for each in (device, caller):
        assert each.run("ip link show type wireguard")
        assert int(each.run("wg show all transfer").split()[-1]) > 0


def test_a_device_whose_clock_went_back_reaches_its_neighbour(caller: Device) -> None:
    """WireGuard ignores a handshake that is older than the peer's previous one."""
    time.sleep(SILENCE)
    caller.power_cycle(clock=f"{datetime.now(UTC) - CLOCK_ERROR:%Y-%m-%dT%H:%M:%S}")
    wait_for_call(caller)
    assert time.time() - int(caller.run("date +%s")) > CLOCK_ERROR.total_seconds() / 2


def test_wireguard_go_replaces_a_missing_kernel_module(caller: Device) -> None:
    """It has its own unit, so the tunnel outlives the daemon."""
    caller.write("/etc/modprobe.d/no-wireguard.conf", "install wireguard /bin/false\n")
    caller.run("rmmod wireguard")
    wait_for_call(caller)
    assert not caller.run("ip link show type wireguard")
    pid = int(caller.run(USERSPACE_PID))
    caller.run("systemctl stop edge-node")
    assert caller.can_fetch("talk", "caller", "http://db/healthz")
    caller.run("systemctl start edge-node")
    wait_for_call(caller)
    assert int(caller.run(USERSPACE_PID)) == pid > 0


def test_uninstall_with_purge_stops_wireguard_go(caller: Device) -> None:
    caller.run("edge-node uninstall --purge --yes")
    assert not caller.succeeds(f"test -e {apparmor.APPARMOR_RULES_FILE.path}")
    caller.wait(lambda: not caller.succeeds("systemctl is-active 'edge-wireguard@*'"), "it stops")
    caller.assert_has_no_overlay_network()
