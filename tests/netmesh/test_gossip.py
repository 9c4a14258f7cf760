from hypothesis import given
from hypothesis import strategies as st

from netmesh import gossip, wire
from netmesh.cipher import PairwiseKeyCipher
from netmesh.gossip import ENTRIES_PER_DEVICE_MAX, HEARTBEAT_KEY, GossipStore
from tests.support.builders import Device
from tests.support.mesh_net import roster

N1, N2, N3 = DEVICES = tuple(Device(f"n{n}") for n in (1, 2, 3))


def gossip_store(device: Device, sequence: int = 0) -> GossipStore:
    """Return the gossip store of one device of the site."""
    cipher = PairwiseKeyCipher(device.mesh, device.sign)
    cipher.set_member_keys(roster(DEVICES))
    store = GossipStore(me=device.id, cipher=cipher, sequence=sequence)
    store.set_devices(each.id for each in DEVICES)
    return store


def test_the_newest_entry_wins_in_any_order():
    n1 = gossip_store(N1)
    first, second = n1.announce("a/b.1", b"one"), n1.announce("a/b.1", b"two")
    n2 = gossip_store(N2)
    assert n2.receive(second, 0.0)
    assert not n2.receive(first, 0.0)
    assert not n2.receive(second, 0.0)
    assert n2.values_of_device(N1.id) == {"a/b.1": b"two"}
    assert n2.digest == n1.digest


def test_rejects_an_entry_forged_for_another_device():
    forged = gossip_store(N2).announce("a/b.1", b"lie")
    forged = wire.GossipEntry(
        wire.hash_device_id(N1.id), forged.key, forged.sequence, forged.body, forged.signature
    )
    n3 = gossip_store(N3)
    assert not n3.receive(forged, 0.0)
    assert n3.values_of_device(N1.id) == {}


def test_a_withdrawn_entry_does_not_come_back():
    n1, n2 = gossip_store(N1), gossip_store(N2)
    announced, ended = n1.announce("a/b.1", b"x"), n1.announce("a/b.1", b"")
    assert n2.receive(ended, 0.0)
    assert not n2.receive(announced, 0.0)
    assert n2.values_of_device(N1.id) == {}


def test_supersedes_own_entries_from_before_a_restart():
    """The clock went back to 1970, but neighbours remember higher sequence numbers."""
    before = gossip_store(N1, sequence=1_000_000)
    old = [before.announce("a/b.1", b"old"), before.announce("c/d.1", b"gone")]
    n1, n2 = gossip_store(N1), gossip_store(N2)
    n1.announce("a/b.1", b"new")
    for number, each in enumerate(old):
        assert n2.receive(each, 0.0)
        n1.receive(each, 10.0 * number)
    for each in n1.entries_of_device(N1.id):
        n2.receive(each, 0.0)
    assert n2.values_of_device(N1.id) == {"a/b.1": b"new"}


@given(st.integers(1, 400))
def test_a_devices_entries_are_limited_in_number(count):
    n1 = gossip_store(N1)
    for number in range(count):
        n1.announce(f"a/b.{number}", b"x" if number % 7 else b"")
        n1.announce(f"a/b.{number}", b"")
    n1.announce("a/b.9999", b"last")
    assert len(n1.device_entries(N1.id).entries) <= ENTRIES_PER_DEVICE_MAX
    assert n1.values_of_device(N1.id) == {"a/b.9999": b"last"}


def test_a_devices_entries_are_rate_limited():
    n1, n2 = gossip_store(N1), gossip_store(N2)
    taken = sum(n2.receive(n1.announce("a/b.1", b"x"), 1.0) for _ in range(2000))
    assert taken <= gossip.ENTRY_RATE_LIMIT.burst
    assert n2.receive(n1.announce("a/b.1", b"x"), 2.0)


def test_piggybacks_an_entry_a_limited_number_of_times():
    n1 = gossip_store(N1)
    for number in range(40):
        n1.announce(f"a/b.{number}", b"x" * 30)
    assert n1.take(0) == ()
    rides = 0
    while batch := n1.take(420):
        assert sum(wire.encoded_size(each) for each in batch) <= 420
        rides += len(batch)
    assert rides == 40 * gossip.RETRANSMIT_FACTOR * len(n1.devices).bit_length()


def test_comparing_digests_finds_only_differing_feeds():
    n1, n2 = gossip_store(N1), gossip_store(N2)
    n1.announce("a/b.1", b"x")
    own = n2.announce("c/d.1", b"y")
    n1.receive(own, 0.0)
    listed = [each for page in n2.paged_device_checksums() for each in page]
    assert [each.key for each in n1.differing_entries(listed)] == ["a/b.1"]


def test_a_heartbeat_verifies_only_for_its_device_and_key():
    n1 = gossip_store(N1)
    beat = wire.encode_gossip_entry(n1.announce(HEARTBEAT_KEY, b"1"))
    other = wire.encode_gossip_entry(n1.announce("a/b.1", b"1"))
    assert gossip.verify_heartbeat(beat, N1.id, N1.sign.public) == 1
    assert gossip.verify_heartbeat(beat, N1.id, N2.sign.public) is None
    assert gossip.verify_heartbeat(beat, N2.id, N1.sign.public) is None
    assert gossip.verify_heartbeat(other, N1.id, N1.sign.public) is None
    assert gossip.verify_heartbeat(beat[:-1], N1.id, N1.sign.public) is None
    assert n1.values_of_device(N1.id) == {"a/b.1": b"1"}


def test_heartbeats_do_not_change_the_digest():
    """Otherwise every heartbeat would trigger a sync."""
    n1, n2 = gossip_store(N1), gossip_store(N2)
    n1.announce(HEARTBEAT_KEY, b"1")
    assert n1.digest == n2.digest == 0


def test_restarted_device_keeps_deferred_entries_until_it_has_announced_its_own():
    old, peer = gossip_store(N1), gossip_store(N2)
    entries = [old.announce(key, b"x") for key in ("=a/kept.1", "=a/gone.1", "=a/gone.2")]
    restarted = gossip_store(N1)
    for entry in entries:
        peer.receive(entry, 0.0)
        restarted.receive(entry, 0.0)
    assert not list(restarted.entries_of_device(N1.id))
    for entry in (restarted.announce("=a/kept.1", b"y"), *restarted.withdraw_deferred()):
        peer.receive(entry, 0.0)
    assert peer.values_of_device(N1.id) == {"=a/kept.1": b"y"}
    assert peer.digest == restarted.digest


def test_full_feeds_agree_without_republishing():
    n1, n2 = gossip_store(N1), gossip_store(N2)
    n1.announce(HEARTBEAT_KEY, b"beat")
    entries = [n1.announce("shop/web.1", b"x")]
    entries += (n1.announce(f"p{n}/web.1", b"") for n in range(ENTRIES_PER_DEVICE_MAX + 20))
    sequence = n1.sequence
    for now, entry in enumerate((*entries, *reversed(entries))):
        n1.receive(entry, float(now))
        n2.receive(entry, float(now))
    assert n1.sequence == sequence
    assert len(n1.device_entries(N1.id).entries) == 256  # as in release 0.3.0
    assert n2.digest == n1.digest
    assert n2.values_of_device(N1.id) == {"shop/web.1": b"x"}


def test_restarted_device_keeps_its_withdrawals_and_can_announce_them_again():
    withdrawn = gossip_store(N1, sequence=500).announce("a/b.1", b"")
    restarted, n2 = gossip_store(N1), gossip_store(N2)
    for store in (restarted, n2):
        store.receive(withdrawn, 0.0)
    assert restarted.digest == n2.digest
    assert n2.receive(restarted.announce("a/b.1", b"x"), 0.0)
