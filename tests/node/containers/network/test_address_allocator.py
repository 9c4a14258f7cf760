"""Containers get their addresses while another thread lists the existing ones."""

import sys
from concurrent.futures import ThreadPoolExecutor

from node.containers.network.veth import AddressAllocator
from tests.support.replicas import a_replica

CONTAINERS = 250


def allocate_while_listing() -> AddressAllocator:
    allocator = AddressAllocator()
    replica = a_replica()
    names = [f"web{number}" for number in range(CONTAINERS)]
    with ThreadPoolExecutor(1) as pool:
        creation = pool.submit(lambda: [allocator.allocate(replica, e, e) for e in names])
        while not creation.done():
            allocator.sync_with_containers(())
        creation.result()
    return allocator


def test_a_listing_drops_no_address_that_is_allocated_meanwhile():
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        allocators = [allocate_while_listing() for _ in range(10)]
    finally:
        sys.setswitchinterval(interval)
    for allocator in allocators:
        assert len({each.address for each in allocator.taken.values()}) == CONTAINERS
