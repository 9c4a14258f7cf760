"""Address classes, and where a registry may redirect."""

import pytest

from edge.errors import RequestError
from edge.services import zones
from node.containers.network import veth


@pytest.mark.parametrize(
    ("zone", "addresses"),
    [
        ("loopback", ["127.0.0.1", "127.9.9.9", "::1", "::", "::ffff:127.0.0.1"]),
        ("device", [veth.GATEWAY_ADDRESS, "fe80::1%lo"]),
        ("overlay", ["241.1.2.3", "240.0.5.2", "::ffff:241.1.2.3"]),
        ("overlay", [f"{veth.SUBNET}2", veth.ipv6_address(f"{veth.SUBNET}2")]),
        ("external", ["192.0.2.5", "2001:db8::5"]),
    ],
)
def test_every_spelling_of_an_address_has_the_same_zone(zone, addresses):
    """An IPv4-mapped or unspecified address reaches the same sockets."""
    assert {zones.classify_ip_address(each) for each in addresses} == {zone}


def test_a_registry_redirects_only_to_itself_or_to_external_addresses():
    """Blobs often live on a CDN, and the registry itself may be on the device."""
    guard = zones.RegistryRedirectGuard()
    for peer in (("127.0.0.1", 5000), ("192.0.2.5", 443), ("127.0.0.1", 5000)):
        guard.check_redirect_target(*peer)
    for peer in (("127.0.0.1", 7070), ("241.1.2.3", 5000)):
        with pytest.raises(RequestError):
            guard.check_redirect_target(*peer)
