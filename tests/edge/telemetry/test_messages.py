"""Encoding and decoding of MQTT metrics messages."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from edge import topics
from edge.telemetry import messages
from edge.telemetry.aggregation import MetricsWindow, SeriesSummary
from edge.telemetry.messages import BUFFERED_TOPIC_SUFFIX, SYSTEM_TOPIC_SUFFIX

WARM = MetricsWindow(
    at=90.0,
    lasts=60.0,
    series={
        "temp_c": SeriesSummary(40.0, 41.5, 80.0),
        "mem_used_bytes": SeriesSummary(5.0, 5.0, 5.0),
    },
)


def test_encodes_flat_json_with_extremes_only_where_they_differ():
    assert msgspec.json.decode(messages.encode(WARM)) == {
        "temp_c": 41.5,
        "temp_c_min": 40,
        "temp_c_max": 80,
        "mem_used_bytes": 5,
    }


def test_current_metrics_round_trip_with_the_time_of_receipt():
    decoded = messages.decode(SYSTEM_TOPIC_SUFFIX, messages.encode(WARM), now=100.0)
    assert (decoded.workload, decoded.is_past, decoded.window.at) == ("", False, 100.0)
    assert decoded.window.series == WARM.series


@pytest.mark.parametrize(
    "leaf", [SYSTEM_TOPIC_SUFFIX, BUFFERED_TOPIC_SUFFIX, "telemetry/workload/web/proxy"]
)
def test_topics_round_trip(leaf):
    topic = messages.topic("shop", "n1", leaf)
    assert topics.parse_node("shop", topic) == ("n1", leaf)


@pytest.mark.parametrize("workload", ["", "web/proxy"])
def test_buffered_metrics_carry_their_window_and_workload(workload):
    decoded = messages.decode(
        BUFFERED_TOPIC_SUFFIX, messages.encode_buffered_metrics(workload, WARM), now=1e6
    )
    assert (decoded.workload, decoded.is_past, decoded.window) == (workload, True, WARM)


def test_takes_the_workload_from_the_topic():
    leaf = "telemetry/workload/web/proxy"
    assert messages.decode(leaf, b'{"restarts":2}', now=1.0).workload == "web/proxy"


@pytest.mark.parametrize(
    "leaf",
    [
        *("telemetry", "telemetry/x", "telemetry/workload", "telemetry/workload/web"),
        *("telemetry/workload/web/a/b", "telemetry/workload//x", "event"),
    ],
)
def test_ignores_other_topics(leaf):
    assert messages.decode(leaf, b'{"restarts":2}', now=1.0) is None


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"[]",
        b"\xff",
        b'{"temp_c":NaN}',
        b'{"temp_c":1e999}',
        b'{"temp_c":1,"later":' + b"[" * 8_000 + b"}",
        b"[" * 10_000,
        b'{"temp_c":1}' + b" " * messages.PAYLOAD_MAX,
    ],
)
def test_ignores_invalid_or_oversized_json(payload):
    assert messages.decode(SYSTEM_TOPIC_SUFFIX, payload, now=1.0) is None


def test_skips_unknown_series_and_huge_values():
    payload = b'{"temp_c":1e300,"<b>":1,"app_x y":1,"uptime_s":"=1+1","load_1m":1}'
    assert set(messages.decode(SYSTEM_TOPIC_SUFFIX, payload, now=1.0).window.series) == {"load_1m"}


@pytest.mark.parametrize("key", ["later", "temp_c"])
@pytest.mark.parametrize("value", [True, None, [1], {"a": [1]}, 10**30])
def test_skips_values_that_are_not_numbers(key, value):
    decoded = messages.decode(
        SYSTEM_TOPIC_SUFFIX, msgspec.json.encode({key: value, "load_1m": 1}), 1.0
    )
    assert decoded.window.series == {"load_1m": SeriesSummary(1.0, 1.0, 1.0)}


def test_limits_the_number_of_series():
    """The hub keeps a day of each series in memory."""
    many = {f"app_a{number}": 1 for number in range(500)}
    decoded = messages.decode(SYSTEM_TOPIC_SUFFIX, msgspec.json.encode(many), now=1.0)
    assert len(decoded.window.series) == messages.SERIES_PER_MESSAGE_MAX


@given(st.binary(max_size=200), st.sampled_from([SYSTEM_TOPIC_SUFFIX, BUFFERED_TOPIC_SUFFIX]))
def test_decode_never_raises(payload, leaf):
    messages.decode(leaf, payload, now=1.0)
