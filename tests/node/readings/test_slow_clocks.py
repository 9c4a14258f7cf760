"""A wrong clock hides no alarm, and old readings stay old."""

import pytest

from edge.model.metrics import Collect
from edge.telemetry import collect_rules
from edge.telemetry.collect_rules import CollectedValue, ReceiptTime
from node.readings.slow_clocks import SlowClocks

NOW = 1_800_000_000.0


def slow_after(*messages):
    """Return whether each message's series counts as slow, given (receipt, times…) after NOW."""
    clocks = SlowClocks()
    results = []
    for receipt, *times in messages:
        values = [CollectedValue("a", "t", 5.0, NOW + at, NOW + at) for at in times]
        results.append(bool(clocks.find(values, NOW + receipt, 900.0, 128)))
    return results


@pytest.mark.parametrize(("interval", "first"), [(10, 6), (600, 1)])
def test_clock_that_is_an_hour_behind_is_recognised(interval, first):
    results = slow_after(*((n * interval, n * interval - 3600) for n in range(12)))
    assert results == [False] * first + [True] * (12 - first)


def test_clock_that_steps_back_is_recognised_after_a_minute_and_until_it_is_corrected():
    behind = [(n * 10, n * 10 - 600) for n in range(1, 100)]
    results = slow_after((0, 0), *behind, (1000, 1000), (1010, 1010))
    assert results == [False] * 7 + [True] * 93 + [False] * 2


@pytest.mark.parametrize(
    "messages",
    [
        [(n * 10, -3600) for n in range(30)],
        [(n * 10, n * 60 - 7200) for n in range(30)],
        [(n * 600, n * 600 - 3900, n * 600 - 3600) for n in range(5)],
        [(n * 60, n * 60 - 600) for n in range(5)],
        [(0, 0), *((n * 10, n * 60 - 800) for n in range(1, 13))],
    ],
    ids=["repeated", "backlog", "history", "within stale_after", "backlog after the newest"],
)
def test_old_readings_keep_their_time(messages):
    assert not any(slow_after(*messages))


def test_clock_that_is_an_hour_ahead_gives_a_current_reading_and_a_fault():
    entry = Collect("mqtt://mqtt/z", {"t": "v"}, time="at")
    document = {"v": 5, "at": NOW + 3600}
    ((fault, value),) = collect_rules.apply_entry(entry, "z", document, ReceiptTime(NOW, NOW))
    assert (fault.kind, value.value, value.at) == ("time", 5, None)
