"""The order in which pending metrics are sent."""

from edge.telemetry import aggregation
from node.telemetry.pending import DEVICE_METRICS_KEY, REPORTED_WORKLOADS_MAX, PendingMetrics


def pending_for(*names, every=60.0):
    """Return pending metrics with one sample for each name."""
    pending = PendingMetrics(interval=every)
    for name in names:
        pending.add(name, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    return pending


def test_device_goes_first_then_the_longest_waiting_workload():
    pending = pending_for("web/a", "web/b", DEVICE_METRICS_KEY)
    order = []
    while (name := pending.next_workload_to_send(0.0)) is not None:
        order.append(name)
        pending.mark_sent(name, float(len(order)))
    assert order == [DEVICE_METRICS_KEY, "web/a", "web/b"]
    for name in ("web/b", "web/a"):
        pending.add(name, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    assert pending.next_workload_to_send(100.0) == "web/a"


def test_nothing_is_due_before_the_interval():
    pending = pending_for(DEVICE_METRICS_KEY)
    pending.mark_sent(DEVICE_METRICS_KEY, 0.0)
    pending.add(DEVICE_METRICS_KEY, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    assert pending.next_workload_to_send(59.0) is None
    assert pending.next_workload_to_send(60.0) == DEVICE_METRICS_KEY


def test_samples_merge_into_one_window():
    pending = pending_for("web/a")
    pending.add("web/a", aggregation.window_from_sample({"restarts": 3.0}, 10.0, 10.0))
    assert pending.windows["web/a"].lasts == 20.0


def test_pop_longer_than_removes_long_windows():
    pending = pending_for("web/a")
    assert pending.pop_windows_longer_than(10.1) == []
    assert [name for name, _ in pending.pop_windows_longer_than(10.0)] == ["web/a"]
    assert pending.windows == {}


def test_limits_the_number_of_workloads():
    assert len(pending_for(*map(str, range(1000))).windows) == REPORTED_WORKLOADS_MAX


def test_small_budget_does_not_starve_the_workloads():
    pending = pending_for("web/a", DEVICE_METRICS_KEY)
    pending.mark_sent(DEVICE_METRICS_KEY, 0.0)
    pending.add(DEVICE_METRICS_KEY, aggregation.window_from_sample({"restarts": 1.0}, 0.0, 10.0))
    assert pending.next_workload_to_send(100.0) == "web/a"
