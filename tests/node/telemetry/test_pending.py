"""Who is told of next."""

from edge.telemetry import aggregation
from node.telemetry.pending import DEVICE_KEY, WORKLOADS_MAX, PendingMetrics


def held(*names, every=60.0):
    """Return what was measured once of each."""
    pending = PendingMetrics(interval=every)
    for name in names:
        pending.add(name, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    return pending


def test_the_device_is_first_then_who_waits_longest():
    """Where bytes are for three of five, each has its turn."""
    pending = held("web/a", "web/b", DEVICE_KEY)
    order = []
    while (name := pending.next_due(0.0)) is not None:
        order.append(name)
        pending.mark_sent(name, float(len(order)))
    assert order == [DEVICE_KEY, "web/a", "web/b"]
    for name in ("web/b", "web/a"):
        pending.add(name, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    assert pending.next_due(100.0) == "web/a"


def test_nobody_is_told_of_before_the_time():
    """The pace is of each."""
    pending = held(DEVICE_KEY)
    pending.mark_sent(DEVICE_KEY, 0.0)
    pending.add(DEVICE_KEY, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    assert pending.next_due(59.0) is None
    assert pending.next_due(60.0) == DEVICE_KEY


def test_samples_become_one_stretch():
    """However many there are."""
    pending = held("web/a")
    pending.add("web/a", aggregation.window_from_sample({"restarts": 3.0}, 10.0, 10.0))
    assert pending.windows["web/a"].lasts == 20.0


def test_what_became_long_is_given_away_once():
    """It goes to the disk."""
    pending = held("web/a")
    assert pending.pop_longer_than(10.1) == []
    assert [name for name, _ in pending.pop_longer_than(10.0)] == ["web/a"]
    assert pending.windows == {}


def test_memory_is_bounded():
    """By workloads, which others name."""
    assert len(held(*map(str, range(1000))).windows) == WORKLOADS_MAX
