"""Translation of resource limits, devices and privileges."""

import pytest

from edge.errors import ManifestError
from tests.support.compose_files import conversion_notices, service

DEFAULTS = ["CHOWN", "DAC_OVERRIDE", "FOWNER", "SETGID", "SETUID"]


@pytest.mark.parametrize(
    "lines",
    [
        "deploy: {resources: {limits: {cpus: '0.5', memory: 256M, pids: 99}}}",
        "cpus: 0.5\nmem_limit: 256m\npids_limit: 99",
    ],
)
def test_accepts_deploy_limits_and_legacy_keys(lines):
    assert service(lines)["resources"] == {"memory": "256MiB", "cpus": 0.5, "pids": 99}


def test_cap_add_and_cap_drop_adjust_the_default_capabilities():
    result = service("cap_add: [NET_ADMIN, CAP_CHOWN]\ncap_drop: [FOWNER]")
    assert result["security"]["capabilities"] == [
        "CHOWN",
        "DAC_OVERRIDE",
        "NET_ADMIN",
        "SETGID",
        "SETUID",
    ]
    assert "security" not in service("cap_drop: [ALL]")


@pytest.mark.parametrize("lines", ["privileged: true", "cap_add: [ALL]"])
def test_full_privileges_are_dropped_with_a_notice(lines):
    assert service(lines)["security"] == {"capabilities": DEFAULTS}
    assert "x-edge" in conversion_notices(lines)


def test_translates_devices_groups_and_ulimits():
    result = service(
        "devices: ['/dev/a:/dev/a:rwm', '/dev/b:/dev/c:r', '/dev/d']\n"
        "group_add: [video, '44']\nread_only: true\n"
        "security_opt: [seccomp:unconfined]\n"
        "ulimits: {nofile: 1024, memlock: {soft: -1, hard: -1}}"
    )
    assert result["devices"] == ["/dev/a", "/dev/b:/dev/c:r", "/dev/d"]
    assert result["groups"] == ["video", 44]
    assert result["security"]["read_only"] is True
    assert result["security"]["seccomp"] == "unconfined"
    assert result["ulimits"] == {"nofile": 1024, "memlock": {"soft": -1, "hard": -1}}


def test_rejects_a_cdi_device_name():
    with pytest.raises(ManifestError, match='write a device such as "/dev/ttyUSB0"'):
        service("devices: ['nvidia.com/gpu=all']")


def test_translates_the_replica_count():
    assert service("deploy: {replicas: 3}")["replicas"] == 3
    assert service("scale: 2")["replicas"] == 2
    assert "the service runs once" in conversion_notices("deploy: {mode: global}")


def test_sysctls_are_ignored_on_the_host_network():
    lines = "sysctls: [net.ipv4.ip_forward=1]"
    assert service(lines)["sysctls"] == {"net.ipv4.ip_forward": "1"}
    lines += "\nnetwork_mode: host"
    assert "sysctls" not in service(lines)
    assert "set them on the device" in conversion_notices(lines)
