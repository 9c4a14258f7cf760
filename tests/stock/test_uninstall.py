"""Removing the package keeps the workloads, and purging it leaves nothing behind.

This file runs last, because the device is no longer in the fleet afterwards.
"""

from edge.install import apparmor
from tests.stock.device import TIMEOUT, Device
from tests.support import firmware

WEB = """\
name = "web"

[workload.web]
image = "REGISTRY/web:1"
ports = ["8080:80"]
"""
RULES = apparmor.APPARMOR_RULES_FILE.path


def test_dns_servers_outlive_the_unit_and_are_adopted(device: Device) -> None:
    device.deploy(WEB)
    (container,), servers = device.containers("web"), device.dns_servers()
    device.run("systemctl stop edge-node")
    device.shell(container, "busybox nslookup -type=a host.docker.internal. 240.0.0.1")
    device.run("systemctl start edge-node")
    device.deploy(f'{WEB}env = {{ REVISION = "2" }}\n')  # the new daemon has updated the network
    assert set() < device.dns_servers() <= servers


def test_remove_keeps_the_workloads_and_purge_removes_everything(device: Device) -> None:
    """Containers of other programs stay confined, and can still stop cleanly."""
    url = f"http://{device.address}:8080/"
    device.deploy(WEB)
    options = "--init --security-opt no-new-privileges --network none"
    device.run(f"podman run -dq --name other {options} {device.lab.registry}/web:1 sleep 7200")
    device.run(f"apt-get remove -qy tutti-node && test -e {RULES}")
    firmware.wait_for_answer(url, TIMEOUT)
    assert not device.dns_servers()
    device.run(f"apt-get purge -qy tutti-node && test ! -e {RULES}")
    assert device.run("podman ps -a --format '{{.Names}}'") == "other"
    device.assert_has_no_overlay_network()
    device.shell("other", "sleep 600 & kill $!")
    device.assert_confined("other")
