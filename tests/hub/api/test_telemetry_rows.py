from hub.api import telemetry_rows
from hub.telemetry.history import MetricsHistory
from tests.support.figures import told

NOW = 500_000 * 3600.0


def test_the_latest_and_what_was_asked_for() -> None:
    """In one answer; a figure that is not there has no day."""
    history = MetricsHistory()
    history.record("n1", told({"temp_c": 40.0, "cpu_percent": 3.0}, NOW), NOW)
    found = telemetry_rows.device_metrics(history, "n1", "temp_c,other,")
    assert (found.at, found.latest) == (NOW, {"cpu_percent": 3.0, "temp_c": 40.0})
    assert list(found.series) == ["temp_c"]
    assert found.series["temp_c"][0].last == 40.0


def test_a_device_that_said_nothing_yet() -> None:
    """An empty answer and no error."""
    found = telemetry_rows.device_metrics(MetricsHistory(), "n1", "temp_c")
    assert (found.at, found.latest, found.series) == (0.0, {}, {})
