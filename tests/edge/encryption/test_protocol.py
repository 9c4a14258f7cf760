"""When a neighbour or the hub answers an unlock request, and what the answer reveals."""

import pytest
from msgspec.structs import replace

from edge import sealing
from edge.encryption import protocol
from edge.encryption.protocol import Requester, UnlockReply
from edge.encryption.reasons import Reason
from tests.support import builders as a
from tests.support.key_slots import (
    ANYWHERE,
    DISK_KEY,
    HUB_KEYS,
    N1,
    N2,
    N3,
    OFFLINE,
    SHOP,
    THIEF,
    route,
    site,
    slot_for,
    slots_of,
)

N2_KEYS = {N2.seal.public: N2.seal, sealing.exchange_of(N2.sign.public): N2.sign}
REVOKED = a.signed(a.revocation(devices=(N1.id,)))


def ask_n2(slot, *more, asker=N1, **chosen):
    """Return the disk key that the asker gets, or the reason of the refusal."""
    requester = Requester(asker.id, asker.sign)
    reply = protocol.answer_as_neighbour(
        requester.request(slot), N2_KEYS, site(N2, *more, **chosen)
    )
    return requester.unwrap(slot, reply) or reply.refusal


def ask_hub(slot, address, *more, is_shared=False, **chosen):
    requester = Requester(N1.id, N1.sign)
    ledger = site(N1, *more, **chosen)
    request = requester.request(slot)
    reply = protocol.answer_as_hub(request, HUB_KEYS, ledger, address, is_shared=is_shared)
    return requester.unwrap(slot, reply) or reply.refusal


def test_a_neighbour_unlocks_a_device_until_it_is_revoked():
    slot = slot_for(slots_of(site(N1)), "n2")
    assert ask_n2(slot) == DISK_KEY
    assert ask_n2(slot, REVOKED) == Reason.REVOKED


def test_a_neighbour_uses_its_plain_key_only_for_a_device_that_boots_offline():
    slot = slot_for(slots_of(site(N1, n1=OFFLINE)), "n2")
    assert ask_n2(slot, n1=OFFLINE) == DISK_KEY
    assert ask_n2(slot) == Reason.NOT_ALLOWED


def test_a_device_cannot_have_the_slot_of_a_revoked_one_opened():
    assert ask_n2(slot_for(slots_of(site(N1)), "n2"), REVOKED, asker=N3) == Reason.NOT_ALLOWED


def test_an_answer_is_useful_only_to_the_asker():
    slot = slot_for(slots_of(site(N1)), "n2")
    request = Requester(N1.id, N1.sign).request(slot)
    thief = Requester(N1.id, N1.sign)
    assert thief.unwrap(slot, protocol.answer_as_neighbour(request, N2_KEYS, site(N2))) is None
    redirected = replace(request, reply_key=thief.request(slot).reply_key)
    reply = protocol.answer_as_neighbour(redirected, N2_KEYS, site(N2))
    assert reply == UnlockReply(refusal=Reason.UNKNOWN_DEVICE)


def test_a_sealed_secret_gets_the_same_answer_as_noise():
    slot = slot_for(slots_of(site(N1)), "n2")
    secret = sealing.from_text(a.secret("db/password", N2).box)
    assert {ask_n2(replace(slot, box=each)) for each in (secret, bytes(200))} == {Reason.WRONG_KEY}


def test_the_hub_answers_only_at_the_last_known_address():
    slot = slot_for(slots_of(site(N1)), "hub")
    assert ask_hub(slot, SHOP) == DISK_KEY
    assert ask_hub(slot, THIEF) == Reason.OTHER_ADDRESS
    assert ask_hub(slot, SHOP, is_shared=True) == Reason.SHARED_ADDRESS
    assert ask_hub(slot, SHOP, REVOKED) == Reason.REVOKED


def test_a_thief_cannot_move_the_last_known_address():
    slot = slot_for(slots_of(site(N1)), "hub")
    edited = replace(slot, unlocker=replace(slot.unlocker, address=THIEF))
    assert ask_hub(edited, THIEF) == Reason.OTHER_ADDRESS
    forged = replace(slot, box=slot_for(slots_of(site(N1), route(THIEF)), "hub").box)
    assert ask_hub(forged, THIEF) != DISK_KEY


def test_the_hub_answers_anywhere_only_with_that_label_and_until_the_revocation():
    slot = slot_for(slots_of(site(N1, n1=ANYWHERE)), "hub")
    assert ask_hub(slot, THIEF, is_shared=True, n1=ANYWHERE) == DISK_KEY
    assert ask_hub(slot, THIEF) == Reason.OTHER_ADDRESS
    assert ask_hub(slot, THIEF, REVOKED, n1=ANYWHERE) == Reason.REVOKED


@pytest.mark.parametrize(("seal", "is_proof"), [(N1.seal, True), (N2.seal, False), (None, False)])
def test_only_the_encrypted_key_proves_that_a_device_is_unlocked(seal, is_proof):
    pair = seal and seal.pair_key(sealing.exchange_of(a.HUB.public))
    request = Requester(N1.id, N1.sign).request(None, pair=pair)
    assert protocol.is_from_unlocked_device(request, site(N1), a.HUB) == is_proof


def test_keys_that_a_thief_has_enrolled_prove_nothing():
    forged = a.opening_key("thief")
    member = a.member(N1, 2, voucher="n1", keys=replace(N1.keys, seal=forged.public))
    pair = forged.pair_key(sealing.exchange_of(a.HUB.public))
    request = Requester(N1.id, N1.sign).request(None, pair=pair)
    ledger = site(N1)  # only a hub that has lost the first record would accept the thief's
    ledger.members[N1.id] = replace(ledger.members[N1.id], member=member, digest=a.digest(member))
    assert not protocol.is_from_unlocked_device(request, ledger, a.HUB)
