"""Addresses of containers: each has one, and none comes back at once."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import ConfigError
from edge.model import Port
from node.containers.network import veth
from node.containers.network.veth import AddressAllocator
from tests.support.replicas import a_replica

PORTS = st.lists(
    st.builds(
        Port,
        host=st.integers(1, 65535),
        container=st.integers(1, 65535),
        protocol=st.sampled_from(["tcp", "udp"]),
        address=st.sampled_from(["", "127.0.0.1", "::", "2001:db8::5"]),
    )
).map(tuple)


@given(st.lists(st.tuples(st.integers(0, 9), st.booleans()), max_size=60))
def test_no_two_containers_share_an_address(steps):
    """Whatever comes and goes, and whoever was made and not seen yet."""
    places, there = AddressAllocator(), {}
    for number, stays in steps:
        name = f"c{number}"
        if stays and name not in there:
            there[name] = places.allocate(a_replica(), name, "web")
        elif not stays:
            there.pop(name, None)
            places.sync(there.values())
        addresses = {each.address for each in there.values()}
        assert len(addresses) == len(there)


def test_an_address_rests_before_it_is_given_again():
    """Who still talks to the old container does not reach the new one."""
    places = AddressAllocator()
    old = places.allocate(a_replica(), "old", "web")
    places.sync([old])
    assert places.sync([]) == {"old"}
    assert places.allocate(a_replica(), "new", "web").address != old.address


def test_a_full_device_says_so():
    """And takes none that is in use."""
    places = AddressAllocator()
    count = veth.LAST_HOST - veth.FIRST_HOST + 1
    for number in range(count):
        places.allocate(a_replica(), f"c{number}", "web")
    with pytest.raises(ConfigError, match=f"web/web.1 an address: all {count} "):
        places.allocate(a_replica(), "one more", "web")


@given(PORTS)
def test_a_label_tells_the_ports(ports):
    """Podman has no other place for them on a network that it does not know."""
    assert veth.decode_ports(veth.encode_ports(ports)) == ports


def test_a_replacement_of_the_same_name_keeps_its_address_and_files():
    """A secret rotation removes a container and creates one of the same name."""
    places = AddressAllocator()
    places.sync([places.allocate(a_replica(), "web", "web")])
    new = places.allocate(a_replica(), "web", "web")
    assert places.sync([]) == frozenset()
    assert places.taken == {"web": new}
    places.sync([new])
    assert places.sync([]) == {"web"}
