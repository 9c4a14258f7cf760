"""What a device says of itself, from the texts the kernel writes."""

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
def test_architectures_are_spelled_as_images_spell_them(machine, expected):
    """An unknown one is told as it is."""
    assert facts.architecture(machine) == expected


@pytest.mark.parametrize(
    ("machine", "runs"), [("aarch64", "arm/v7"), ("armv7l", "arm/v7"), ("armv6l", "arm/v6")]
)
def test_a_32_bit_system_runs_32_bit_images(machine, runs):
    """Also on a 64-bit kernel, as Raspberry Pi OS has it."""
    assert facts.architecture(machine, maxsize=2**31 - 1) == runs


def test_listening_sockets_are_taken_ports():
    """Connections are not; what only this machine can reach has its address."""
    found = facts.parse_sockets(TCP, facts.LISTEN)
    assert found == {(8080, ""), (80, "127.0.0.1")}


def test_udp_sockets_of_clients_are_not_taken_ports():
    """A resolver's question is not a server."""
    assert facts.parse_sockets(UDP, facts.UDP_BOUND) == {(5353, "")}


def test_meminfo_is_read_in_bytes():
    """It is written in KiB."""
    text = "MemTotal:  2 kB\nMemAvailable: 1 kB\nHugePages_Total:   0\n"
    assert facts.parse_meminfo(text)["MemTotal"] == 2048


def test_this_device_has_facts(tmp_path):
    """Whatever it is, it has memory, a processor and a disk."""
    found = facts.collect_facts(tmp_path)
    assert min(found.memory, found.cpus, found.disk) > 0
    assert found.architecture == facts.architecture()


def test_our_own_ports_are_not_told_as_taken(tmp_path):
    """They are ours to move."""
    taken = facts.collect_facts(tmp_path).ports
    again = facts.collect_facts(tmp_path, own_ports=taken).ports
    assert set(again).isdisjoint(taken)


def test_devices_are_the_kernel_s(tmp_path):
    """Which of them count: `tests/node/device/test_hardware.py`."""
    assert facts.collect_facts(tmp_path).devices == hardware.devices(Path("/"))


def test_a_store_that_is_not_there_is_a_temporary_failure():
    """It may be mounted later."""
    with pytest.raises(RuntimeFailure, match="/no/such"):
        facts.free_space(Path("/no/such"))


def test_a_port_is_told_with_its_protocol(tmp_path):
    """Both may be taken by different programs."""
    (tmp_path / "tcp").write_text(TCP)
    (tmp_path / "udp").write_text(UDP)
    assert facts.ports_in_use(tmp_path, ()) == (
        Port(host=80, container=80, address="127.0.0.1"),
        Port(host=5353, container=5353, protocol="udp"),
        Port(host=8080, container=8080, protocol="tcp"),
    )


def test_a_program_on_the_loopback_keeps_a_container_from_its_port(tmp_path):
    """Podman asks for a port at all addresses; at another one it is free."""
    (tmp_path / "tcp").write_text(TCP)
    (busy, _) = facts.ports_in_use(tmp_path, ())
    assert ports.conflicts(Port(host=80, container=8000), busy)
    assert not ports.conflicts(Port(host=80, container=80, address="10.0.0.1"), busy)


@pytest.mark.parametrize(("disk", "told"), [(95, 100), (105, 100), (80, 80)])
def test_free_disk_is_told_when_it_changed_by_a_tenth(disk, told):
    """A log that grows is no news."""
    before, now = (replace(a.facts(), disk=size) for size in (100, disk))
    assert facts.debounce_disk(before, now).disk == told


def test_a_port_that_was_taken_is_told():
    """It decides what may be placed here."""
    taken = (Port(host=80, container=80, protocol="tcp"),)
    now = replace(a.facts(), ports=taken)
    assert facts.debounce_disk(a.facts(), now).ports == taken


def info(arch="amd64", version="4.3.1", backend="netavark"):
    """Return what matters of Podman's answer."""
    return {
        "host": {"arch": arch, "networkBackend": backend},
        "version": {"Version": version},
        "store": {},
    }


@pytest.mark.parametrize(
    ("said", "programs"),
    [
        (info(), {"iptables"}),
        (info(version="5.4.2"), {"nft"}),
        (info(backend="cni"), set()),
        ({}, set()),
    ],
)
def test_a_podman_that_works_is_no_trouble(said, programs):
    """From version 5 on its network program needs no iptables."""
    assert facts.find_podman_problem(said, "amd64", programs.__contains__) == ""


def test_a_missing_program_is_named_with_its_package():
    """Debian 12's Podman only suggests it."""
    found = facts.find_podman_problem(info(), "amd64", {"nft"}.__contains__)
    assert found.endswith("install the package iptables")


def test_a_podman_for_another_system_is_named():
    """It would fetch images that were not signed for this device."""
    found = facts.find_podman_problem(info(arch="arm"), "arm64", {"iptables"}.__contains__)
    assert "Podman is built for arm, edge-node for arm64" in found
    assert not facts.find_podman_problem(info(arch="arm"), "arm/v7", {"iptables"}.__contains__)


def test_a_podman_without_roots_rights_is_named():
    """Containers run, and find their secrets to be somebody else's."""
    assert facts.rootless_warning(info()) == ""
    said = facts.rootless_warning({"host": {"security": {"rootless": True}}})
    assert "cannot read secrets; set `podman` to root's socket" in said
