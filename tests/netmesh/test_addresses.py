"""Which address of a machine others are told: the machines are such as people have."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import addresses
from netmesh.addresses import Interface, InterfaceAddress, NetworkState

LOOPBACK, CARD, DOCKER = 1, 2, 3


def machine(*interfaces: Interface, gateways: tuple[int, ...] = (), **owned: int) -> NetworkState:
    """A machine whose addresses are spelled as keywords: ``a192_168_1_5=2``."""
    found = [
        InterfaceAddress(address=name[1:].replace("_", "."), interface=index)
        for name, index in owned.items()
    ]
    return NetworkState(
        interfaces=(Interface(index=LOOPBACK), *interfaces),
        addresses=(InterfaceAddress(address="127.0.0.1", interface=LOOPBACK), *found),
        gateways=frozenset(gateways),
    )


@pytest.mark.parametrize("count", [1, 4, 8])
def test_bridges_of_containers_hide_no_card(count):
    """Docker Compose makes one for each project, and calls it ``br-…``."""
    bridges = [Interface(index=DOCKER + n, kind="bridge") for n in range(count)]
    ports = [Interface(index=90 + n, kind="veth", master=DOCKER) for n in range(3)]
    inside = {f"a172_{17 + n}_0_1": DOCKER + n for n in range(count)}
    card = Interface(index=CARD)
    found = machine(*bridges, *ports, card, gateways=(CARD,), **inside, a192_168_1_5=CARD)
    assert addresses.external_addresses(found) == ("192.168.1.5",)
    assert addresses.ranked_addresses(found)[0] == "192.168.1.5"
    assert len(addresses.ranked_addresses(found)) == count + 1


def test_a_bridge_with_a_card_in_it_is_a_lan():
    """A board that is its site's access point: the way out is another card's."""
    way_out, wifi = Interface(index=4), Interface(index=5, master=CARD)
    lan = Interface(index=CARD, kind="bridge")
    found = machine(lan, way_out, wifi, gateways=(4,), a10_0_0_1=CARD, a192_0_2_9=4)
    assert addresses.external_addresses(found) == ("192.0.2.9", "10.0.0.1")


def test_a_machine_whose_guests_are_all_it_has_tells_them():
    """Nobody else would ask."""
    found = machine(Interface(index=DOCKER, kind="bridge"), a10_0_0_1=DOCKER)
    assert addresses.external_addresses(found) == ("10.0.0.1",)


def test_a_vpn_comes_after_the_lan():
    """Even if everything goes out through it."""
    vpn = Interface(index=4, kind="wireguard")
    card = Interface(index=CARD)
    found = machine(vpn, card, gateways=(4,), a10_8_0_2=4, a192_168_1_5=CARD)
    assert addresses.external_addresses(found) == ("192.168.1.5", "10.8.0.2")


def test_a_modem_alone_is_better_than_nothing():
    """Ppp0 has a peer and no neighbours."""
    modem = Interface(index=4, is_point_to_point=True)
    found = machine(modem, gateways=(4,), a10_64_0_2=4)
    assert addresses.external_addresses(found) == ("10.64.0.2",)


def test_the_card_with_a_cable_comes_first():
    """The other one keeps the address it was given."""
    idle, used = Interface(index=CARD, has_carrier=False), Interface(index=4)
    found = machine(idle, used, a10_0_0_1=CARD, a10_0_0_2=4)
    assert addresses.external_addresses(found) == ("10.0.0.2", "10.0.0.1")


def test_a_card_that_is_off_has_no_address():
    """It comes back when somebody puts it on."""
    found = machine(Interface(index=CARD, is_up=False), a10_0_0_1=CARD)
    assert addresses.external_addresses(found) == ()


def test_both_families_ipv4_first_and_addresses_of_a_day_last():
    """A device of the first release reads no other; privacy addresses go tomorrow."""
    own = [
        InterfaceAddress(address="2001:db8::5", interface=CARD),
        InterfaceAddress(address="2001:db8::aaaa", interface=CARD, is_secondary=True),
        InterfaceAddress(address="fe80::5", interface=CARD),
        InterfaceAddress(address="198.51.100.4", interface=CARD),
    ]
    cloud = NetworkState(interfaces=(Interface(index=CARD),), addresses=tuple(own))
    expected = ("198.51.100.4", "2001:db8::5", "2001:db8::aaaa")
    assert addresses.external_addresses(cloud) == expected


def test_a_neighbour_is_told_the_ipv4_address_beside_another():
    """The broker was reached over IPv6, on the LAN that has both."""
    own = [
        InterfaceAddress(address="2001:db8::aaaa", interface=CARD, is_secondary=True),
        InterfaceAddress(address="10.0.0.7", interface=CARD),
        InterfaceAddress(address="10.8.0.2", interface=4),
    ]
    interfaces = (Interface(index=CARD), Interface(index=4))
    both = NetworkState(interfaces=interfaces, addresses=tuple(own))
    assert addresses.best_on_same_interface(both, "2001:db8::aaaa") == "10.0.0.7"
    alone = NetworkState(interfaces=interfaces, addresses=tuple(own[:1]))
    assert addresses.best_on_same_interface(alone, "2001:db8::aaaa") == "2001:db8::aaaa"
    assert addresses.best_on_same_interface(NetworkState(), "2001:db8::1") == "2001:db8::1"


def test_a_device_on_the_broker_s_machine_tells_no_loopback():
    """Its own name leads there, by Debian's /etc/hosts."""
    found = machine(Interface(index=CARD), a10_0_0_7=CARD)
    assert addresses.best_on_same_interface(found, "127.0.0.1") == "10.0.0.7"
    assert addresses.best_on_same_interface(found, "127.0.1.1") == "10.0.0.7"
    assert addresses.best_on_same_interface(machine(), "127.0.0.1") == "127.0.0.1"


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
def test_whatever_the_machine_only_its_own_usable_addresses(any_machine):
    """Each once, and what leads outward is part of all."""
    found = addresses.ranked_addresses(any_machine)
    assert len(set(found)) == len(found)
    assert set(found) <= {each.address for each in any_machine.addresses}
    assert all(map(addresses.is_usable, found))
    assert set(addresses.external_addresses(any_machine)) <= set(found)
