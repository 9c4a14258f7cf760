"""Ranking of a machine's addresses, for realistic network set-ups."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import addresses
from netmesh.addresses import Interface, InterfaceAddress, NetworkState

LOOPBACK, CARD, DOCKER = 1, 2, 3


def machine(*interfaces: Interface, gateways: tuple[int, ...] = (), **owned: int) -> NetworkState:
    """A machine whose addresses are spelled as keywords: ``a192_168_1_5=2``."""
    result = [
        InterfaceAddress(address=name[1:].replace("_", "."), interface=index)
        for name, index in owned.items()
    ]
    return NetworkState(
        interfaces=(Interface(index=LOOPBACK), *interfaces),
        addresses=(InterfaceAddress(address="127.0.0.1", interface=LOOPBACK), *result),
        gateways=frozenset(gateways),
    )


@pytest.mark.parametrize("count", [1, 4, 8])
def test_container_bridges_rank_below_the_network_card(count):
    """Docker Compose creates one bridge per project, named ``br-…``."""
    bridges = [Interface(index=DOCKER + n, kind="bridge") for n in range(count)]
    ports = [Interface(index=90 + n, kind="veth", master=DOCKER) for n in range(3)]
    inside = {f"a172_{17 + n}_0_1": DOCKER + n for n in range(count)}
    card = Interface(index=CARD)
    result = machine(*bridges, *ports, card, gateways=(CARD,), **inside, a192_168_1_5=CARD)
    assert addresses.external_addresses(result) == ("192.168.1.5",)
    assert addresses.addresses_by_preference(result)[0] == "192.168.1.5"
    assert len(addresses.addresses_by_preference(result)) == count + 1


def test_a_bridge_with_a_physical_port_is_a_lan():
    """For example a board that is its site's access point."""
    uplink, wifi = Interface(index=4), Interface(index=5, master=CARD)
    lan = Interface(index=CARD, kind="bridge")
    result = machine(lan, uplink, wifi, gateways=(4,), a10_0_0_1=CARD, a192_0_2_9=4)
    assert addresses.external_addresses(result) == ("192.0.2.9", "10.0.0.1")


def test_guest_addresses_are_used_if_there_are_no_others():
    result = machine(Interface(index=DOCKER, kind="bridge"), a10_0_0_1=DOCKER)
    assert addresses.external_addresses(result) == ("10.0.0.1",)


def test_a_vpn_ranks_below_the_lan_even_with_the_default_route():
    vpn = Interface(index=4, kind="wireguard")
    card = Interface(index=CARD)
    result = machine(vpn, card, gateways=(4,), a10_8_0_2=4, a192_168_1_5=CARD)
    assert addresses.external_addresses(result) == ("192.168.1.5", "10.8.0.2")


def test_a_point_to_point_link_is_used_if_it_is_the_only_one():
    modem = Interface(index=4, is_point_to_point=True)
    result = machine(modem, gateways=(4,), a10_64_0_2=4)
    assert addresses.external_addresses(result) == ("10.64.0.2",)


def test_an_interface_with_a_carrier_ranks_first():
    idle, used = Interface(index=CARD, has_carrier=False), Interface(index=4)
    result = machine(idle, used, a10_0_0_1=CARD, a10_0_0_2=4)
    assert addresses.external_addresses(result) == ("10.0.0.2", "10.0.0.1")


def test_an_interface_that_is_down_has_no_address():
    result = machine(Interface(index=CARD, is_up=False), a10_0_0_1=CARD)
    assert addresses.external_addresses(result) == ()


def test_ipv4_ranks_first_and_temporary_ipv6_last():
    """The first release's devices support only IPv4, and privacy addresses expire."""
    own = [
        InterfaceAddress(address="2001:db8::5", interface=CARD),
        InterfaceAddress(address="2001:db8::aaaa", interface=CARD, is_secondary=True),
        InterfaceAddress(address="fe80::5", interface=CARD),
        InterfaceAddress(address="198.51.100.4", interface=CARD),
    ]
    cloud = NetworkState(interfaces=(Interface(index=CARD),), addresses=tuple(own))
    expected = ("198.51.100.4", "2001:db8::5", "2001:db8::aaaa")
    assert addresses.external_addresses(cloud) == expected


def test_prefers_ipv4_on_the_same_interface():
    own = [
        InterfaceAddress(address="2001:db8::aaaa", interface=CARD, is_secondary=True),
        InterfaceAddress(address="10.0.0.7", interface=CARD),
        InterfaceAddress(address="10.8.0.2", interface=4),
    ]
    interfaces = (Interface(index=CARD), Interface(index=4))
    both = NetworkState(interfaces=interfaces, addresses=tuple(own))
    assert addresses.best_address_on_interface(both, "2001:db8::aaaa") == "10.0.0.7"
    alone = NetworkState(interfaces=interfaces, addresses=tuple(own[:1]))
    assert addresses.best_address_on_interface(alone, "2001:db8::aaaa") == "2001:db8::aaaa"
    assert addresses.best_address_on_interface(NetworkState(), "2001:db8::1") == "2001:db8::1"


def test_replaces_loopback_with_the_best_address():
    """On the broker's machine, Debian's /etc/hosts maps the host name to loopback."""
    result = machine(Interface(index=CARD), a10_0_0_7=CARD)
    assert addresses.best_address_on_interface(result, "127.0.0.1") == "10.0.0.7"
    assert addresses.best_address_on_interface(result, "127.0.1.1") == "10.0.0.7"
    assert addresses.best_address_on_interface(machine(), "127.0.0.1") == "127.0.0.1"


KINDS = st.sampled_from(["", "bridge", "veth", "tun", "wireguard", "dummy"])
INTERFACES = st.builds(
    Interface,
    index=st.integers(1, 6),
    kind=KINDS,
    master=st.integers(0, 6),
    is_up=st.booleans(),
    has_carrier=st.booleans(),
    is_point_to_point=st.booleans(),
)
OWNED = st.builds(
    InterfaceAddress,
    address=st.ip_addresses().map(str),
    interface=st.integers(1, 7),
    is_secondary=st.booleans(),
)
MACHINES = st.builds(
    NetworkState,
    interfaces=st.lists(INTERFACES, unique_by=lambda each: each.index).map(tuple),
    addresses=st.lists(OWNED).map(tuple),
    gateways=st.frozensets(st.integers(1, 7)),
)


@given(MACHINES)
def test_returns_only_own_usable_addresses_without_duplicates(any_machine):
    result = addresses.addresses_by_preference(any_machine)
    assert len(set(result)) == len(result)
    assert set(result) <= {each.address for each in any_machine.addresses}
    assert all(map(addresses.is_usable_by_peers, result))
    assert set(addresses.external_addresses(any_machine)) <= set(result)


@pytest.mark.parametrize(
    ("local", "remote", "is_lan"),
    [
        ("192.168.1.5", "192.168.1.6", True),
        ("192.168.1.5", "192.168.2.6", False),
        ("192.168.1.5", "192.168.1.5", False),
        ("192.168.1.5", "10.88.0.2", False),
        ("10.88.0.1", "10.88.0.2", False),
        ("10.8.0.1", "10.8.0.2", False),
        ("10.8.0.1", "192.168.1.6", False),
    ],
)
def test_containers_routers_and_vpns_are_not_on_the_lan(local, remote, is_lan):
    kinds = {"192.168.1.5": "", "10.88.0.1": "bridge", "10.8.0.1": "tun"}
    network = NetworkState(
        interfaces=tuple(
            Interface(index=index, kind=kind, mac=b"abcdef")
            for index, kind in enumerate(kinds.values(), CARD)
        ),
        addresses=tuple(
            InterfaceAddress(address=address, interface=index, prefix=24)
            for index, address in enumerate(kinds, CARD)
        ),
        gateways=frozenset({CARD}),
    )
    assert addresses.is_on_same_lan(network, local, remote) == is_lan
