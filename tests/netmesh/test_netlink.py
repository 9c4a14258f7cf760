"""Reads this machine's network state; other set-ups are in tests/integration."""

from netmesh import netlink


def test_finds_the_loopback_interface():
    machine = netlink.read_network_state()
    (loopback,) = (each for each in machine.addresses if each.address == "127.0.0.1")
    (interface,) = (each for each in machine.interfaces if each.index == loopback.interface)
    assert interface.is_up
    assert not interface.is_point_to_point
    assert loopback.interface not in machine.gateways
