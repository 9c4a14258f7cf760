"""Limits, hardware and powers."""

import pytest

from edge.errors import ManifestError
from tests.support.composed import remarks, service

USUAL = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "SETGID", "SETUID"]


@pytest.mark.parametrize(
    "lines",
    [
        "deploy: {resources: {limits: {cpus: '0.5', memory: 256M, pids: 99}}}",
        "cpus: 0.5\nmem_limit: 256m\npids_limit: 99",
    ],
)
def test_limits_may_be_said_in_two_ways(lines):
    """Older files have them beside the image."""
    assert service(lines)["resources"] == {"memory": "256MiB", "cpus": 0.5, "pids": 99}


def test_most_images_need_a_few_capabilities():
    """Docker gives more; what is added is added, what is dropped is gone."""
    found = service("cap_add: [NET_ADMIN, CAP_CHOWN]\ncap_drop: [FOWNER]")
    assert found["security"]["capabilities"] == [
        "CHOWN",
        "DAC_OVERRIDE",
        "NET_ADMIN",
        "SETGID",
        "SETUID",
    ]
    assert "security" not in service("cap_drop: [ALL]")


@pytest.mark.parametrize("lines", ["privileged: true", "cap_add: [ALL]"])
def test_all_powers_are_given_to_nobody(lines):
    """It is tried without, and said."""
    assert service(lines)["security"] == {"capabilities": USUAL}
    assert "x-edge" in remarks(lines)


def test_hardware_and_groups():
    """With another name inside, and without the right to make device files."""
    found = service(
        "devices: ['/dev/a:/dev/a:rwm', '/dev/b:/dev/c:r', '/dev/d']\n"
        "group_add: [video, '44']\nread_only: true\n"
        "security_opt: [seccomp:unconfined]\n"
        "ulimits: {nofile: 1024, memlock: {soft: -1, hard: -1}}"
    )
    assert found["devices"] == ["/dev/a", "/dev/b:/dev/c:r", "/dev/d"]
    assert found["groups"] == ["video", 44]
    assert found["security"]["read_only"] is True
    assert found["security"]["seccomp"] == "unconfined"
    assert found["ulimits"] == {"nofile": 1024, "memlock": {"soft": -1, "hard": -1}}


def test_a_graphics_card_by_its_maker_s_name_is_refused():
    """A device knows its files."""
    with pytest.raises(ManifestError, match='write a device such as "/dev/ttyUSB0"'):
        service("devices: ['nvidia.com/gpu=all']")


def test_copies():
    """One, unless the file says more."""
    assert service("deploy: {replicas: 3}")["replicas"] == 3
    assert service("scale: 2")["replicas"] == 2
    assert "it runs once" in remarks("deploy: {mode: global}")


def test_settings_of_the_kernel():
    """Those of the device are nobody's, where a container has its network."""
    lines = "sysctls: [net.ipv4.ip_forward=1]"
    assert service(lines)["sysctls"] == {"net.ipv4.ip_forward": "1"}
    lines += "\nnetwork_mode: host"
    assert "sysctls" not in service(lines)
    assert "set them on the device" in remarks(lines)
