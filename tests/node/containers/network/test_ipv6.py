"""When a device uses the IPv6 Podman network."""

import socket
from pathlib import Path

import pytest

from netmesh.addresses import Interface, InterfaceAddress, NetworkState
from node.containers.network import ipv6

((LOOPBACK, NAME), *_) = socket.if_nameindex()


def network_state(*own: str) -> NetworkState:
    return NetworkState(
        interfaces=(Interface(index=LOOPBACK),),
        addresses=tuple(InterfaceAddress(address=each, interface=LOOPBACK) for each in own),
    )


@pytest.mark.parametrize(
    ("own", "is_needed"),
    [
        (("192.168.1.5",), False),
        (("192.168.1.5", "2001:db8::5"), False),
        (("2001:db8::5",), True),
        (("169.254.7.7", "fd00::5"), True),
        ((), False),
    ],
)
def test_device_is_ipv6_only_without_a_routable_ipv4_address(own, is_needed):
    assert ipv6.is_ipv6_only(network_state(*own)) == is_needed


@pytest.mark.parametrize(
    ("accept_ra", "forwarding", "drops"),
    [("1", "0", True), ("1", "1", False), ("2", "0", False), ("0", "0", False)],
)
def test_detects_that_forwarding_would_drop_autoconfigured_addresses(
    tmp_path: Path, accept_ra, forwarding, drops
):
    """With forwarding on, the kernel ignores router advertisements unless accept_ra is 2."""
    for folder, name, value in ((NAME, "accept_ra", accept_ra), ("all", "forwarding", forwarding)):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / name).write_text(f"{value}\n")
    assert ipv6.forwarding_breaks_slaac(network_state("fd00::5"), tmp_path) == drops


def test_missing_ipv6_sysctls_are_tolerated(tmp_path):
    assert not ipv6.forwarding_breaks_slaac(network_state("fd00::5"), tmp_path)
