"""Which addresses are judged; nothing here connects anywhere."""

import pytest

from hub.alerts.notifications import address_policy


def is_good(text: str, *, written: bool = False, private: bool = False) -> bool:
    """Whether a webhook may lead there."""
    return not address_policy.rejection_reason(text, is_written=written, is_private_meant=private)


@pytest.mark.parametrize(
    "inside", ["127.0.0.1", "10.0.0.7", "192.168.1.1", "::1", "fd00::1", "::ffff:10.0.0.7"]
)
def test_a_name_leads_inside_only_if_somebody_says_so(inside: str) -> None:
    """An address in the file says it by itself."""
    assert not is_good(inside)
    assert is_good(inside, private=True)
    assert is_good(inside, written=True)


@pytest.mark.parametrize("nobody", ["169.254.1.1", "fe80::1%eth0", "224.0.0.1", "0.0.0.0", "::"])
def test_what_is_no_server_is_never_called(nobody: str) -> None:
    """Whoever says so."""
    assert not is_good(nobody, written=True, private=True)


def test_a_public_address_is_good() -> None:
    """Most are."""
    assert is_good("9.9.9.9")
    assert is_good("2620:fe::fe")
