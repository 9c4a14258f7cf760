import tracemalloc
import zlib

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import envelope
from edge.mqtt.compression import MARKER, MESSAGE_MAX, PrefixCache, compress, decompress
from edge.util.units import MIB
from tests.support import builders

REPORT = builders.signed(builders.report(builders.Device("n1")))


def bundle_of(*payloads: bytes) -> bytes:
    return envelope.bundle(envelope.sign("text", each, [builders.HUB]) for each in payloads)


def packed(pieces: object) -> bytes:
    return MARKER + zlib.compress(msgspec.msgpack.encode(pieces))


@given(st.lists(st.binary() | st.just(b'"payload":"AAAA"' * 20), max_size=5))
def test_the_receiver_gets_the_exact_bundle(payloads):
    message = bundle_of(*payloads)
    assert decompress(compress(message)) == message


@given(st.lists(st.lists(st.sampled_from([b"", b"a" * 200, b"b" * 200]), max_size=3), max_size=9))
def test_a_prefix_cache_does_not_change_any_message(bundles):
    cache = PrefixCache()
    for message in (bundle_of(*each) for each in bundles):
        assert compress(message, cache) == compress(message)


def test_a_message_without_a_payload_is_compressed():
    message = msgspec.json.encode([{"kind": "started"}] * 20)
    assert compress(message) != message == decompress(compress(message))


def test_a_report_gets_smaller_than_with_zlib_alone():
    assert len(compress(REPORT)) < len(zlib.compress(REPORT))
    assert decompress(compress(REPORT)) == REPORT


def test_only_messages_up_to_the_limit_are_compressed():
    room = (MESSAGE_MAX - len(bundle_of(b""))) * 3 // 4
    largest = bundle_of(b"x" * room)
    assert compress(largest) != largest == decompress(compress(largest))
    too_large = bundle_of(b"x" * (room + 3))
    assert compress(too_large) == too_large
    without_payload = b" " * MESSAGE_MAX
    assert decompress(compress(without_payload)) == without_payload


@pytest.mark.parametrize("message", [b"", b"{}", b'{"payload":"%s"}' % (b"A" * 401)])
def test_empty_short_and_damaged_messages_are_sent_as_they_are(message):
    assert compress(message) == message == decompress(message)


@pytest.mark.parametrize(
    "message",
    [
        MARKER,
        MARKER + b"not zlib",
        compress(REPORT)[:-1],
        compress(REPORT) + b"more",
        packed({"a": 1}),
        packed([b"{", 1]),
        packed([b""] * 10_000),
        packed([b"x" * MESSAGE_MAX]),
    ],
    ids=["empty", "garbage", "cut", "trailer", "map", "number", "many", "large"],
)
def test_an_invalid_message_is_left_for_the_caller_to_reject(message):
    assert decompress(message) == message


def test_decompression_stops_at_the_limit():
    message = packed([bytes(16 * MIB)])
    tracemalloc.start()
    try:
        decompress(message)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < MIB
