"""The rate limit for each topic of a subscription."""

import pytest

from edge.mqtt.flood_filter import SHARED_BUDGET, TOPIC_BUDGET, FloodFilter
from tests.support.mqtt_packets import PING_RESPONSE, publish

QUIET = publish("quiet", bytes(200))


@pytest.mark.parametrize("size", [1, 7, 10_000])
def test_only_the_excess_is_dropped_wherever_the_stream_is_split(size):
    floods = []
    flood_filter = FloodFilter(1000, floods.append)
    burst = [publish("loud", b"%d" % number) for number in range(50)]
    stream = b"".join([*burst, QUIET, PING_RESPONSE])
    passed = [flood_filter.feed(stream[at : at + size], 0) for at in range(0, len(stream), size)]
    assert b"".join(passed) == b"".join([*burst[:TOPIC_BUDGET], QUIET, PING_RESPONSE])
    assert flood_filter.feed(b"", 1) == burst[-1]
    assert (floods, flood_filter.is_limiting) == (["loud"], False)


def test_ever_new_topics_do_not_displace_a_protected_one():
    flood_filter = FloodFilter(1000, lambda _: None)
    flood_filter.protect("quiet")
    flood = [publish(str(number), b"1") for number in range(2 * SHARED_BUDGET)]
    assert flood_filter.feed(b"".join(flood) + QUIET, 0) == b"".join(flood[:SHARED_BUDGET]) + QUIET


@pytest.mark.parametrize("header", [b"\x90\xff\x7f", b"\x30\x80\x80\x80\x80"])
def test_bad_length_is_refused_before_the_body_arrives(header):
    with pytest.raises(ValueError, match="1000"):
        FloodFilter(1000, lambda _: None).feed(header, 0)


@pytest.mark.parametrize("size", [1, 7, 999, 10_000])
@pytest.mark.parametrize(("qos", "replacement"), [(0, b""), (1, b"\x32\x06\0\x01#id\0")])
def test_oversized_message_is_reported_and_can_be_acknowledged(size, qos, replacement):
    large = publish("big", b"id" + bytes(3000))
    stream = QUIET + bytes([large[0] | qos << 1]) + large[1:] + QUIET
    topics = []
    flood_filter = FloodFilter(1000, lambda _: None, on_oversize=topics.append)
    passed = (flood_filter.feed(stream[at : at + size], 0) for at in range(0, len(stream), size))
    assert b"".join(passed) == QUIET + replacement + QUIET
    assert topics == ["big"]
