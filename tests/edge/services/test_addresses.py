"""Virtual IP addresses of services."""

import ipaddress

from hypothesis import given
from hypothesis import strategies as st

from edge.services import addresses

NAMES = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,9}[a-z0-9])?", fullmatch=True)


def test_an_address_never_changes():
    """Devices of different releases have to agree on it."""
    assert addresses.service_address("shop", "db") == "241.126.82.38"


@given(deployment=NAMES, workload=NAMES)
def test_an_address_is_never_the_network_or_broadcast_address(deployment, workload):
    network = ipaddress.ip_network("241.0.0.0/8")
    address = ipaddress.ip_address(addresses.service_address(deployment, workload))
    assert address in network
    assert address not in {network.network_address, network.broadcast_address}
