"""The webhook address policy. These tests open no connections."""

import pytest

from hub.alerts.notifications import address_policy


def is_allowed(text: str, *, literal: bool = False, private: bool = False) -> bool:
    """Return whether a webhook may connect to the address."""
    return not address_policy.rejection_reason(text, is_literal=literal, allow_private=private)


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "10.0.0.7", "192.168.1.1", "::1", "fd00::1", "::ffff:10.0.0.7"]
)
def test_private_address_needs_opt_in_or_a_literal_ip(address: str) -> None:
    assert not is_allowed(address)
    assert is_allowed(address, private=True)
    assert is_allowed(address, literal=True)


@pytest.mark.parametrize("address", ["169.254.1.1", "fe80::1%eth0", "224.0.0.1", "0.0.0.0", "::"])
def test_link_local_multicast_and_unspecified_are_never_allowed(address: str) -> None:
    assert not is_allowed(address, literal=True, private=True)


def test_public_address_is_allowed() -> None:
    assert is_allowed("9.9.9.9")
    assert is_allowed("2620:fe::fe")
