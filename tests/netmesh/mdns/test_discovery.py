"""Filtering of hubs' mDNS responses."""

from ipaddress import ip_address
from urllib.parse import urlsplit

import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge.errors import ConfigError
from edge.names import FleetName
from netmesh.mdns import discovery
from netmesh.mdns.discovery import HubAnnouncement

SHOP = FleetName("shop")
OURS = {b"fleet": b"shop", b"v": b"1"}


def test_a_hub_of_the_fleet_gives_urls_in_both_families():
    urls = discovery.candidate_urls(SHOP, OURS, ["10.0.0.1", "fd00::1"], 8443)
    assert urls == ("https://10.0.0.1:8443", "https://[fd00::1]:8443")


@pytest.mark.parametrize(
    "advertised",
    [
        {},
        {b"fleet": b"shop"},
        {b"fleet": None, b"v": b"1"},
        {b"fleet": b"other", b"v": b"1"},
        {b"fleet": b"shop", b"v": b"2"},
        {b"fleet": b"SHOP", b"v": b"1"},
    ],
)
def test_ignores_other_fleets_and_versions(advertised):
    assert discovery.candidate_urls(SHOP, advertised, ["10.0.0.1"], 8443) == ()


@pytest.mark.parametrize("port", [None, 0])
def test_ignores_a_response_without_a_port(port):
    assert discovery.candidate_urls(SHOP, OURS, ["10.0.0.1"], port) == ()


NOWHERE = ["127.0.0.1", "::1", "224.0.0.251", "0.0.0.0", "::", "240.0.0.1", "fe80::1"]


@pytest.mark.parametrize("address", [*NOWHERE, "ff02::fb", "fe80::1%eth0", "", "hub"])
def test_ignores_unusable_addresses(address):
    assert discovery.candidate_urls(SHOP, OURS, [address], 8443) == ()


@given(st.lists(st.ip_addresses().map(str), max_size=50), st.integers(1, 65535))
def test_returns_a_limited_number_of_unicast_urls(addresses, port):
    urls = discovery.candidate_urls(SHOP, OURS, addresses, port)
    assert len(urls) <= discovery.ADDRESSES_MAX
    for url in urls:
        parts = urlsplit(url)
        assert (parts.scheme, parts.port) == ("https", port)
        address = ip_address(parts.hostname or "")
        assert not address.is_loopback
        assert not address.is_multicast


def test_the_instance_name_fits_a_dns_label():
    for length in (4, 54, 55, 63):
        advertised = HubAnnouncement(fleet=FleetName("a" * length), instance="0" * 8, port=1)
        assert len(advertised.name) <= 63
        assert advertised.name.endswith("-00000000")


def test_own_addresses_are_usable():
    own = discovery.own_addresses()
    assert len(discovery.candidate_urls(SHOP, OURS, own[:1], 1)) == len(own[:1])
    assert "127.0.0.1" not in own


async def test_rejects_an_invalid_fleet_name():
    """It becomes an argument of a command."""
    with pytest.raises(ConfigError, match="cannot look for hubs"):
        await discovery.find_hubs(FleetName("--help"), within=1)
