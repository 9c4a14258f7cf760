"""Which devices count as routers, and which interfaces as physical."""

import re

import pytest

from netmesh.addresses import Interface, InterfaceAddress, NetworkState
from node.network import forwarding, forwarding_rules
from node.network.forwarding_rules import Forwarding

LINKS = {
    "lo": ("", 0),
    "wlan0": ("", 0),
    "bond0": ("bond", 4),
    "br0": ("bridge", 0),
    "eth0.7": ("vlan", 0),
    "docker0": ("bridge", 0),
    "veth1a2b": ("veth", 6),
    "wg0": ("wireguard", 0),
    "tailscale0": ("tun", 0),
    "eth1": ("veth", 0),
}
"""Name → kind, and the position of its bridge in this table."""
NAMES = dict(enumerate(LINKS, 1))
STATE = NetworkState(
    interfaces=tuple(
        Interface(index=i, kind=LINKS[e][0], master=LINKS[e][1]) for i, e in NAMES.items()
    ),
    addresses=(
        InterfaceAddress(address="127.0.0.1", interface=1),
        InterfaceAddress(address="fe80::1", interface=2),
        InterfaceAddress(address="192.168.1.2", interface=4),
        InterfaceAddress(address="172.17.0.1", interface=6),
    ),
)


@pytest.mark.parametrize(
    ("files", "families"),
    [
        (["#net.ipv4.ip_forward=1", "; net.ipv6.conf.all.forwarding=1"], set()),
        (["net.ipv4.ip_forward = 1"], {"ipv4"}),
        (["-net/ipv6/conf/all/forwarding=1"], {"ipv6"}),
        (["net.ipv4.ip_forward=1", "net.ipv4.conf.all.forwarding=0"], set()),
    ],
)
def test_the_last_sysctl_setting_decides_for_each_ip_version(files, families):
    assert forwarding_rules.configured_families(files) == families


@pytest.mark.parametrize(
    ("choice", "configured", "routed"),
    [
        (Forwarding(), [], set()),
        (Forwarding(), ["ipv4"], {"ipv4"}),
        (Forwarding(inherited=("ipv6",)), ["ipv4"], {"ipv4", "ipv6"}),
        (Forwarding("allow"), [], {"ipv4", "ipv6"}),
        (Forwarding("block"), ["ipv4"], set()),
    ],
)
def test_the_operators_choice_overrides_the_sysctl_files(choice, configured, routed):
    assert forwarding_rules.routed_families(choice, configured) == routed


def test_bridges_of_containers_and_vpns_are_not_physical():
    physical = {NAMES[each] for each in forwarding_rules.physical_interfaces(STATE, NAMES)}
    assert physical == {"wlan0", "bond0", "br0", "eth0.7", "eth1"}


def test_an_unused_interface_is_no_second_network():
    assert forwarding_rules.connected_networks(STATE, NAMES) == ["br0"]


def test_the_rules_file_has_the_same_kinds_and_names():
    lines = re.findall(r"^define .*", forwarding.RULES_FILE.read_text(), re.MULTILINE)
    kinds, names = (set(re.findall(r'"(\w+)', each)) for each in lines)
    assert kinds == forwarding_rules.PHYSICAL_KINDS - {""}
    assert names == set(forwarding_rules.PHYSICAL_NAMES)
