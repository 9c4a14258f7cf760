import msgspec
from hypothesis import given
from hypothesis import strategies as st

from netmesh import wire
from netmesh.wire import (
    Ack,
    AppMessage,
    DatagramHeader,
    GossipEntry,
    GossipOnly,
    Hello,
    Payload,
    Ping,
    Suspicion,
)

ID_HASH = wire.hash_device_id("d-1")
ENTRY = GossipEntry(ID_HASH, "web/web.1", 7, b"body", b"s" * 64)
BODIES = (Hello(), Ping(1, 2), Ack(1, 2), AppMessage(b"x"), GossipOnly())


@given(st.sampled_from(BODIES), st.integers(0, 255), st.booleans())
def test_a_payload_round_trips(body, flags, has_gossip):
    gossip = (ENTRY, Suspicion(ID_HASH, 3)) if has_gossip else ()
    plain = Payload(b"12345678", flags, 9, body, gossip)
    assert wire.decode(wire.encode(plain)) == plain


@given(st.binary(min_size=8, max_size=8), st.integers(0, 2**32 - 1))
def test_a_header_round_trips(session, count):
    header = DatagramHeader(hint=ID_HASH, session=session, count=count)
    datagram = wire.encode_header(header) + b"\0" * 40
    assert wire.decode_header(datagram) == header


@given(st.binary(max_size=1300))
def test_random_bytes_decode_completely_or_not_at_all(content):
    decoded = wire.decode(content)
    assert decoded is None or wire.decode(wire.encode(decoded)) == decoded


def test_rejects_a_datagram_of_wrong_length_or_version():
    good = wire.encode_header(DatagramHeader(hint=ID_HASH, session=b"s" * 8, count=1))
    assert wire.decode_header(good + b"\0" * (wire.DATAGRAM_BYTES_MAX - len(good))) is not None
    assert wire.decode_header(good + b"\0" * wire.DATAGRAM_BYTES_MAX) is None
    assert wire.decode_header(b"\x02" + good[1:] + b"\0" * 40) is None
    assert wire.decode_header(good + b"\0" * wire.AUTH_TAG_BYTES) is None


def test_rejects_oversized_fields():
    for body in (AppMessage(b"x" * (wire.APP_MESSAGE_BYTES_MAX + 1)), GossipOnly()):
        long = GossipEntry(ID_HASH, "k" * (wire.GOSSIP_KEY_LENGTH_MAX + 1), 1, b"", b"s" * 64)
        gossip = (long,) if isinstance(body, GossipOnly) else ()
        assert wire.decode(wire.encode(Payload(b"", 0, 0, body, gossip))) is None


def test_a_single_gossip_entry_round_trips():
    assert wire.decode_gossip_entry(wire.encode_gossip_entry(ENTRY)) == ENTRY
    assert wire.decode_gossip_entry(b"\x90") is None


def test_a_ping_is_small():
    """Five per second, with their replies, must fit in a kilobyte."""
    ping = wire.encode(Payload(b"12345678", 1, 1, Ping(2**31, 2**31)))
    assert wire.HEADER_BYTES + wire.AUTH_TAG_BYTES + len(ping) <= 72


def test_ignores_fields_added_by_a_newer_release():
    """Devices of a site are upgraded one by one."""
    ping, entry = [2, 1, 2, True, "new"], [1, *msgspec.structs.astuple(ENTRY), "new"]
    encoded = msgspec.msgpack.encode([b"12345678", 1, 9, ping, [entry], "new"])
    plain = Payload(b"12345678", 1, 9, Ping(1, 2, is_suspect=True), (ENTRY,))
    assert wire.decode(encoded) == plain
