"""The leader socket and the lease guard, in the sandboxes of the real systemd units."""

import json

import pytest

from node.lease.guard import HEARTBEAT_MAX_AGE
from tests.stock.device import Device
from tests.support import leader_program, packaged_fleet
from tests.support.leader_program import wait_for_leader

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]
GUARD_PID = "$(systemctl show -P MainPID edge-guard)"


def test_leader_outlasts_a_restart_of_the_unit_and_is_killed_after_a_stop(tmp_path) -> None:
    deb = packaged_fleet.build_package(tmp_path)
    with packaged_fleet.packaged_fleet(tmp_path, 3) as (lab, devices):
        for device in devices:
            packaged_fleet.apt_install(device, deb)
            device.join()
        addresses = {each.name: each.address for each in devices}
        lab.edgectl("node", "approve", *addresses)
        for device in devices:
            device.wait(lambda device=device: is_guard_idle(device), "the idle guard sleeps")
        leader_program.deploy(lab)
        before = wait_for_leader(addresses)
        leader = next(each for each in devices if each.name == before["node"])

        assert not is_guard_idle(leader)
        assert leader.run(f"cat /proc/{GUARD_PID}/comm").strip() == "bash"

        leader.run("systemctl restart edge-node")
        # The unit counts as started before the daemon listens.
        ask = 'curl -s --unix-socket "$EDGE_LEADER_SOCKET" http://tutti/role || true'
        text = leader.wait(lambda: leader.shell(leader.container("till"), ask), "the new socket")
        assert json.loads(text)["role"] == "leader"
        after = wait_for_leader(addresses)
        assert (after["run"], after["fence"]) == (before["run"], before["fence"])

        leader.wait(lambda: lease_left(leader) < 4, "the extension of the lease ends")
        leader.run("systemctl stop edge-node")
        assert wait_for_leader(addresses, without=leader.name)["fence"] > before["fence"]
        assert not leader.containers("till")
        leader.run("systemctl start edge-node")
        assert wait_for_leader(addresses)["node"] != leader.name


def is_guard_idle(device: Device) -> bool:
    line = "cut -d' ' -f1 /run/tutti-node/leases/guard /proc/uptime"
    heartbeat, *_, now = device.run(line).split()
    return float(now) - float(heartbeat) > HEARTBEAT_MAX_AGE


def lease_left(device: Device) -> float:
    line = "cut -d' ' -f1 /run/tutti-node/leases/*.lease /proc/uptime"
    deadline, now = device.run(line).split()
    return float(deadline) - float(now)
