"""Containers get their addresses while another thread lists the existing ones."""

import sys
from concurrent.futures import ThreadPoolExecutor

from node.containers.network.veth_manager import VethManager
from tests.support.replicas import a_replica

CONTAINERS = 250


def allocate_while_listing(folder) -> VethManager:
    manager = VethManager(folder)
    manager.is_ready = True
    manager.sync_with_containers(())
    replica = a_replica()
    names = [f"web{number}" for number in range(CONTAINERS)]
    with ThreadPoolExecutor(1) as pool:
        creation = pool.submit(lambda: [manager.attach(replica, e) for e in names])
        while not creation.done():
            manager.sync_with_containers(())
        creation.result()
    return manager


def test_a_listing_drops_no_address_that_is_allocated_meanwhile(tmp_path):
    interval = sys.getswitchinterval()
    sys.setswitchinterval(1e-6)
    try:
        managers = [allocate_while_listing(tmp_path / str(n)) for n in range(3)]
    finally:
        sys.setswitchinterval(interval)
    for manager in managers:
        assert len({each.address for each in manager.endpoints}) == CONTAINERS
