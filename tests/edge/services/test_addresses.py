"""The address of a service: computed, always the same, always usable."""

import ipaddress

from hypothesis import given
from hypothesis import strategies as st

from edge.services import addresses

NAMES = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,9}[a-z0-9])?", fullmatch=True)


def test_an_address_never_changes():
    """Devices of different releases have to agree on it."""
    assert addresses.service_address("shop", "db") == "241.126.82.38"


@given(deployment=NAMES, workload=NAMES)
def test_every_address_is_that_of_a_host(deployment, workload):
    """The first and the last one of a network are not."""
    network = ipaddress.ip_network("241.0.0.0/8")
    found = ipaddress.ip_address(addresses.service_address(deployment, workload))
    assert found in network
    assert found not in {network.network_address, network.broadcast_address}
