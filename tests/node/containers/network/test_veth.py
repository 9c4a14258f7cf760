"""Address allocation for containers."""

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
    allocator, existing = AddressAllocator(), {}
    for number, stays in steps:
        name = f"c{number}"
        if stays and name not in existing:
            existing[name] = allocator.allocate(a_replica(), name, "web")
        elif not stays:
            existing.pop(name, None)
            allocator.sync_with_containers(existing.values())
        addresses = {each.address for each in existing.values()}
        assert len(addresses) == len(existing)


def test_freed_address_is_not_reused_immediately():
    """A client of the old container must not reach the new one."""
    allocator = AddressAllocator()
    old = allocator.allocate(a_replica(), "old", "web")
    allocator.sync_with_containers([old])
    assert allocator.sync_with_containers([]) == {"old"}
    assert allocator.allocate(a_replica(), "new", "web").address != old.address


def test_fails_when_all_addresses_are_in_use():
    allocator = AddressAllocator()
    count = veth.LAST_HOST_OCTET - veth.FIRST_HOST_OCTET + 1
    for number in range(count):
        allocator.allocate(a_replica(), f"c{number}", "web")
    with pytest.raises(ConfigError, match=f"web/web.1 an address: all {count} "):
        allocator.allocate(a_replica(), "one more", "web")


@given(PORTS)
def test_ports_label_round_trips(ports):
    assert veth.decode_ports_label(veth.encode_ports_label(ports)) == ports


def test_replacement_with_the_same_name_keeps_its_address():
    """A secret rotation removes a container and creates one of the same name."""
    allocator = AddressAllocator()
    allocator.sync_with_containers([allocator.allocate(a_replica(), "web", "web")])
    new = allocator.allocate(a_replica(), "web", "web")
    assert allocator.sync_with_containers([]) == frozenset()
    assert allocator.taken == {"web": new}
    allocator.sync_with_containers([new])
    assert allocator.sync_with_containers([]) == {"web"}
