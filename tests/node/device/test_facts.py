"""The device's facts, and the checks of its Podman installation."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from edge.errors import RuntimeFailure
from edge.model import Port
from edge.placement import ports
from node.device import facts, hardware
from tests.support import builders as a

TCP = """  sl  local_address rem_address   st tx_queue rx_queue tr
   0: 00000000:1F90 00000000:0000 0A 00000000:00000000 00:00000000
   1: 0100007F:0050 00000000:0000 0A 00000000:00000000 00:00000000
   2: 0B005A0A:0016 0100005A:C350 01 00000000:00000000 00:00000000
"""
UDP = """  sl  local_address rem_address   st tx_queue rx_queue tr
   0: 00000000:14E9 00000000:0000 07 00000000:00000000 00:00000000
   1: 00000000:C000 00000000:0000 07 00000000:00000000 00:00000000
"""


@pytest.mark.parametrize(
    ("machine", "expected"), [("x86_64", "amd64"), ("aarch64", "arm64"), ("mips", "mips")]
)
def test_architecture_uses_oci_names(machine, expected):
    assert facts.architecture(machine) == expected


@pytest.mark.parametrize(
    ("machine", "runs"), [("aarch64", "arm/v7"), ("armv7l", "arm/v7"), ("armv6l", "arm/v6")]
)
def test_32_bit_userland_runs_32_bit_images(machine, runs):
    """Also on a 64-bit kernel, as Raspberry Pi OS has it."""
    assert facts.architecture(machine, maxsize=2**31 - 1) == runs


def test_only_listening_tcp_sockets_count_as_used_ports():
    result = facts.parse_proc_net_sockets(TCP, facts.TCP_LISTEN_STATE)
    assert result == {(8080, ""), (80, "127.0.0.1")}


def test_udp_client_sockets_are_not_used_ports():
    assert facts.parse_proc_net_sockets(UDP, facts.UDP_BOUND_STATE) == {(5353, "")}


def test_meminfo_is_converted_to_bytes():
    text = "MemTotal:  2 kB\nMemAvailable: 1 kB\nHugePages_Total:   0\n"
    assert facts.parse_meminfo(text)["MemTotal"] == 2048


def test_collects_memory_cpus_and_disk(tmp_path):
    result = facts.collect_facts(tmp_path)
    assert min(result.memory, result.cpus, result.disk) > 0
    assert result.architecture == facts.architecture()


def test_own_ports_are_not_reported_as_used(tmp_path):
    taken = facts.collect_facts(tmp_path).ports
    again = facts.collect_facts(tmp_path, own_ports=taken).ports
    assert set(again).isdisjoint(taken)


def test_devices_come_from_sysfs(tmp_path):
    assert facts.collect_facts(tmp_path).devices == hardware.peripheral_device_paths(Path("/"))


def test_missing_image_folder_is_a_temporary_failure():
    """It may be mounted later."""
    with pytest.raises(RuntimeFailure, match="/no/such"):
        facts.free_space(Path("/no/such"))


def test_used_ports_include_their_protocol(tmp_path):
    (tmp_path / "tcp").write_text(TCP)
    (tmp_path / "udp").write_text(UDP)
    assert facts.ports_in_use(tmp_path, ()) == (
        Port(host=80, container=80, address="127.0.0.1"),
        Port(host=5353, container=5353, protocol="udp"),
        Port(host=8080, container=8080, protocol="tcp"),
    )


def test_loopback_listener_conflicts_with_a_wildcard_port(tmp_path):
    (tmp_path / "tcp").write_text(TCP)
    (busy, _) = facts.ports_in_use(tmp_path, ())
    assert ports.ports_conflict(Port(host=80, container=8000), busy)
    assert not ports.ports_conflict(Port(host=80, container=80, address="10.0.0.1"), busy)


@pytest.mark.parametrize(("disk", "reported"), [(95, 100), (105, 100), (80, 80)])
def test_free_disk_is_reported_after_a_ten_percent_change(disk, reported):
    before, now = (replace(a.facts(), disk=size) for size in (100, disk))
    assert facts.ignore_small_free_disk_change(before, now).disk == reported


def test_debounce_keeps_port_changes():
    taken = (Port(host=80, container=80, protocol="tcp"),)
    now = replace(a.facts(), ports=taken)
    assert facts.ignore_small_free_disk_change(a.facts(), now).ports == taken


def info(arch="amd64", version="4.3.1", backend="netavark"):
    """Return the relevant part of Podman's /info response."""
    return {
        "host": {"arch": arch, "networkBackend": backend},
        "version": {"Version": version},
        "store": {},
    }


@pytest.mark.parametrize(
    ("podman_info", "programs"),
    [
        (info(), {"iptables"}),
        (info(version="5.4.2"), {"nft"}),
        (info(backend="cni"), set()),
        ({}, set()),
    ],
)
def test_working_podman_has_no_problem(podman_info, programs):
    """Podman 5 and later need no iptables."""
    assert facts.find_podman_problem(podman_info, "amd64", programs.__contains__) == ""


def test_missing_iptables_names_the_package():
    """Debian 12's Podman only suggests it."""
    result = facts.find_podman_problem(info(), "amd64", {"nft"}.__contains__)
    assert result.endswith("install iptables")


def test_podman_for_another_architecture_is_a_problem():
    result = facts.find_podman_problem(info(arch="arm"), "arm64", {"iptables"}.__contains__)
    assert "Podman is built for arm, but edge-node for arm64" in result
    assert not facts.find_podman_problem(info(arch="arm"), "arm/v7", {"iptables"}.__contains__)


def test_detects_rootless_podman():
    assert not facts.is_rootless(info())
    assert facts.is_rootless({"host": {"security": {"rootless": True}}})


def test_podman_older_than_its_api_version_is_a_problem():
    assert "3.4.4" in facts.find_podman_problem({"version": {"Version": "3.4.4"}}, "arm64", bool)
    assert not facts.find_podman_problem({"version": {"Version": "4.0.0"}}, "arm64", bool)


def test_system_info_has_the_distribution_and_a_pending_reboot(tmp_path) -> None:
    unknown = facts.read_system_info(tmp_path, "")
    assert (unknown.os, unknown.needs_reboot) == ("", False)
    for folder in ("etc", "run"):
        (tmp_path / folder).mkdir()
    (tmp_path / "etc/os-release").write_text('# a note\nID=debian\nPRETTY_NAME="Debian 13 (x=y)"\n')
    (tmp_path / "run/reboot-required").touch()
    system = facts.read_system_info(tmp_path, "5.4.2")
    assert (system.os, system.podman, system.needs_reboot) == ("Debian 13 (x=y)", "5.4.2", True)
