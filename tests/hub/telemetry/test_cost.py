from edge.api.telemetry import TelemetryPoint
from hub.telemetry import cost
from hub.telemetry.cost import MESSAGE_OVERHEAD_BYTES, MqttTraffic
from hub.telemetry.history import MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600.0


def points(*values: float) -> list[TelemetryPoint]:
    """Return a counter's values at five-minute intervals."""
    return [
        TelemetryPoint(at=NOW + 300 * n, low=value, last=value, high=value)
        for n, value in enumerate(values)
    ]


def test_counter_increase_allows_for_resets() -> None:
    assert cost.counter_increase(points(100, 150, 20, 50)) == 50 + 20 + 30
    assert cost.counter_increase(points(100)) == 0
    assert cost.counter_increase([]) == 0


def test_cost_row_covers_the_device_its_workloads_and_features() -> None:
    history, traffic = MetricsHistory(), MqttTraffic(since=NOW)
    for hours in (0, 2):
        at = NOW + 3600 * hours
        own = {"net_rx_bytes": 100.0 * hours, "disk_written_bytes": 7.0 * hours}
        history.record("n1", metrics_message(own, at), at)
        history.record("n1", metrics_message({"net_tx_bytes": 5.0 * hours}, at, "shop/web"), at)
    traffic.count("n1", "telemetry/system", 50)
    traffic.count("n1", "desired", 1000)
    traffic.count("n1", "odd", 1000)
    result = cost.device_cost_row(history, traffic, "n1", "kiel")
    assert (result.received, result.sent, result.written) == (200, 0, 14)
    assert result.measured_for == 7200
    (web,) = result.workloads
    assert (web.workload, web.sent) == ("shop/web", 10)
    assert result.features == {
        "documents": 1000 + MESSAGE_OVERHEAD_BYTES,
        "telemetry": 50 + MESSAGE_OVERHEAD_BYTES,
    }


def test_device_without_metrics_has_an_empty_row() -> None:
    result = cost.device_cost_row(MetricsHistory(), MqttTraffic(since=NOW), "n1", "kiel")
    assert (result.node, result.measured_for, result.features) == ("n1", 0, {})


def test_cost_row_has_the_heartbeats_through_the_broker() -> None:
    history = MetricsHistory()
    for hours, total in enumerate((1000.0, 5e6, 2e6)):  # the daemon restarts before the last
        at = NOW + 3600 * hours
        history.record("n1", metrics_message({"mesh_relayed_bytes": total}, at), at)
    row = cost.device_cost_row(history, MqttTraffic(since=NOW), "n1", "kiel")
    assert row.mesh_relayed == 7e6 - 1000
