"""Flat JSON, there and back; whatever else arrives changes nothing."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import topics
from edge.telemetry import messages
from edge.telemetry.aggregation import MetricsWindow, SeriesSummary
from edge.telemetry.messages import PAST_LEAF, SYSTEM_LEAF

WARM = MetricsWindow(
    at=90.0,
    lasts=60.0,
    series={
        "temp_c": SeriesSummary(40.0, 41.5, 80.0),
        "mem_used_bytes": SeriesSummary(5.0, 5.0, 5.0),
    },
)


def test_a_message_is_flat_and_short():
    """Extremes are told where they differ, whole numbers without a point."""
    assert msgspec.json.decode(messages.encode(WARM)) == {
        "temp_c": 41.5,
        "temp_c_min": 40,
        "temp_c_max": 80,
        "mem_used_bytes": 5,
    }


def test_what_is_told_is_read():
    """The hub knows of when it is by when it came."""
    told = messages.decode(SYSTEM_LEAF, messages.encode(WARM), now=100.0)
    assert (told.workload, told.is_past, told.window.at) == ("", False, 100.0)
    assert told.window.series == WARM.series


@pytest.mark.parametrize("leaf", [SYSTEM_LEAF, PAST_LEAF, "telemetry/workload/web/proxy"])
def test_every_leaf_has_its_topic(leaf):
    """The hub takes it apart again."""
    topic = messages.topic("shop", "n1", leaf)
    assert topics.parse_node("shop", topic) == ("n1", leaf)


@pytest.mark.parametrize("of", ["", "web/proxy"])
def test_the_past_says_of_when_and_whose_it_is(of):
    """It comes on one topic for all of a device."""
    told = messages.decode(PAST_LEAF, messages.encode_past(of, WARM), now=1e6)
    assert (told.workload, told.is_past, told.window) == (of, True, WARM)


def test_a_workloads_figures_carry_its_name():
    """As the topic says it."""
    leaf = "telemetry/workload/web/proxy"
    assert messages.decode(leaf, b'{"restarts":2}', now=1.0).workload == "web/proxy"


@pytest.mark.parametrize(
    "leaf",
    [
        *("telemetry", "telemetry/x", "telemetry/workload", "telemetry/workload/web"),
        *("telemetry/workload/web/a/b", "telemetry/workload//x", "event"),
    ],
)
def test_other_topics_are_nobodys(leaf):
    """A device may be owned by an attacker."""
    assert messages.decode(leaf, b'{"restarts":2}', now=1.0) is None


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"[]",
        b"\xff",
        b'{"temp_c":NaN}',
        b'{"temp_c":1e999}',
        b'{"temp_c":1,"later":' + b"[" * 8_000 + b"]" * 8_000 + b"}",
        b"[" * 10_000,
        b'{"temp_c":1}' + b" " * messages.PAYLOAD_MAX,
    ],
)
def test_what_is_no_json_or_too_much_says_nothing(payload):
    """It is passed over as a whole."""
    assert messages.decode(SYSTEM_LEAF, payload, now=1.0) is None


def test_odd_series_are_passed_over():
    """Huge numbers, markup, and keys that nobody of ours tells."""
    payload = b'{"temp_c":1e300,"<b>":1,"app_x y":1,"uptime_s":"=1+1","load_1m":1}'
    assert set(messages.decode(SYSTEM_LEAF, payload, now=1.0).window.series) == {"load_1m"}


@pytest.mark.parametrize("key", ["later", "temp_c"])
@pytest.mark.parametrize("value", [True, None, [1], {"a": [1]}, 10**30])
def test_a_newer_device_may_tell_more_than_numbers(key, value):
    """The figures beside it count."""
    told = messages.decode(SYSTEM_LEAF, msgspec.json.encode({key: value, "load_1m": 1}), 1.0)
    assert told.window.series == {"load_1m": SeriesSummary(1.0, 1.0, 1.0)}


def test_no_more_series_than_the_hub_can_keep():
    """Each costs a day of its memory."""
    many = {f"app_a{number}": 1 for number in range(500)}
    told = messages.decode(SYSTEM_LEAF, msgspec.json.encode(many), now=1.0)
    assert len(told.window.series) == messages.SERIES_MAX


@given(st.binary(max_size=200), st.sampled_from([SYSTEM_LEAF, PAST_LEAF]))
def test_nothing_raises(payload, leaf):
    """Whatever a device sends."""
    messages.decode(leaf, payload, now=1.0)
