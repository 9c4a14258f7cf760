from hub.api import telemetry_rows
from hub.telemetry.history import MetricsHistory
from tests.support.metric_samples import metrics_message

NOW = 500_000 * 3600.0


def test_returns_latest_values_and_the_requested_series() -> None:
    history = MetricsHistory()
    history.record("n1", metrics_message({"temp_c": 40.0, "cpu_percent": 3.0}, NOW), NOW)
    result = telemetry_rows.device_metrics(history, "n1", "temp_c,other,")
    assert (result.at, result.latest) == (NOW, {"cpu_percent": 3.0, "temp_c": 40.0})
    assert list(result.series) == ["temp_c"]
    assert result.series["temp_c"][0].last == 40.0


def test_device_without_metrics_has_an_empty_response() -> None:
    result = telemetry_rows.device_metrics(MetricsHistory(), "n1", "temp_c")
    assert (result.at, result.latest, result.series) == (0.0, {}, {})
