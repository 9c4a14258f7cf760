"""Under the real units, a sick device raises an alert and can be rebooted from afar."""

from collections.abc import Iterator

import pytest

from edge.model.sickness import Cause, describe
from node.device.sickness import SICK_AFTER
from node.disk.probe import PROBE_INTERVAL
from tests.stock.device import TIMEOUT, Device
from tests.support import firmware
from tests.support.labs import wait

TILL = """\
name = "till"

[workload.till]
image = "REGISTRY/web:1"
ports = ["8080:80"]
volumes = ["data:/data"]
command = ["/bin/sh", "-c", "trap 'exit 0' TERM; httpd -p 80 -h /www; sleep 7200 & wait"]
"""
"""SIGTERM ends it with exit code 0, after which Podman does not restart it by itself."""
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
MAIN_PIDS = "systemctl show -p MainPID --value edge-node edge-guard"
USE_UP_MEMORY = "for i in $(seq 45); do dd if=/dev/zero bs=24M count=1 | sleep 600 & done; wait"
"""Each process is smaller than the daemon, which the kernel would therefore kill first."""
CGROUP_MANAGER_FILE = "/etc/containers/containers.conf.d/cgroup-manager.conf"
DISK_FAULTS = {
    "ext4-error": (
        "mount -o remount,errors=remount-ro / && echo test >/sys/fs/ext4/vda/trigger_fs_error",
        "EXT4-fs error",
    ),
    "remount": ("echo u >/proc/sysrq-trigger", ""),
}
"""The command, and what the kernel logs. After an ext4 error, Debian 13's kernel also fails reads,
so that no program starts. After a remount, only writes fail."""


@pytest.fixture(scope="module")
def till(device: Device) -> Iterator[Device]:
    """Return the device with a workload."""
    device.deploy(TILL)
    yield device
    if not device.machine.try_command("touch /root/probe && echo works"):
        device.power_cycle()  # a test has failed, and other files share the device
    device.delete("till")


def sickness_alerts(device: Device) -> list[str]:
    rows = device.lab.rows_or_none("alerts")
    return [str(each) for each in rows if each["kind"] == "device-sick" and not each["ended_at"]]


def wait_for_alert(device: Device, *causes: Cause) -> None:
    """Wait without `Device.wait`, which needs a working guest to show its log."""
    (alert,) = wait(lambda: sickness_alerts(device), "device-sick", within=TIMEOUT, every=2)
    assert any(describe(each, device.name).summary in alert for each in causes)


def is_healthy(device: Device) -> bool:
    (replica,) = (each for each in device.lab.rows("ps") if each["deployment"] == "till")
    return bool(replica["healthy"])


def check_reboot(device: Device, old_boot: str) -> None:
    reboot = device.lab.edgectl("node", "reboot", device.name, code=None)
    print(reboot.stderr)
    assert reboot.returncode == 0, device.machine.try_command("journalctl -b -n 60")
    device.machine.reconnect()
    assert device.run(BOOT_ID) != old_boot
    firmware.wait_for_answer(f"http://{device.address}:8080/", TIMEOUT)
    device.wait_until_ready()
    device.wait(lambda: is_healthy(device), "the replica is healthy")
    device.wait(lambda: not sickness_alerts(device), "the alert resolves")


def test_the_sandbox_is_no_sickness(till: Device) -> None:
    """It makes Podman's store and the cgroups read-only to the daemon."""
    inside = "nsenter --mount -t $(systemctl show -p MainPID --value edge-node)"
    for path in ("/var/lib/containers/storage/probe", "/sys/fs/cgroup/probe"):
        assert "Read-only" in till.run(f"{inside} mkdir {path}", code=1)
    till.run(f"sleep {SICK_AFTER + 2 * PROBE_INTERVAL}")
    assert not [each for each in till.lab.rows("alerts") if each["kind"] == "device-sick"]
    (node,) = (each for each in till.lab.rows("get", "nodes") if each["name"] == till.name)
    assert node["state"] == "ready"
    assert is_healthy(till)


def test_a_killed_container_is_noticed_while_podman_hangs(till: Device) -> None:
    boot_id = till.run(BOOT_ID)
    pid = till.pid(till.container("till"))
    till.run(f"systemctl start podman && systemctl kill --signal=STOP podman && kill {pid}")
    till.wait(lambda: not is_healthy(till), "the replica is reported as down")
    wait_for_alert(till, Cause.PODMAN)
    assert till.lab.edgectl("logs", "--system", till.name, "--unit", "edge-node").stdout
    check_reboot(till, boot_id)


@pytest.mark.parametrize("fault", DISK_FAULTS)
def test_a_read_only_disk_raises_the_alert_and_a_reboot_ends_it(till: Device, fault: str) -> None:
    command, kernel_message = DISK_FAULTS[fault]
    boot_id = till.run(BOOT_ID)
    till.run(f"logger before-{fault}; journalctl --sync; sync; {command}")
    wait_for_alert(till, Cause.READ_ONLY_DISK, Cause.DISK_ERROR)
    firmware.wait_for_answer(f"http://{till.address}:8080/", TIMEOUT)  # no neighbour can take it
    journal = till.lab.edgectl("logs", "--system", till.name, "--since", "30m").stdout
    assert f"before-{fault}" in journal
    assert kernel_message in journal
    check_reboot(till, boot_id)


@pytest.mark.parametrize("manager", ["cgroupfs", "systemd"])
def test_a_container_that_uses_up_the_memory_spares_daemon_and_guard(
    till: Device, manager: str
) -> None:
    """The containers' cgroup runs out of memory, and not the device."""
    till.write(CGROUP_MANAGER_FILE, f'[engine]\ncgroup_manager = "{manager}"\n')
    old = till.container("till")
    till.run(f"systemctl stop edge-node && podman rm -f -t 0 {old} && systemctl stop podman")
    till.run("dmesg -C && systemctl start edge-node")
    (container,) = till.wait(lambda: till.containers("till"), "a new container")
    pids = till.run(MAIN_PIDS)
    till.run(f"podman exec -d {container} sh -c '{USE_UP_MEMORY}'")
    till.wait(lambda: till.succeeds("dmesg | grep 'oom-kill:.*libpod-'"), "an OOM kill")
    print(till.run("free -m; cat /proc/pressure/memory; dmesg | grep oom-kill: | head -3"))
    till.run(f"podman kill {container} || :")
    assert not till.succeeds("dmesg | grep CONSTRAINT_NONE")
    assert till.run(MAIN_PIDS) == pids
    till.wait(lambda: till.can_fetch("till", "till", "http://127.0.0.1/"), "the replica restarts")
    till.wait(lambda: is_healthy(till), "the replica is healthy")
