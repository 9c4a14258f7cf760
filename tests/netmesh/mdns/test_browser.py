"""Filtering of neighbours' mDNS responses."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from netmesh import addresses
from netmesh.mdns import browser

OURS = {b"fleet": b"shop", b"device": b"d-1", b"v": b"1"}


def test_a_matching_response_gives_address_and_port():
    candidates = browser.candidate_addresses(OURS, OURS, ["10.0.0.1"], 8445)
    assert candidates == (("10.0.0.1", 8445),)


@pytest.mark.parametrize(
    "advertised",
    [
        {},
        {**OURS, b"fleet": b"other"},
        {**OURS, b"device": b"d-2"},
        {**OURS, b"v": b"2"},
        {**OURS, b"device": None},
    ],
)
def test_ignores_another_fleet_device_or_version(advertised):
    assert browser.candidate_addresses(advertised, OURS, ["10.0.0.1"], 8445) == ()


def test_ignores_extra_properties():
    advertised = {**OURS, b"more": b"x" * 8000}
    assert browser.candidate_addresses(advertised, OURS, ["10.0.0.1"], 8445)


@pytest.mark.parametrize("port", [None, 0])
def test_ignores_a_response_without_a_port(port):
    assert browser.candidate_addresses(OURS, OURS, ["10.0.0.1"], port) == ()


@given(st.lists(st.ip_addresses().map(str), max_size=50))
def test_returns_a_limited_number_of_usable_addresses(advertised):
    candidates = browser.candidate_addresses(OURS, OURS, advertised, 8445)
    assert len(candidates) <= browser.ADDRESSES_MAX
    assert all(addresses.is_usable_by_peers(address) for address, _ in candidates)


def test_own_addresses_exclude_loopback():
    assert "127.0.0.1" not in browser.own_addresses()
    assert len(browser.own_addresses()) <= browser.ADDRESSES_MAX
