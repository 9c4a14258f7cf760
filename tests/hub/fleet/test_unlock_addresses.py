"""Which addresses the hub takes for shared."""

from edge.encryption.unlockers import ADDRESS_CHECK_INTERVAL
from hub.fleet.unlock_addresses import CLAIM_LIFETIME, Sighting, UnlockAddresses
from tests.support import builders as a
from tests.support.key_slots import N1, N2, SHOP, THIEF, site


def claimed(*places):
    addresses = UnlockAddresses()
    for address in places:
        addresses.claim(N1.id, Sighting(address=address, reply_key="", at=0.0))
    return addresses


def test_an_address_is_shared_only_with_another_site():
    assert claimed(SHOP).is_shared(SHOP, N2.id, "other", site(N1), 1.0)
    assert not claimed(SHOP).is_shared(SHOP, N2.id, "home", site(N1), 1.0)


def test_a_claim_ends_with_a_move_a_revocation_or_silence():
    revoked = site(N1, a.signed(a.revocation(devices=(N1.id,))))
    assert not claimed(SHOP, THIEF).is_shared(SHOP, N2.id, "other", site(N1), 1.0)
    assert not claimed(SHOP).is_shared(SHOP, N2.id, "other", revoked, 1.0)
    assert not claimed(SHOP).is_shared(SHOP, N2.id, "other", site(N1), CLAIM_LIFETIME)


def test_a_restarted_hub_does_not_know_until_every_device_has_asked():
    assert claimed(SHOP).is_shared(SHOP, N2.id, "home", site(N1), 1.0) is None
    assert claimed(SHOP).is_shared(SHOP, N2.id, "home", site(N1), ADDRESS_CHECK_INTERVAL) is False


def test_an_unapproved_device_cannot_lock_out_an_approved_one():
    assert not claimed(SHOP).is_shared(SHOP, N2.id, "other", site(N1, n1=None), 1.0)
    assert claimed(SHOP).is_shared(SHOP, N2.id, "other", site(N1, n1=None, n2=None), 1.0)
