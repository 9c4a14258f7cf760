"""Which devices have a network of their own for containers, and which must not."""

import socket
from pathlib import Path

import pytest

from netmesh.addresses import Interface, InterfaceAddress, NetworkState
from node.containers.network import ipv6

((LOOPBACK, NAME), *_) = socket.if_nameindex()


def machine(*own: str) -> NetworkState:
    """One with these addresses, on an interface that is here."""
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
def test_only_without_ipv4(own, is_needed):
    """Which a machine may have given to itself, for want of a server."""
    assert ipv6.is_ipv6_only(machine(*own)) == is_needed


@pytest.mark.parametrize(
    ("accept_ra", "forwarding", "would_forget"),
    [("1", "0", True), ("1", "1", False), ("2", "0", False), ("0", "0", False)],
)
def test_no_container_costs_the_device_its_own_address(
    tmp_path: Path, accept_ra, forwarding, would_forget
):
    """A kernel that forwards no longer listens to the router, unless told to."""
    for folder, name, value in ((NAME, "accept_ra", accept_ra), ("all", "forwarding", forwarding)):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / name).write_text(f"{value}\n")
    assert ipv6.forwarding_drops_addresses(machine("fd00::5"), tmp_path) == would_forget


def test_a_machine_without_ipv6_has_no_such_settings(tmp_path):
    """It is asked all the same, at its first container."""
    assert not ipv6.forwarding_drops_addresses(machine("fd00::5"), tmp_path)
